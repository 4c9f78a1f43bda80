"""Histories as text, one operation a line: client, beginning and end, call, and result.

A 1-2 put k a → 1             got revision 1
B 3-4 get k → 1 a             found value a at revision 1; `→ nothing` if there was none
A 3-5 update k b if 1 → no    was rejected
B 6-  delete k d → ?          has an unknown outcome
A 7-8 put k a until 20 → 2    may expire from time 20 on
"""

from heapq import heappop, heappush

from msgspec.structs import replace

from kvcore.sim.faults.operations import History


def parse_history(text):
    history = History()
    rows = [line.split("→") for line in text.strip().splitlines()]
    for call, result in sorted(rows, key=lambda row: int(row[0].split()[1].partition("-")[0])):
        client, times, kind, key, *more = call.split()
        began, _, ended = times.partition("-")
        value = None if kind == "get" else more[0].encode()
        expected = int(more[2]) if kind == "update" else 0
        number = history.begin(client, kind, key, value, expected, int(began))
        if "until" in more:
            history.operations[number] = replace(history.operations[number], expires=int(more[-1]))
        match result.split():
            case ["?"]:
                history.unknown(number, "")
            case ["no"]:
                history.refused(number, int(ended), "")
            case ["nothing"]:
                history.ok(number, int(ended), 0)
            case [revision, *found]:
                history.ok(number, int(ended), int(revision), found[0].encode() if found else None)
    return history


MISTAKES = ("stale read", "lost write", "unchecked update", "unchecked create", "old revision")
KINDS = ("put", "update", "create", "delete", "get", "get")


class RandomHistory:
    """A random history of concurrent clients on one bucket.

    `mistakes` is the probability of an injected bug per operation, and `unanswered` that of an
    unknown outcome. An operation takes effect between its start and its end. One with an unknown
    outcome may take effect later, or never.
    """

    def __init__(self, rng, *, clients, keys, operations, unanswered=0.05, mistakes=0.0):
        self.history = History()
        self.rng = rng
        self.keys = keys
        self.unanswered = unanswered
        self.mistakes = mistakes
        self.entries = {}  # by key: all revisions and values, None for a deleted one
        self.last = 0
        self.events = []  # a heap of (time, tiebreaker, callback, arguments)
        for client in range(clients):
            self.schedule(self.rng.randrange(10), self.begin, f"c{client}", {})
        while self.events and len(self.history.operations) < operations:
            now, _, callback, args = heappop(self.events)
            callback(now, *args)
        while self.events:
            now, _, callback, args = heappop(self.events)
            if callback != self.begin:
                callback(now, *args)

    def schedule(self, now, callback, *args):
        heappush(self.events, (now, self.rng.random(), callback, args))

    def begin(self, now, client, known):
        rng = self.rng
        kind, key = rng.choice(KINDS), f"k{rng.randrange(self.keys)}"
        if kind == "update" and key not in known:
            kind = "put"
        value = None if kind == "get" else b"%d" % len(self.history.operations)
        expected = known[key] if kind == "update" else 0
        number = self.history.begin(client, kind, key, value, expected, now)
        is_answered = rng.random() >= self.unanswered
        if is_answered or rng.random() < 0.5:
            delay = rng.randrange(10) if is_answered else rng.randrange(200)
            self.schedule(now + delay, self.take_effect, number, client, known, is_answered)
        if not is_answered:
            self.schedule(now + 20, self.begin, client, known)

    def take_effect(self, now, number, client, known, is_answered):
        operation = self.history.operations[number]
        result = self.apply(operation)
        if is_answered:
            self.schedule(now + self.rng.randrange(10), self.end, number, client, known, result)

    def apply(self, operation):
        """Apply an operation and return its revision and value, or None if it is rejected."""
        mistake = self.rng.choice(MISTAKES) if self.rng.random() < self.mistakes else ""
        entries = self.entries.setdefault(operation.key, [(0, None)])
        if operation.kind == "get":
            revision, value = entries[-2 if mistake == "stale read" and entries[1:] else -1]
            return (revision, value) if value is not None else (0, None)
        holds = {
            "update": operation.expected == entries[-1][0] or mistake == "unchecked update",
            "create": entries[-1][1] is None or mistake == "unchecked create",
        }
        if not holds.get(operation.kind, True):
            return None
        self.last += self.rng.choice((1, 1, 2))  # others write, too
        if mistake != "lost write":
            entries.append((self.last, None if operation.kind == "delete" else operation.value))
        revision = max(1, self.last - 3) if mistake == "old revision" else self.last
        return revision, operation.value

    def end(self, now, number, client, known, result):
        key = self.history.operations[number].key
        if result is None:
            self.history.refused(number, now, "")
            known.pop(key, None)
        else:
            self.history.ok(number, now, *result)
            known[key] = result[0]
        self.schedule(now + self.rng.randrange(5), self.begin, client, known)
