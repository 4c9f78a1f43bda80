"""Wrong answers to exercise 11b."""

from tests.support.wrong_answers import edit_solution, wrong_answer


@wrong_answer(hint="sends_before_fsync")
def persist_sends_before_sync(work, disk, net):
    disk.write(work.hard)
    disk.write(work.entries)
    net.send(work.notices + work.promises)
    disk.sync()


@wrong_answer(hint="missing_fsync")
def persist_never_synced(work, disk, net):
    disk.write(work.hard)
    disk.write(work.entries)
    net.send(work.notices)
    net.send(work.promises)


@wrong_answer(hint="fsync_before_write")
def persist_synced_before_written(work, disk, net):
    disk.sync()
    disk.write(work.hard)
    disk.write(work.entries)
    net.send(work.notices + work.promises)


@wrong_answer(hint="vote_not_persisted")
def persist_unsynced_vote(work, disk, net):
    disk.write(work.hard)
    if work.entries:
        disk.write(work.entries)
        disk.sync()
    net.send(work.notices + work.promises)


@wrong_answer(hint="entries_not_persisted")
def persist_leaves_entries_unsynced(work, disk, net):
    if work.hard:
        disk.write(work.hard)
        disk.sync()
    disk.write(work.entries)
    net.send(work.notices + work.promises)


@wrong_answer(hint="entries_before_term")
def persist_writes_entries_before_term(work, disk, net):
    disk.write(work.entries)
    disk.sync()
    disk.write(work.hard)
    disk.sync()
    net.send(work.notices + work.promises)


@wrong_answer(hint="persists_only_one_part")
def persist_writes_only_state_or_entries(work, disk, net):
    disk.write(work.hard or work.entries)
    disk.sync()
    net.send(work.notices + work.promises)


@wrong_answer(hint="drops_messages")
def persist_drops_replies_without_write(work, disk, net):
    net.send(work.notices)
    if work.hard or work.entries:
        disk.write(work.hard)
        disk.write(work.entries)
        disk.sync()
        net.send(work.promises)


@wrong_answer(hint="writes_wrong_data")
def persist_writes_repr(work, disk, net):
    disk.write(repr((work.hard, work.entries)).encode())
    disk.sync()
    net.send(work.notices + work.promises)


persist_syncs_only_both = edit_solution(
    "11b", "vote_not_persisted", "work.hard or work.entries", "work.hard and work.entries"
)


@wrong_answer(hint="sends_before_fsync")
def persist_promises_between_two_syncs(work, disk, net):
    disk.write(work.hard or work.entries)
    disk.sync()
    net.send(work.notices + work.promises)
    disk.write(work.entries)
    disk.sync()
