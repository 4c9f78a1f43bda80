"""The history checker detects each kind of violation and accepts legal histories."""

from kvcore.sim.faults.operations import BucketEntry, History, Watch
from kvcore.verify.history import check_history


class HistoryBuilder:
    """Builds a history: each call takes one unit of time, from its beginning to its end."""

    def __init__(self):
        self.history = History()
        self.now = 0

    def call(self, kind, key, value, result, revision=0, *, expected=0, found=None):
        number = self.begin(kind, key, value, expected)
        self.end(number, result, revision, found)
        return number

    def begin(self, kind, key, value=None, expected=0):
        self.now += 1
        return self.history.begin("c", kind, key, value, expected, self.now)

    def end(self, number, result, revision=0, found=None):
        self.now += 1
        if result == "ok":
            self.history.ok(number, self.now, revision, found)
        elif result == "refused":
            self.history.refused(number, self.now, "no")

    def put(self, key, value, revision):
        return self.call("put", key, value, "ok", revision)

    def kinds(self, *log, **options):
        return [violation.kind for violation in check_history(self.history, log, **options)]


A1 = BucketEntry(1, "a", b"1")
A2 = BucketEntry(2, "a", b"2")
B2 = BucketEntry(2, "b", b"2")


def test_consistent_log_has_no_violation():
    builder = HistoryBuilder()
    builder.put("a", b"1", 1)
    builder.call("update", "a", b"2", "ok", 2, expected=1)
    builder.call("get", "a", None, "ok", 2, found=b"2")
    assert builder.kinds(A1, A2) == []


def test_missing_acked_write_is_lost():
    builder = HistoryBuilder()
    builder.put("a", b"1", 1)
    builder.put("b", b"2", 2)
    assert builder.kinds(A1) == ["lost"]


def test_overwritten_acked_revision_is_lost():
    builder = HistoryBuilder()
    builder.put("a", b"1", 1)
    builder.call("put", "a", b"x", "unknown")
    assert builder.kinds(BucketEntry(1, "a", b"x")) == ["lost", "order"]


def test_purged_or_evicted_revision_is_not_lost():
    builder = HistoryBuilder()
    builder.put("a", b"1", 1)
    builder.call("purge", "a", b"2", "ok", 2)
    assert builder.kinds(BucketEntry(2, "a", b"2", "PURGE")) == []
    builder = HistoryBuilder()
    builder.put("a", b"1", 1)
    builder.put("a", b"2", 2)
    assert builder.kinds(A2, kept=1) == []
    assert builder.kinds(A2, kept=2) == ["lost"]


def test_write_with_unknown_outcome_may_be_present_or_absent():
    builder = HistoryBuilder()
    builder.call("put", "a", b"1", "unknown")
    assert builder.kinds() == []
    assert builder.kinds(A1) == []


def test_entry_without_write_is_phantom():
    assert HistoryBuilder().kinds(A1) == ["phantom"]


def test_stored_rejected_write_is_phantom():
    builder = HistoryBuilder()
    builder.call("put", "a", b"1", "refused")
    assert builder.kinds() == []
    assert builder.kinds(A1) == ["phantom"]


def test_duplicated_write_is_phantom():
    builder = HistoryBuilder()
    builder.call("put", "a", b"1", "unknown")
    assert builder.kinds(A1, BucketEntry(2, "a", b"1")) == ["phantom"]


def test_write_must_be_stored_at_acked_revision():
    builder = HistoryBuilder()
    builder.put("a", b"2", 1)
    assert builder.kinds(A2) == ["lost", "moved"]


def test_writes_must_respect_real_time_order():
    builder = HistoryBuilder()
    builder.put("b", b"2", 2)
    builder.put("a", b"1", 1)
    assert builder.kinds(A1, B2) == ["order"]


def test_concurrent_writes_may_have_either_order():
    builder = HistoryBuilder()
    first, second = builder.begin("put", "a", b"1"), builder.begin("put", "b", b"2")
    builder.end(second, "ok", 2)
    builder.end(first, "ok", 1)
    assert builder.kinds(A1, B2) == []


def test_write_with_unknown_outcome_must_respect_real_time_order():
    builder = HistoryBuilder()
    builder.put("b", b"2", 2)
    builder.call("put", "a", b"1", "unknown")
    assert builder.kinds(A1, B2) == ["order"]


def test_revisions_must_be_unique():
    builder = HistoryBuilder()
    first, second = builder.begin("put", "a", b"1"), builder.begin("put", "b", b"1")
    builder.end(first, "ok", 1)
    builder.end(second, "ok", 1)
    assert "order" in builder.kinds(A1)


def test_update_must_follow_expected_revision():
    builder = HistoryBuilder()
    builder.put("a", b"1", 1)
    builder.put("a", b"2", 2)
    builder.call("update", "a", b"3", "ok", 3, expected=1)
    assert builder.kinds(A1, A2, BucketEntry(3, "a", b"3")) == ["condition"]


def test_create_requires_absent_key():
    builder = HistoryBuilder()
    builder.put("a", b"1", 1)
    builder.call("create", "a", b"2", "ok", 2)
    assert builder.kinds(A1, A2) == ["condition"]
    builder = HistoryBuilder()
    builder.call("delete", "a", b"1", "ok", 1)
    builder.call("create", "a", b"2", "ok", 2)
    assert builder.kinds(BucketEntry(1, "a", b"1", "DEL"), A2) == []


def test_read_missing_acked_write_is_stale():
    builder = HistoryBuilder()
    builder.put("a", b"1", 1)
    builder.put("a", b"2", 2)
    builder.call("get", "a", None, "ok", 1, found=b"1")
    assert builder.kinds(A1, A2) == ["stale"]


def test_read_older_than_earlier_read_is_stale():
    builder = HistoryBuilder()
    builder.call("put", "a", b"1", "unknown")
    builder.call("get", "a", None, "ok", 1, found=b"1")
    builder.call("get", "a", None, "ok", 0)
    assert builder.kinds(A1) == ["stale"]


def test_read_of_value_missing_from_log_is_dirty():
    builder = HistoryBuilder()
    builder.call("put", "a", b"1", "unknown")
    builder.call("get", "a", None, "ok", 1, found=b"1")
    assert builder.kinds() == ["dirty"]
    assert builder.kinds(BucketEntry(1, "b", b"x")) == ["phantom", "dirty"]


def watched(after, *seen, end_marker_count=1):
    builder = HistoryBuilder()
    builder.put("a", b"1", 1)
    builder.put("a", b"2", 2)
    builder.history.watches.append(Watch("w", after, list(seen), end_marker_count))
    return builder.kinds(A1, A2)


def test_watcher_must_receive_each_entry_once_in_order():
    assert watched(0, A1, A2) == []
    assert watched(1, A2) == []
    assert watched(0, A2) == ["watch"]
    assert watched(0, A1) == ["watch"]
    assert watched(0, A1, A2, A2) == ["watch"]
    assert watched(0, A2, A1) == ["watch"]


def test_watcher_must_receive_only_one_end_marker():
    assert watched(0, A1, A2, end_marker_count=2) == ["watch"]


def test_watched_entry_missing_from_log_is_dirty():
    assert watched(0, A1, A2, BucketEntry(3, "a", b"3")) == ["dirty"]
    assert watched(0, A1, BucketEntry(2, "a", b"x")) == ["dirty"]


def test_violation_lists_its_operations():
    builder = HistoryBuilder()
    builder.put("a", b"1", 1)
    (found,) = check_history(builder.history, [])
    assert str(found).splitlines()[0].startswith("lost: revision 1 was acked")
    assert "c put a 1 → revision 1" in str(found)
