"""Diagrams of a Raft group (ring, logs and timeline), built from a trace."""

import re
import xml.etree.ElementTree as ET
from collections.abc import Iterator

import pytest

from kvcore.limits import MILLISECOND_NS
from kvcore.trace import Trace
from kvcore.viz import (
    LogEntry,
    Pointers,
    ServerLog,
    ServerState,
    TimelineCall,
    logs_at,
    server_logs,
    servers_at,
    space_time_diagram,
    state_cards,
    timeline_of,
)
from kvcore.viz.text_width import width
from tests.support.diagram_geometry import SVG, texts

GROUP = "KV_config"
A_2 = {"texts": "1 a=2"}
FIVE = ("n1", "n2", "n3", "n4", "n5")


def at(ms: float, server: str, kind: str, **fields: object) -> Trace:
    return Trace(round(ms * MILLISECOND_NS), server, kind, fields)


def sent(ms: float, sender: str, to: str, number: int, rpc: str, **fields: object) -> Trace:
    return at(ms, sender, "peer-send", to=to, id=number, group=GROUP, rpc=rpc, **fields)


def a_partition() -> Iterator[Trace]:
    """Yield a trace in which partitioned leader n1 appends an entry that n3 later overwrites."""
    for name in FIVE:
        yield at(0, name, "start")
        yield at(1, name, "vote", group=GROUP, term=1, to="n1")
    yield at(2, "n1", "role", group=GROUP, role="leader", term=1)
    for name in FIVE:
        yield at(3, name, "append", group=GROUP, first=1, last=1, term=1)
        yield at(3, name, "sync")
        yield at(4, name, "commit", group=GROUP, index=1)
    yield at(10, "world", "partition", groups="n1 n2 | n3 n4 n5")
    yield at(20, "n1", "append", group=GROUP, first=2, last=2, term=1)
    yield sent(20, "n1", "n3", 7, "AppendEntries", term=1, first=2, last=2, **A_2)
    yield at(20, "n1", "peer-lost", to="n3", id=7)
    yield sent(20, "n1", "n2", 8, "AppendEntries", term=1, first=3, last=2)
    yield at(21, "n2", "peer-receive", **{"from": "n1"}, id=8)
    yield sent(22, "n2", "n1", 9, "AppendReply", term=1, ok=True)
    yield at(23, "n1", "peer-receive", **{"from": "n2"}, id=9)
    yield at(30, "n3", "deadline", group=GROUP, at=50 * MILLISECOND_NS)
    yield at(50, "n3", "election-timeout", group=GROUP, term=2)
    yield at(50, "n3", "role", group=GROUP, role="candidate", term=2)
    yield sent(50, "n3", "n4", 1, "RequestVote", term=2)
    yield at(51, "n4", "peer-receive", **{"from": "n3"}, id=1)
    for name in ("n3", "n4", "n5"):
        yield at(52, name, "vote", group=GROUP, term=2, to="n3")
    yield at(53, "n3", "role", group=GROUP, role="leader", term=2)
    yield at(54, "n3", "append", group=GROUP, first=2, last=2, term=2)
    yield at(55, "n3", "commit", group=GROUP, index=2)
    yield at(60, "n1", "step-down", group=GROUP, reason="no majority")
    yield at(60, "n1", "role", group=GROUP, role="follower", term=1)
    yield at(70, "world", "heal")
    yield at(80, "n1", "truncate", group=GROUP, **{"from": 2}, term=1)
    yield at(81, "n1", "append", group=GROUP, first=2, last=2, term=2)
    yield at(81, "n1", "role", group=GROUP, role="follower", term=2)
    yield at(90, "n5", "crash")
    yield at(91, "n9", "role", group="KV_other", role="leader", term=9)


CALLS = [
    TimelineCall("A", "n1", 19, 20, None, None, "put a=2 ?", "unknown"),
    TimelineCall("B", "n3", 53, 54, 56, 57, "put a=3 → #2"),
]


@pytest.fixture(scope="module")
def timeline():
    return timeline_of(a_partition(), GROUP, servers=FIVE, since=0, operations=CALLS)


def pictures(timeline):
    servers = servers_at(a_partition(), GROUP, at=51 * MILLISECOND_NS, servers=FIVE)
    logs = logs_at(a_partition(), GROUP, servers=FIVE)
    long = [LogEntry(n, 1, f"key{n}=value") for n in range(1, 60)]
    return {
        "cards": state_cards(servers),
        "logs": server_logs(logs, pointers=[Pointers("n1", 2, 3), Pointers("n2", 1, 2)]),
        "long logs": server_logs([ServerLog("a-server-with-a-name", tuple(long), 40)]),
        "no logs": server_logs([]),
        "timeline": space_time_diagram(timeline, title="a <partition>"),
    }


def test_text_fits_inside_diagram(timeline):
    for name, picture in pictures(timeline).items():
        root = ET.fromstring(picture.svg)
        total = float(root.get("width"))
        assert total <= 720
        for text in root.iter(f"{SVG}text"):
            x, wide = float(text.get("x")), width(text.text or "", text.get("class") or "")
            anchor = text.get("text-anchor")
            left = x - {"end": wide, "middle": wide / 2}.get(anchor, 0)
            assert left >= 0, (name, text.text)
            assert left + wide <= total, (name, text.text)
            assert 10 < float(text.get("y")) <= float(root.get("height")), (name, text.text)


def test_diagrams_are_labeled_themed_and_deterministic(timeline):
    again = pictures(timeline)
    for name, picture in pictures(timeline).items():
        root = ET.fromstring(picture.svg)
        assert root.find(f"{SVG}desc").text == picture.alt
        body = re.sub(r"<style>.*?</style>", "", picture.svg)
        assert not re.search(r"#[0-9A-Fa-f]{6}|rgb\(|(fill|stroke)=", body)
        assert picture == again[name]


def test_trace_yields_roles_votes_and_timers():
    now = 40 * MILLISECOND_NS
    waiting = {each.name: each for each in servers_at(a_partition(), GROUP, at=now)}
    assert waiting["n3"].timer == pytest.approx(0.5)
    assert waiting["n1"].role == "leader"
    assert (waiting["n1"].log_end, waiting["n1"].commit, waiting["n1"].unsynced) == (2, 1, 1)
    assert waiting["n1"].timer is None
    later = {e.name: e for e in servers_at(a_partition(), GROUP, at=52 * MILLISECOND_NS)}
    assert (later["n3"].role, later["n3"].votes) == ("candidate", 3)
    assert later["n4"].voted_for == "n3"
    assert later["n1"].voted_for == "n1"
    in_the_end = {each.name: each for each in servers_at(a_partition(), GROUP)}
    assert in_the_end["n5"].down
    assert "n9" not in {e.name for e in servers_at(a_partition(), GROUP, servers=FIVE)}


def test_truncated_entry_keeps_index_and_term():
    repair = sent(99, "n3", "n1", 2, "AppendEntries", first=1, last=2, texts="1 a=1\n2 a=3")
    logs = logs_at([*a_partition(), repair], GROUP, servers=FIVE)
    first = logs[0]
    assert first.entries == (LogEntry(1, 1, "a=1"), LogEntry(2, 2, "a=3"))
    assert first.truncated == (LogEntry(2, 1, "a=2"),)
    picture = server_logs(logs)
    assert "× truncated on n1" in texts(picture)
    assert ("n1", "2", "1", "a=2", "truncated") in picture.table.rows
    assert ("n1", "2", "2", "a=3", "not known to be committed") in picture.table.rows
    assert "truncated 2 of term 1" in picture.alt


def test_committed_entries_are_solid_and_uncommitted_dashed():
    log = ServerLog("n1", (LogEntry(1, 1, "a=1"), LogEntry(2, 2, "a=2")), 1, "leader", 2)
    picture = server_logs([log], pointers=[])
    boxes = [each.get("class") for each in ET.fromstring(picture.svg).iter(f"{SVG}rect")]
    assert boxes == ["ground", "leader", "term1", "leader-edge", "term2", "leader-edge dashed"]
    assert [row[-1] for row in picture.table.rows] == ["committed", "not known to be committed"]


def test_shows_match_and_next_index():
    log = ServerLog("n2", (LogEntry(1, 1, "a=1"),), 1)
    picture = server_logs([log], pointers=[Pointers("n2", 1, 2)])
    root = ET.fromstring(picture.svg)
    places = {e.text: float(e.get("x")) for e in root.iter(f"{SVG}text")}
    assert places["↑ next"] - places["● match"] == 66
    assert ("n2", "", "", "match 1, next 2", "pointers") in picture.table.rows


def test_long_log_is_collapsed_with_hidden_count():
    logs = [ServerLog(f"n{n}", tuple(LogEntry(i, 1) for i in range(1, 40 - n))) for n in (1, 2)]
    picture = server_logs(logs)
    assert {"#33", "#38", "31 more"} <= set(texts(picture))
    assert len([each for each in texts(picture) if each.endswith("more")]) == 2
    assert len(picture.table.rows) == 38 + 37


def test_timeline_shows_terms_partition_votes_and_truncation(timeline):
    picture = space_time_diagram(timeline, title="a partition")
    shown = set(texts(picture))
    assert {
        "▲ leads term 1",
        "▲ leads term 2",
        "partition: n1 n2 ‖ n3 n4 n5",
        "vote? term 2",
    } <= shown
    assert {
        "truncates from #2",
        "election timeout",
        "steps down: no majority",
        "down",
        "×",
    } <= shown
    assert "n1 leads in term 1 from 2 ms." in picture.alt
    assert "2 messages between servers, 1 of them lost." in picture.alt
    assert picture.alt.endswith("Not drawn: 1 heartbeat.")
    rows = {row[1:] for row in picture.table.rows}
    assert ("n1", "append #2 a=2", "n3", "n/a", "lost") in rows
    assert ("n1", "leads in term 1", "", "60.00 ms", "") in rows
    assert ("A", "put a=2 ?", "n1", "n/a", "unknown") in rows
    assert list(picture.table.rows) == sorted(
        picture.table.rows, key=lambda row: float(row[0].split()[0])
    )


def test_partition_is_drawn_as_double_line(timeline):
    root = ET.fromstring(space_time_diagram(timeline).svg)
    assert len([e for e in root.iter(f"{SVG}line") if e.get("class") == "lost-edge"]) == 2 + 1


def test_vote_replies_are_labeled_yes_or_no():
    asked = [
        sent(1, "n3", "n4", 1, "RequestVote", term=2),
        sent(1, "n3", "n5", 2, "RequestVote", term=2),
        at(2, "n4", "peer-receive", **{"from": "n3"}, id=1),
        at(2, "n5", "peer-receive", **{"from": "n3"}, id=2),
        sent(3, "n4", "n3", 3, "VoteReply", term=2, ok=True),
        sent(3, "n5", "n3", 4, "VoteReply", term=2, ok=False),
        at(4, "n3", "peer-receive", **{"from": "n4"}, id=3),
        at(4, "n3", "peer-receive", **{"from": "n5"}, id=4),
    ]
    picture = space_time_diagram(timeline_of(asked, GROUP, servers=FIVE, since=0))
    assert {("n4", "yes", "n3"), ("n5", "no", "n3")} <= {row[1:4] for row in picture.table.rows}
    assert {"yes", "no"} <= {e.text for e in ET.fromstring(picture.svg).iter(f"{SVG}text")}


def test_timeline_carries_over_state_from_before_start():
    part = timeline_of(a_partition(), GROUP, servers=FIVE, since=40 * MILLISECOND_NS)
    assert [(each.server, each.start, each.term) for each in part.leader_terms] == [
        ("n1", 0, 1),
        ("n3", 13, 2),
    ]
    assert part.bands[0].start == 0
    assert all(each.sent >= 0 for each in part.messages)


def test_unknown_server_state_is_dotted():
    picture = state_cards([ServerState("n1", "unknown", engine="file", status="paused")])
    assert "unknown-edge dotted" in picture.svg
    assert {"? unknown, paused", "?"} <= set(texts(picture))
    assert picture.table.rows[0][:3] == ("n1", "unknown, paused", "?")


def test_non_member_is_labeled_no_replica():
    picture = state_cards(
        [ServerState("n1", "leader", term=2, voted_for="n1"), ServerState("n3", "no replica")]
    )
    assert "n3 has no replica." in picture.alt
    assert picture.table.rows[1][:3] == ("n3", "no replica", "")
    card = picture.svg[picture.svg.index(">n3<") :]
    assert "no replica" in card
    assert "follower</text>" not in card
    assert "log end" not in card
    down = state_cards([ServerState("n3", "no replica", down=True, status="down")])
    assert "n3 is down; it has no replica." in down.alt


def test_bootstrap_entry_is_labeled_members():
    begun = [at(0, "n1", "append", group=GROUP, first=1, last=2, term=1)]
    (log,) = logs_at(begun, GROUP, servers=["n1"])
    assert [each.text for each in log.entries] == ["members", ""]
