"""New questions on the lessons, with computed keys, for practice and for exams."""

from kvcourse.questions.generator import practice

__all__ = ["practice"]
