"""Run the whole benchmark at tiny sizes."""

import json

import pytest

from tests.support.require import require


@pytest.mark.slow
@pytest.mark.nats
@pytest.mark.repeat
def test_separate_runs_update_their_own_sections_of_the_page(tmp_path, monkeypatch):
    require("go")
    # Imported here so that test collection does not load matplotlib.
    from tests.bench.__main__ import main
    from tests.bench.report import TITLES

    monkeypatch.setattr("tests.bench.workloads.WATCHER_COUNTS", (2,))
    docs = tmp_path / "docs"
    docs.mkdir()
    (docs / "benchmarks.md").write_text("Before\n\n| outdated |\n\nAfter\n")
    (docs / "benchmarks.json").write_text('{"lessons": {"slowest": {"outdated": 1}}}')
    options = "--update-page --samples 5 --rounds 1 --keys 10 --buckets 2 --lessons 01 --sections"
    main([*options.split(), "operations", "watchers", "keys", "pauses"], tmp_path)
    main([*options.split(), "buckets", "lessons", "simulator"], tmp_path)

    results = json.loads((docs / "benchmarks.json").read_text())
    assert set(results) == set(TITLES)
    before, table, after = (docs / "benchmarks.md").read_text().split("\n\n")
    assert (before, after) == ("Before", "After\n")
    assert "outdated" not in table
    assert "nats-server R3" in table
    assert "nats-server, 2" in table
    assert "(01a)" in table
    assert (docs / "images" / "benchmarks.png").read_bytes().startswith(b"\x89PNG")
