"""The recording format that the player's frontend reads.

Each event has a description and a state patch (`state.py`). Messages also have a sender, a receiver
and an arrival time. An event without a description changes the picture, but not the caption.

Heartbeats and timer resets are too frequent to be events, so they are stored as flat lists of
numbers: four per heartbeat or reply in `beats` (sent, arrived, from, to), and two per election
timer reset in `timers` (time, deadline). All times are microseconds since the simulation started.

A part is an incremental update with start offsets into the events and heartbeats. The frontend
replaces everything from those offsets on, because in-flight messages may have arrived since.
"""

from collections import Counter
from typing import Any

from msgspec import Struct

from kvcore.player.state import PlayerState, StatePatch
from kvcore.sim.hosts.views import META


class PlayerEvent(Struct):
    """An event on the player's timeline; `kind` selects its color and its pace."""

    at: int
    kind: str
    text: str = ""
    group: str = ""
    change: StatePatch = {}
    sender: str = ""
    receiver: str = ""
    label: str = ""
    until: int | None = None  # arrival time; None if in flight or not a message
    is_lost: bool = False
    # The text's plural as (before, name, after). Events that differ only in name share a caption.
    shared: tuple[str, ...] = ()
    subject: str = ""  # the server that acts; a message's is its sender
    # The text without its subject, to continue a sentence. With `shared`, it replaces `before`.
    sequel: str = ""

    def as_json(self) -> dict[str, Any]:
        """Return the event as a JSON object, omitting empty fields."""
        fields = {
            "at": self.at,
            "kind": self.kind,
            "text": self.text,
            "group": self.group,
            "change": self.change,
            "from": self.sender,
            "to": self.receiver,
            "label": self.label,
            "until": self.until,
            "lost": self.is_lost,
            "shared": self.text and self.shared,
            "subject": self.text and self.subject,
            "sequel": self.text and self.sequel,
        }
        required = ("at", "kind")
        return {name: value for name, value in fields.items() if value or name in required}


class Recording(Struct):
    """The events, heartbeats and election timers of a simulation so far."""

    servers: tuple[str, ...]
    seed: int
    begin: int = 0
    end: int = 0
    group: str = ""  # the Raft group to show first
    shown: int | None = None  # the moment that the page shows first; None: the end
    state: PlayerState = {}  # at the beginning
    events: list[PlayerEvent] = []
    beats: list[int | None] = []  # servers are indexes into `servers`
    timers: dict[str, dict[str, list[int]]] = {}  # by group, server
    texts: dict[str, dict[str, str]] = {}  # by group, "index.term"

    @property
    def shown_group(self) -> str:
        """The Raft group to display: the selected one, the busiest bucket's, or the meta group."""
        if self.group:
            return self.group
        counts = Counter(event.group for event in self.events if event.group not in ("", META))
        return counts.most_common(1)[0][0] if counts else META

    def part(self, since: "RecordingOffset | None" = None) -> dict[str, Any]:
        """Serialize the recording for the frontend, either in full or from an offset."""
        offset = since or RecordingOffset()
        return {
            "servers": self.servers,
            "seed": self.seed,
            "begin": self.begin,
            "end": self.end,
            "group": self.shown_group,
            "shown": self.end if self.shown is None else self.shown,
            **({"state": self.state} if since is None else {}),
            "start": offset.event,
            "events": [event.as_json() for event in self.events[offset.event :]],
            "beatsStart": offset.beat,
            "beats": self.beats[offset.beat :],
            "timers": {
                group: {
                    name: times[offset.timers.get((group, name), 0) :]
                    for name, times in servers.items()
                }
                for group, servers in self.timers.items()
            },
            "texts": {
                group: dict(sorted(texts.items() - offset.texts.get(group, {}).items()))
                for group, texts in self.texts.items()
            },
        }


class RecordingOffset(Struct):
    """Offsets into a recording's lists, at which an incremental update starts."""

    event: int = 0
    beat: int = 0
    timers: dict[tuple[str, str], int] = {}
    texts: dict[str, dict[str, str]] = {}  # already sent; a rejection changes an entry's text
