"""What a stream has given up in the meta log, but may still use: servers, subjects and its name.

Replicas that have missed a move, an edit or a deletion carry on as before. The meta group therefore
remembers each such change until it is confirmed (`node/membership/confirmations.py`).

The meta group doesn't know a stream's voters, only the placements that it has assigned. A group
adds all assigned servers before it removes any, so its voters always include one whole placement.
"""

from collections.abc import Collection

from kvcore.jetstream.stream.outcome import StreamAssignment
from kvcore.storage import keys
from kvcore.storage.overlay import Records
from kvcore.structs import MsgpackCodec, PackedStruct


class Change(PackedStruct):
    """The unconfirmed changes of one stream's group, up to meta log position `index`.

    `subjects` and `placements` are those that it has given up. A deletion gives up all of them.
    """

    gid: int
    name: str
    index: int = 0
    subjects: tuple[str, ...] = ()
    placements: tuple[tuple[str, ...], ...] = ()

    @property
    def servers(self) -> set[str]:
        """The servers of all placements."""
        return {name for peers in self.placements for name in peers}

    def may_be_majority(self, servers: Collection[str]) -> bool:
        """Return whether these servers may be a majority of voters that include a placement."""
        return any(len(servers) > len(set(peers) - set(servers)) for peers in self.placements)


_CODEC = MsgpackCodec[Change](Change, ValueError)


class UnconfirmedChanges(dict[int, Change]):
    """The unconfirmed changes by group ID, loaded from `records`. Part of the meta group's state.

    No command's outcome may depend on them, because a stored log of 0.6.9 was written without them.
    """

    def __init__(self, records: Records) -> None:
        self._records = records
        for _, record in records.scan(*keys.unconfirmed_changes()):
            change = _CODEC.decode(record)
            self[change.gid] = change

    def record(self, before: StreamAssignment, after: StreamAssignment | None, index: int) -> None:
        """Remember what a stream gives up at log position `index`. `after` is None if deleted."""
        peers, subjects = (after.peers, after.config.subjects) if after else ((), ())
        dropped = set(before.config.subjects) - set(subjects)
        left = {tuple(sorted(before.peers))} - {tuple(sorted(peers))}
        if not before.peers or not (dropped or left):  # a standalone server misses nothing
            return
        gid, name = before.gid, before.config.name
        earlier = self.get(gid, Change(gid, name))
        dropped.update(earlier.subjects)
        left.update(earlier.placements)
        self[gid] = Change(gid, name, index, tuple(sorted(dropped)), tuple(sorted(left)))
        self._records.put(keys.unconfirmed_change(gid), _CODEC.encode(self[gid]))

    def forget(self, gid: int, index: int) -> None:
        """Forget a group's changes, unless one of them came after log position `index`."""
        if gid in self and self[gid].index <= index:
            del self[gid]
            self._records.delete(keys.unconfirmed_change(gid))
