"""docs/client-view.md matches the recorded client behavior during cluster failures.

`make soak` checks the recording against real servers.
"""

import pytest

from tests.interop.client_view import (
    DOCUMENT,
    PERMITTED,
    SHOWN_REQUESTS,
    SUCCESSES,
    check_allow_list,
    describe_moments,
    find_differences,
    load_recording,
    render_document,
)
from tests.support.client_view import FAULTS, Rows


@pytest.fixture(scope="module")
def record() -> dict[str, Rows]:
    return {kind: load_recording(kind) for kind in ("kvcore", "nats-server")}


def test_recorded_differences_match_allow_list(record):
    found = find_differences(record["kvcore"], record["nats-server"])
    assert check_allow_list(found, PERMITTED) == []


def test_document_matches_recording(record):
    assert DOCUMENT.read_text() == render_document(record["kvcore"], record["nats-server"])


@pytest.mark.parametrize("server", ["kvcore", "nats-server"])
def test_document_shows_each_row_with_a_failed_request(record, server):
    sections = dict(part.split("\n", 1) for part in DOCUMENT.read_text().split("\n## "))
    shown = {}
    for fault in FAULTS:
        rows = {label: row for row, label in describe_moments(fault).items()}
        for line in sections[fault.title.capitalize()].strip().splitlines()[2:]:
            moment, name, *outcomes = line.strip("| ").split(" | ")
            if name == server:
                shown[rows[moment]] = outcomes

    for row, outcomes in record[server].items():
        expected = [outcomes[request] for request in SHOWN_REQUESTS]
        if row in shown:
            assert shown[row] == expected
        else:
            assert SUCCESSES.issuperset(expected), row
