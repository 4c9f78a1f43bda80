"""New questions on lessons 04, 05 and 07, with computed keys, for practice and for exams."""

from kvcourse.questions.generator import practice

__all__ = ["practice"]
