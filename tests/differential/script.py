"""Scripts of nats-py calls, represented as data that can be shrunk, printed and replayed.

An operation is a kind and its arguments. The same template both runs and prints the call. Arguments
can refer to earlier results (`Latest`, `Seq`). They are resolved at run time, so a shrunk script
still uses current, stale or future revisions as intended.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field

# kind -> the call; `kv`, `js`, `nc`, `s`, `bucket`, `stream` and `prefix` are the session's
TEMPLATES: dict[str, str] = {
    "put": "kv.put({key}, {value})",
    "burst": "s.burst({key}, {count})",
    "create": "kv.create({key}, {value}, msg_ttl={ttl})",
    "update": "kv.update({key}, {value}, last={last})",
    "delete": "kv.delete({key}, last={last})",
    "purge": "kv.purge({key}, msg_ttl={ttl})",
    "get": "kv.get({key})",
    "get_revision": "kv.get({key}, revision={revision})",
    "history": "kv.history({key})",
    "keys": "kv.keys(filters={filters})",
    "purge_deletes": "kv.purge_deletes(olderthan={olderthan})",
    "status": "kv.status()",
    "bind": "js.key_value(bucket)",
    "make": "s.make({config})",
    "edit": "s.edit({changes})",
    "delete_bucket": "js.delete_key_value(bucket)",
    "publish": "js.publish(prefix + {key}, {value}, headers={headers})",
    "stream_info": "js.stream_info(stream, subjects_filter={subject})",
    "purge_stream": "js.purge_stream(stream, seq={seq}, subject={subject}, keep={keep})",
    "delete_msg": "js.delete_msg(stream, {seq})",
    "get_msg": "js.get_msg(stream, seq={seq}, subject={subject}, direct={direct}, next={next})",
    "last_msg": "js.get_last_msg(stream, {subject}, direct={direct})",
    "watch": "s.watch({pattern}, {options})",
    "listen": "s.listen({pattern}, {policy}, {start}, {headers_only})",
    "stop": "s.stop()",
    "consumer": "s.consumer({name}, {config})",
    "consumer_info": "js.consumer_info(stream, {name})",
    "pull": "s.pull({name}, {batch})",
    "ack": "s.ack({at}, {how})",
    "delete_consumer": "js.delete_consumer(stream, {name})",
    "expired": "s.expired({key})",
    "copies": "s.copies()",
}

_ARGUMENT = re.compile(r"\{(\w+)\}")

CODE = {
    kind: compile(_ARGUMENT.sub(r"\1", template), f"<{kind}>", "eval")
    for kind, template in TEMPLATES.items()
}


@dataclass(frozen=True, slots=True)
class Latest:
    """A reference to a key's latest accepted revision, or to the one `back` writes earlier."""

    key: str
    back: int = 0


@dataclass(frozen=True, slots=True)
class Seq:
    """The stream's last sequence, as far as the script knows, plus an offset."""

    offset: int = 0


@dataclass(frozen=True, slots=True)
class Subject:
    """The subject of a key, or of a pattern of keys."""

    key: str


@dataclass(frozen=True, slots=True)
class Op:
    """One nats-py call in a script."""

    kind: str
    args: Mapping[str, object] = field(default_factory=dict)

    def call(self, args: Mapping[str, object]) -> str:
        """Return the source code of the call with these arguments."""
        return _ARGUMENT.sub(lambda found: repr(args[found[1]]), TEMPLATES[self.kind])


@dataclass(frozen=True, slots=True)
class Script:
    """A bucket configuration and the operations to run on it."""

    seed: int
    config: Mapping[str, object]
    ops: tuple[Op, ...]
