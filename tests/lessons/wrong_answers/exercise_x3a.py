"""Wrong answers to exercise x3a."""

from tests.support.wrong_answers import wrong_answer


def _last_index_to_keep(log, entries):
    for entry in entries:
        if log.term(entry.index) != entry.term:
            return entry.index - 1
    return log.last_index


@wrong_answer(hint="accepts_log_gap")
def append_entries_never_rejects(log, previous_index, previous_term, entries):
    return _last_index_to_keep(log, entries)


@wrong_answer(hint="ignores_previous_term")
def append_entries_checks_only_for_gap(log, previous_index, previous_term, entries):
    return None if previous_index > log.last_index else _last_index_to_keep(log, entries)


@wrong_answer(hint="keeps_conflicting_entries")
def append_entries_never_truncates(log, previous_index, previous_term, entries):
    return log.last_index if log.term(previous_index) == previous_term else None


@wrong_answer(hint="keeps_conflicting_entries")
def append_entries_checks_only_first_entry(log, previous_index, previous_term, entries):
    if log.term(previous_index) != previous_term:
        return None
    return _last_index_to_keep(log, entries[:1])


@wrong_answer(hint="rejects_matching_log")
def append_entries_rejects_earlier_terms(log, previous_index, previous_term, entries):
    is_old = bool(entries) and entries[0].term < log.last_term
    return (
        None
        if log.term(previous_index) != previous_term or is_old
        else _last_index_to_keep(log, entries)
    )


@wrong_answer(hint="rejects_matching_log")
def append_entries_rejects_conflict(log, previous_index, previous_term, entries):
    if log.term(previous_index) != previous_term:
        return None
    kept = _last_index_to_keep(log, entries)
    return kept if kept == log.last_index else None


@wrong_answer(hint="truncates_committed_entry")
def append_entries_always_truncates(log, previous_index, previous_term, entries):
    return previous_index if log.term(previous_index) == previous_term else None


@wrong_answer(hint="truncates_on_old_message")
def append_entries_truncates_on_old_message(log, previous_index, previous_term, entries):
    if log.term(previous_index) != previous_term:
        return None
    return min(_last_index_to_keep(log, entries), previous_index + len(entries))


@wrong_answer(hint="truncates_on_old_message")
def append_entries_truncates_on_heartbeat(log, previous_index, previous_term, entries):
    if log.term(previous_index) != previous_term:
        return None
    return _last_index_to_keep(log, entries) if entries else previous_index


@wrong_answer(hint="wrong_return_type")
def append_entries_returns_bool(log, previous_index, previous_term, entries):
    return log.term(previous_index) == previous_term
