"""docs/client-view.md matches the recorded client behavior during cluster failures.

`make soak` checks the recording against real servers.
"""

import pytest

from tests.interop.client_view import (
    DOCUMENT,
    PERMITTED,
    SHOWN_REQUESTS,
    check_allow_list,
    find_differences,
    load_recording,
    render_document,
)
from tests.support.client_view import Rows


@pytest.fixture(scope="module")
def record() -> dict[str, Rows]:
    return {kind: load_recording(kind) for kind in ("kvcore", "nats-server")}


def test_recorded_differences_match_allow_list(record):
    found = find_differences(record["kvcore"], record["nats-server"])
    assert check_allow_list(found, PERMITTED) == []


def test_document_matches_recording(record):
    assert DOCUMENT.read_text() == render_document(record["kvcore"], record["nats-server"])


@pytest.mark.parametrize("server", ["kvcore", "nats-server"])
def test_document_shows_each_recorded_row_once(record, server):
    lines = DOCUMENT.read_text().splitlines()
    table = [line.strip("| ").split(" | ") for line in lines if line.startswith("| ")]
    shown = [
        (row, outcomes)
        for servers, rows, *outcomes in table
        if servers in (server, "both")
        for row in rows.split(", ")
    ]
    assert sorted(shown) == sorted(
        (row, [outcomes[request] for request in SHOWN_REQUESTS])
        for row, outcomes in record[server].items()
    )
