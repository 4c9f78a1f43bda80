"""The words for the start and end of each fault, which the player and a test's timeline share."""

import shlex
from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import NamedTuple

from kvcore.limits import SECOND_NS
from kvcore.trace import Field, Trace, read_int

STATUS_TEXTS = {  # singular and plural
    "crash": ("crashes, and its connections close", "crash"),
    "refused": ("refuses to start with the data on its disk", "refuse to start"),
    "shut-down": ("shuts down", "shut down"),
    "power-cut": ("loses power; what it had not synced may be lost", "lose power"),
    "pause": ("is paused, and falls silent", "are paused"),
    "resume": ("resumes, and reads the messages that arrived meanwhile", "resume"),
    "start": ("starts", "start"),
}
_TEMPLATES = {  # filled in with the record's fields
    **{kind: singular for kind, (singular, _) in STATUS_TEXTS.items()},
    "slow-links": "has slow links: its messages to and from other servers take {ms} ms longer",
    "slow-disk": "has a slow disk: each fsync takes {ms} ms longer",
    "disk-fault": "has a faulty disk: its next {call} will fail with {error}",
    "disk-fault-canceled": "no longer has a disk that will fail its next {call}",
    "disk-error": "gets an error from its disk: {text}",
    "disk-filled": "has only {free:,} bytes of free disk space",
    "disk-resized": "has a disk that holds {capacity:,} bytes",
    "disk-repaired": "has its disk repaired",
    "new-disk": "gets an empty disk; the data on the old one is lost",
    "mount-disk": "is given {disk}",
    "file-damaged": "has a damaged disk: the file {file} {damage}",
    "clock-set": "has its clock set {step}",
    "clock-drift": "has a clock that runs {drift}",
    "custom-code-error": "gets an error from custom code: {text}",
    "swap": "switches rules: {rules}",
    "transfer": "is asked to hand over the leadership of {stream}",
    "remove-server": "is to be removed from the cluster, at an operator's request",
    "recover": "is made the only member of a new cluster",
    "edit": "An operator asks to change the bucket's settings: {settings}",
    "disconnect": "The connection of the client {client} is dropped",
}
_ENDS = {  # the field that is zero or empty once the fault has ended, and the text for that case
    "slow-links": ("ms", "no longer has slow links"),
    "slow-disk": ("ms", "no longer has a slow disk"),
    "disk-resized": ("is_limited", "has free disk space again"),
    "clock-set": ("ahead", "has its clock set {step}, to the right time"),
    "clock-drift": ("ppm", "has a clock that runs at the right speed again"),
    "mount-disk": ("disk", "is given its own disk"),
    "swap": ("rules", "returns to the standard rules"),
    "edit": ("settings", "An operator asks to undo a change to the bucket's settings"),
}
_DAMAGE_TEXTS: dict[Field, str] = {
    "truncate": "is truncated",
    "zero": "is overwritten with zeros in one place",
    "flip": "has a flipped bit",
    "delete": "is deleted",
}
NETWORK_KINDS = ("partition", "cut", "heal")
FAULT_KINDS = frozenset((*_TEMPLATES, *NETWORK_KINDS))


class FaultText(NamedTuple):
    """What happens to `server`, as in "shuts down". Without a server, a whole sentence."""

    server: str
    text: str
    is_end: bool = False

    def __str__(self) -> str:
        return f"{self.server} {self.text}".strip()


class FaultDescriber:
    """Describes the records of `FAULT_KINDS`, which it must receive in order."""

    def __init__(self) -> None:
        self._network_faults: set[str] = set()  # the kinds in force

    def describe(self, record: Trace) -> FaultText:
        """Return the words for a record. The text is empty for a heal with nothing to heal."""
        kind = record.kind
        if kind in NETWORK_KINDS:
            return FaultText("", self._describe_network(record), is_end=kind == "heal")
        server = "" if record.server == "world" else record.server
        fields = {**record.fields, **_format_fields(record)}
        if kind in _ENDS and not fields[_ENDS[kind][0]]:
            return FaultText(server, _ENDS[kind][1].format_map(fields), is_end=True)
        is_end = kind in ("start", "resume", "disk-fault-canceled", "disk-repaired")
        return FaultText(server, _TEMPLATES[kind].format_map(fields), is_end)

    def _describe_network(self, record: Trace) -> str:
        fields, earlier = record.fields, self._network_faults
        self._network_faults = set() if record.kind == "heal" else earlier | {record.kind}
        if record.kind == "cut":
            return f"Messages from {fields['sender']} to {fields['to']} are now dropped"
        if record.kind == "heal":
            text = "The network is healed" if earlier else ""
            return "One of the network faults ends" if "partial" in fields else text
        if len(sides := sides_of(record)) < 2:
            return "All servers are on the same side of the partition"
        subject = "The partition now" if "partition" in earlier else "A partition"
        return f"{subject} separates {_describe_sides(sides)}"


def _format_fields(record: Trace) -> Mapping[str, object]:
    """Return the values that a template needs in another form than the record's."""
    fields = record.fields
    match record.kind:
        case "slow-links" | "slow-disk":
            ms = 1000 * float(str(fields["seconds"]))
            return {"ms": round(ms) if ms >= 1 else round(ms, 6)}
        case "disk-fault" | "disk-fault-canceled":
            return {"call": "fsync" if fields["call"] == "sync" else "write"}
        case "mount-disk":
            disks: dict[Field, str] = {record.server: "", "a copy": "a copy of another disk"}
            return {"disk": disks.get(fields["source"], f"{fields['source']}'s disk")}
        case "file-damaged":
            return {"damage": _DAMAGE_TEXTS[fields["damage"]]}
        case "clock-set":
            seconds = read_int(fields, "by") / SECOND_NS
            return {"step": f"{'back' if seconds < 0 else 'forward'} by {abs(seconds):,.3f} s"}
        case "clock-drift":
            percent = read_int(fields, "ppm") / 10_000
            amount = float(f"{abs(percent):.2g}")
            return {"drift": f"{amount:g}% {'slow' if percent < 0 else 'fast'}"}
        case "disk-resized":
            return {"is_limited": fields["capacity"] is not None}
        case "swap":
            return {"rules": str(fields["rules"]).replace(" ", ", ")}
        case _:
            return {}


def sides_of(record: Trace) -> tuple[tuple[str, ...], ...]:
    """Parse a `partition` record, such as "n1 'web app' | n2 n3", into groups of names."""
    words = shlex.split(str(record.fields.get("groups", "")))
    runs = groupby(words, key=lambda word: word == "|")
    return tuple(tuple(side) for is_separator, side in runs if not is_separator)


def _describe_sides(sides: Sequence[Sequence[str]]) -> str:
    if len(sides) == 2:
        return " from ".join(map(_list_names, sides))
    return f"{_list_names(['+'.join(side) for side in sides])} from one another"


def _list_names(names: Sequence[str]) -> str:
    return " and ".join(filter(None, [", ".join(names[:-1]), *names[-1:]]))
