"""Wrong answers to exercise b1a."""

from kvcourse.exercises.build1_store.a_put_and_get import StoreLastOfEachKey, StoreWholeLog
from tests.support.wrong_answers import wrong_answer


@wrong_answer(hint="revision_per_key")
class StoreCounterForEachKey:
    def __init__(self):
        self.values = {}

    def put(self, key, value, expected):
        self.values.setdefault(key, []).append(value)
        return len(self.values[key])

    def get(self, key):
        values = self.values.get(key)
        return (len(values), values[-1]) if values else None


@wrong_answer(hint="starts_at_zero")
class StoreRevisionsStartAtZero:
    def __init__(self):
        self.log = []

    def put(self, key, value, expected):
        self.log.append((key, value))
        return len(self.log) - 1

    def get(self, key):
        matches = [
            (revision, value) for revision, (name, value) in enumerate(self.log) if name == key
        ]
        return matches[-1] if matches else None


@wrong_answer(hint="shared_class_state")
class StoreSharedClassState:
    log = []  # noqa: RUF012 - the mistake

    def put(self, key, value, expected):
        self.log.append((key, value))
        return len(self.log)

    def get(self, key):
        matches = [
            (revision, value) for revision, (name, value) in enumerate(self.log, 1) if name == key
        ]
        return matches[-1] if matches else None


@wrong_answer(hint="get_returns_no_pair")
class StoreReturnsOnlyValue(StoreLastOfEachKey):
    def get(self, key):
        return self.last[key][1] if key in self.last else None


@wrong_answer(hint="get_returns_nothing")
class StoreGetReturnsNone(StoreLastOfEachKey):
    def get(self, key):
        self.last.get(key)


@wrong_answer(hint="async_method")
class StoreAsyncGet(StoreLastOfEachKey):
    async def get(self, key):
        return self.last.get(key)


@wrong_answer(hint="returns_oldest_value")
class StoreReturnsOldest(StoreWholeLog):
    def get(self, key):
        matches = [
            (revision, value) for revision, (name, value) in enumerate(self.log, 1) if name == key
        ]
        return matches[0] if matches else None


@wrong_answer(hint="mishandles_missing_key")
class StoreRaisesForMissingKey(StoreLastOfEachKey):
    def get(self, key):
        return self.last[key]


@wrong_answer(hint="nondeterministic_revision")
class StoreTimestampRevisions(StoreLastOfEachKey):
    def put(self, key, value, expected):
        import time

        self.last[key] = time.time_ns(), value
        return self.last[key][0]


@wrong_answer(hint="drops_empty_value")
class StoreDropsEmptyValues(StoreLastOfEachKey):
    def get(self, key):
        revision, value = self.last.get(key, (0, None))
        return (revision, value) if value else None


@wrong_answer(hint="reuses_revision")
class StoreShrinksLogOnDelete(StoreWholeLog):
    def put(self, key, value, expected):
        if value is None:
            self.log = [entry for entry in self.log if entry[0] != key]
        return super().put(key, value, expected)


@wrong_answer(hint="revision_not_increasing")
class StoreUsesKeyCountAsRevision(StoreLastOfEachKey):
    def put(self, key, value, expected):
        self.last[key] = len({*self.last, key}), value
        return self.last[key][0]


@wrong_answer(hint="put_returns_no_revision")
class StoreReturnsNothing(StoreLastOfEachKey):
    def put(self, key, value, expected):
        super().put(key, value, expected)


@wrong_answer(hint="revision_not_increasing")
class StoreSkipsDeleteOfMissingKey(StoreLastOfEachKey):
    def put(self, key, value, expected):
        if value is None and key not in self.last:
            return self.count
        return super().put(key, value, expected)
