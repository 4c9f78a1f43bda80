"""Lesson 12's simulated test accepts the solution, and rejects a fix that loses receipts."""

import asyncio
import json

import nats
import nbformat
import pytest

from kvcore.lessons import find_lesson
from kvcore.testing import find_failure, simulate

pytestmark = pytest.mark.slow

CELLS = {cell.id: cell.source for cell in nbformat.read(find_lesson("12"), as_version=4).cells}
SOLUTION = CELLS["own-fix"].partition("```python\n")[2].partition("```")[0]


def find_service_failure(source):
    namespace = {"asyncio": asyncio, "json": json, "nats": nats, "simulate": simulate}
    exec(source + CELLS["own-test"].partition("print(")[0], namespace)
    return find_failure(namespace["test_payments"], shrink_runs=0)


def test_solution_passes():
    assert find_service_failure(SOLUTION) is None


def test_sending_the_receipt_last_fails():
    send = "        await send_receipt(number)\n"
    assert "only receipts" in str(find_service_failure(SOLUTION.replace(send, "") + send).error)
