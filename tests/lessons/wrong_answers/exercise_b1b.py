"""Wrong answers to exercise b1b."""

from functools import partial

from kvcore.jetstream.stream.custom import WrongRevision
from kvcourse.exercises.build1_store.b_compare_and_set import StoreLatestEntries, StoreLogAndAnIndex
from tests.support.wrong_answers import edit_solution, wrong_answer

edit = partial(edit_solution, "b1b")
IS_DELETED = "self.get(key) == (revision, None)"
ERROR = "WrongRevision(revision)"

StoreIgnoresExpected = edit("ignores_expected", "expected != revision", "False")
StoreComparesBucketRevision = edit("compares_bucket_revision", "!= revision", "!= self.count")
StoreRejectsOnlyOlder = edit("accepts_larger_revision", "!= revision", "< revision")
StoreDeleteResetsRevision = edit(
    "delete_resets_revision", "!= revision", f"!= (0 if {IS_DELETED} else revision)"
)
StoreIgnoresExpectedZero = edit("treats_zero_as_none", "expected is not None", "expected")
StoreRejectsUnconditionalPut = edit("treats_none_as_condition", "expected is not None", "True")

StoreRaisesWrongException = edit("wrong_exception_type", ERROR, 'ValueError("wrong revision")')
StoreReturnsLastRevision = edit("returns_exception", f"raise {ERROR}", "return revision")
StoreReportsExpectedAsLastRevision = edit(
    "wrong_revision_in_error", ERROR, "WrongRevision(expected)"
)


@wrong_answer(hint="stores_before_checking")
class StoreWritesBeforeCheck(StoreLatestEntries):
    def put(self, key, value, expected):
        last = self.last.get(key, (0, None))[0]
        revision = super().put(key, value, None)
        if expected not in (None, last):
            raise WrongRevision(last)
        return revision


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


@wrong_answer(hint="compares_by_identity")
class StoreComparesWithIs(StoreLatestEntries):
    def put(self, key, value, expected):
        last = self.last.get(key, (0, None))[0]
        if expected is not None and expected is not last:
            raise WrongRevision(last)
        return super().put(key, value, None)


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
