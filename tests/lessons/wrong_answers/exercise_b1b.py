"""Wrong answers to exercise b1b."""

from kvcore.jetstream.stream.custom import WrongRevision
from kvcourse.exercises.build1_store.b_compare_and_set import StoreLatestEntries, StoreLogAndAnIndex
from tests.support.wrong_answers import wrong_answer


class _Base(StoreLatestEntries):
    """A store whose condition is defined by `rejects`."""

    def rejects(self, key, expected):
        return False

    def put(self, key, value, expected):
        last = self.last.get(key, (0, None))[0]
        if self.rejects(key, expected):
            raise WrongRevision(last)
        return super().put(key, value, None)


@wrong_answer(hint="ignores_expected")
class StoreIgnoresExpected(_Base):
    pass


@wrong_answer(hint="compares_bucket_revision")
class StoreComparesBucketRevision(_Base):
    def rejects(self, key, expected):
        return expected not in (None, self.count)


@wrong_answer(hint="treats_zero_as_none")
class StoreIgnoresExpectedZero(_Base):
    def rejects(self, key, expected):
        return bool(expected) and expected != self.last.get(key, (0, None))[0]


@wrong_answer(hint="stores_before_checking")
class StoreWritesBeforeCheck(StoreLatestEntries):
    def put(self, key, value, expected):
        last = self.last.get(key, (0, None))[0]
        revision = super().put(key, value, None)
        if expected not in (None, last):
            raise WrongRevision(last)
        return revision


@wrong_answer(hint="wrong_exception_type")
class StoreRaisesWrongException(StoreLatestEntries):
    def put(self, key, value, expected):
        try:
            return super().put(key, value, expected)
        except WrongRevision as error:
            raise ValueError("wrong revision") from error


@wrong_answer(hint="returns_exception")
class StoreReturnsTheError(StoreLatestEntries):
    def put(self, key, value, expected):
        last = self.last.get(key, (0, None))[0]
        if expected not in (None, last):
            return WrongRevision(last)
        return super().put(key, value, expected)


@wrong_answer(hint="rejection_uses_revision")
class StoreIncrementsBeforeCheck(StoreLatestEntries):
    def put(self, key, value, expected):
        self.count += 1
        last = self.last.get(key, (0, None))[0]
        if expected not in (None, last):
            raise WrongRevision(last)
        self.last[key] = self.count, value
        return self.count


@wrong_answer(hint="wrong_revision_in_error")
class StoreReportsExpectedAsLastRevision(StoreLatestEntries):
    def put(self, key, value, expected):
        try:
            return super().put(key, value, expected)
        except WrongRevision as error:
            raise WrongRevision(expected) from error


@wrong_answer(hint="treats_none_as_condition")
class StoreRejectsUnconditionalPut(_Base):
    def rejects(self, key, expected):
        return expected != self.last.get(key, (0, None))[0]


@wrong_answer(hint="compares_by_identity")
class StoreComparesWithIs(_Base):
    def rejects(self, key, expected):
        return expected is not None and expected is not self.last.get(key, (0, None))[0]


@wrong_answer(hint="accepts_larger_revision")
class StoreRejectsOnlyOlder(_Base):
    def rejects(self, key, expected):
        return expected is not None and expected < self.last.get(key, (0, None))[0]


@wrong_answer(hint="delete_resets_revision")
class StoreDeleteResetsRevision(_Base):
    def rejects(self, key, expected):
        revision, value = self.last.get(key, (0, None))
        return expected not in (None, revision if value is not None else 0)


@wrong_answer(hint="breaks_plain_put")
class StoreReturnsWrongRevision(StoreLogAndAnIndex):
    def put(self, key, value, expected):
        super().put(key, value, expected)
        return self.revisions[key] - len(self.revisions)


@wrong_answer(hint="breaks_plain_put")
class StoreSkipsRevisionsByHash:
    def __init__(self):
        self.revision, self.entries = 0, {}

    def put(self, key, value, expected):
        last = self.entries.get(key, (0, None))[0]
        if expected not in (None, last):
            raise WrongRevision(last)
        self.revision += 1 + hash(key) % 3
        self.entries[key] = self.revision, value
        return self.revision

    def get(self, key):
        return self.entries.get(key)
