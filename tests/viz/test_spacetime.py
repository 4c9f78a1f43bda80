import re

from kvcore.viz.spacetime import (
    Band,
    LeaderTerm,
    Timeline,
    TimelineCall,
    call_diagram,
    space_time_diagram,
)
from tests.support.diagram_geometry import texts

RACE = [
    TimelineCall("A", "n1", 0, 0.2, 0.2, 0.4, "get → 5"),
    TimelineCall("B", "n1", 0.1, 0.3, 0.3, 0.5, "get → 5"),
    TimelineCall("A", "n1", 0.4, 0.6, 1.4, 1.6, "put 6 → #2"),
    TimelineCall("B", "n1", 0.5, 0.62, 1.5, 1.7, "put 6 ✗ refused", "failed"),
    TimelineCall("B", "n1", 2.0, None, None, None, "put 7 ?", "unknown"),
]


def test_lanes_and_operations_are_labeled():
    labels = texts(call_diagram(["A", "B", "n1"], RACE, title="a race"))
    assert {"a race", "A", "B", "n1", "ms"} <= set(labels)
    assert {each.label for each in RACE} <= set(labels)


def test_outcome_is_shown_by_text_and_border():
    picture = call_diagram(["A", "B", "n1"], RACE)
    assert "unknown-edge dotted" in picture.svg
    assert "lost-edge" in picture.svg
    assert "×" in texts(picture)
    assert [row[-1] for row in picture.table.rows] == ["ok", "ok", "ok", "failed", "unknown"]


def test_alt_text_lists_operations_in_arrival_order():
    picture = call_diagram(["A", "B", "n1"], [*RACE[2:4], *RACE[:2]], title="a race")
    order = "A get → 5; B get → 5; A put 6 → #2; B put 6 ✗ refused"
    assert picture.alt == f"a race: lanes A, B, n1. In the order of arrival: {order}."


def test_lost_message_has_no_arrival_time():
    row = call_diagram(["B", "n1"], RACE[4:]).table.rows[0]
    assert row == ("B", "put 7 ?", "2.00 ms", "n/a", "n/a", "n/a", "unknown")


def test_fault_band_is_labeled():
    picture = call_diagram(["A", "B", "n1"], RACE, bands=[Band(1, 3, ("n1",), "n1 paused")])
    assert "‖ n1 paused" in texts(picture)
    assert picture.table.rows[-1] == ("n1", "n1 paused", "1.00 ms", "", "", "3.00 ms", "")
    assert picture.alt.endswith("n1 paused.")


def test_label_of_a_new_leader_stays_at_its_election():
    band = Band(0, 475, ("n1", "n2"), "partition: n1 ‖ n2 n3", sides=(("n1",), ("n2",)))
    terms = (LeaderTerm("n2", 297, None, 3),)
    timeline = Timeline(("n1", "n2"), bands=(band,), leader_terms=terms, min_span=600)
    svg = space_time_diagram(timeline).svg
    label_x = float(re.search(r'x="([\d.]+)"[^>]*>▲ leads', svg)[1])
    election_x = float(re.search(r'"leader-edge" x1="([\d.]+)"', svg)[1])
    assert 0 < label_x - election_x < 10


def test_empty_diagram_renders():
    assert call_diagram(["A", "n1"], []).table.rows == ()


def test_labels_are_drawn_above_arrows():
    crossing = [
        TimelineCall("A", "n1", 0, 1, 2, 3, "a long get"),
        TimelineCall("B", "n1", 0, 1, 2, 3, "another get"),
    ]
    svg = call_diagram(["A", "B", "n1"], crossing).svg
    assert svg.index(">another get<", svg.index("</desc>")) > svg.rindex("<line")
