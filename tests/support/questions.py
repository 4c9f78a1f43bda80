"""Generate questions once per process, and read them as a student does."""

import re
from functools import cache

import pytest

from kvcourse.questions.generator import generate_question

each_count = pytest.mark.parametrize("count", [2, pytest.param(200, marks=pytest.mark.repeat)])


_generate_once = cache(generate_question)


def generate(lesson, count):
    return [_generate_once(lesson, seed) for seed in range(count)]


def read_numbers(text):
    return list(map(int, re.findall(r"\d+", text)))


def read_servers(text):
    return re.findall(r"n\d", text)


def read_steps(question):
    """Return the last column of a table of steps, by letter."""
    return {row[0]: row[-1] for row in question.figure.rows}


def read_logs(question):
    return {label[:2]: read_numbers(terms) for label, terms in question.figure.table.rows}


def read_leader(question):
    """Return the name, term and commit index of the leader in a commit question."""
    leader, term, commit = re.search(
        r"(n\d) leads term (\d+).* was (\d)", question.setting
    ).groups()
    return leader, int(term), int(commit)


def read_calls(question):
    """Return the kind, price, start and end of each call in a history. No end is 99."""
    return {
        call[0]: (call[3:6], *read_numbers(f"{call} {start} {end} 99")[:3])
        for _, call, start, end in question.figure.table.rows
    }
