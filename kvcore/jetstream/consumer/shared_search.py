"""One scan of a stream for all the wildcard watches that a fault has interrupted.

After a failover, each watch needs its newest message, and then the consumer that replaces it needs
all messages since the client's last one. Both searches can cover the whole stream, so they share a
scan. It runs backward, only as far as some watch needs, and records the matches of every filter.
The results stay valid, because sequences are never reused.
"""

from bisect import bisect_right
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from heapq import merge
from itertools import groupby, islice

from kvcore import limits
from kvcore.jetstream.consumer.backlog import Backlog
from kvcore.jetstream.stream.messages import Messages
from kvcore.nats.interest import Interest

_FEW_SUBJECTS_COUNT = 256  # the subject index finds this many faster than a scan does


class _Matches:
    """The matches of one filter, in the form that the subject trie stores."""

    queue = ""

    def __init__(self, subject: str) -> None:
        self.subject = subject
        self.distances = Backlog()  # from the scan's `last_seq`, so that they ascend


class _Scan:
    """A backward scan from `last_seq`, which has covered all sequences from `first_seq`."""

    def __init__(self, messages: Messages, filters: Iterable[str]) -> None:
        self.last_seq = messages.last_seq
        self.first_seq = self.last_seq + 1
        self.matches = {subject: _Matches(subject) for subject in filters}
        self._chunks = messages.walk_backward(self.last_seq)
        self._trie: Interest[_Matches] = Interest()
        for matches in self.matches.values():
            self._trie.insert(matches)

    def advance(self) -> None:
        """Scan one more chunk."""
        self.first_seq, chunk = next(self._chunks, (0, ()))
        for seq, subject in chunk:
            for matches in self._trie.match(subject).plain:
                matches.distances.append(self.last_seq - seq)

    def _to_seqs(self, distances: Iterable[int]) -> Iterator[int]:
        return (self.last_seq - distance for distance in distances)

    def find_newest(self, filters: Sequence[str], messages: Messages) -> int:
        """Return the highest match so far whose message still exists, or 0."""
        runs = [self._to_seqs(self.matches[subject].distances) for subject in filters]
        return max(next(filter(messages.__contains__, seqs), 0) for seqs in runs)

    def iter_from(self, filters: Sequence[str], from_seq: int) -> Iterator[int]:
        """Iterate over the matches from `from_seq` onward, ascending."""
        runs = [self.matches[subject].distances for subject in filters]
        tails = [self._to_seqs(run.iter_down_from(self.last_seq - from_seq)) for run in runs]
        return (seq for seq, _ in groupby(merge(*tails)))  # filters may overlap


class SharedSearch:
    """The searches of one stream's watches. `list_filters` returns the filters of all of them.

    Like those of `Messages`, a search yields after each step, and sees the stream as of the first.
    """

    def __init__(self, messages: Messages, list_filters: Callable[[], Iterable[str]]) -> None:
        self._messages = messages
        self._list_filters = list_filters
        self._scan = _Scan(messages, ())

    def _is_recorded(self, filters: Sequence[str]) -> bool:
        return all(subject in self._scan.matches for subject in filters)

    def _has_few_subjects(self, filters: Sequence[str]) -> bool:
        return self._messages.count_candidates(filters) <= _FEW_SUBJECTS_COUNT

    def find_newest(
        self, filters: Sequence[str], from_seq: int
    ) -> Generator[Sequence[int], None, int]:
        """Return the last matching sequence at or after `from_seq`, or 0. Yield empty chunks."""
        messages, filters = self._messages, filters or (">",)
        if self._has_few_subjects(filters):
            subjects = messages.matching(filters)
            messages.scanned_count += len(subjects)
            newest = max(map(messages.last_for, subjects), default=0)
            return newest if newest >= from_seq else 0
        if not self._is_recorded(filters) or self._is_outdated:
            self._scan = _Scan(messages, (*filters, *self._list_filters()))
        scan = self._scan
        newest = max(messages.sequences(filters, scan.last_seq + 1), default=0)
        while not (newest := newest or scan.find_newest(filters, messages)):
            if scan.first_seq <= from_seq:
                break
            scan.advance()
            yield ()
        return newest if newest >= from_seq else 0

    @property
    def _is_outdated(self) -> bool:
        """Whether the messages since the scan began are too many for each watch to search."""
        return self._messages.last_seq - self._scan.last_seq > limits.MAX_SEARCHED_PER_STEP

    def walk(self, filters: Sequence[str], from_seq: int) -> Iterator[Sequence[int]]:
        """Yield the matching sequences from `from_seq` onward, in ascending chunks."""
        is_cheap = self._messages.matches_all(filters) or self._has_few_subjects(filters)
        if is_cheap or not self._is_recorded(filters):
            yield from self._messages.walk(filters, from_seq)
        else:
            yield from self._walk_scan(filters, from_seq)

    def _walk_scan(self, filters: Sequence[str], from_seq: int) -> Iterator[Sequence[int]]:
        scan, messages, end = self._scan, self._messages, self._messages.last_seq
        while scan.first_seq > from_seq:
            scan.advance()
            yield ()
        matches = scan.iter_from(filters, from_seq)
        while seqs := list(islice(matches, limits.MAX_SEARCHED_PER_STEP)):
            messages.scanned_count += len(seqs)
            yield messages.select_stored(seqs)
        for chunk in messages.walk(filters, max(from_seq, scan.last_seq + 1)):
            yield chunk[: bisect_right(chunk, end)]
