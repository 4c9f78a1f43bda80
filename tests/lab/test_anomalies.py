"""`find_anomalies` agrees with the definitions, which compare all pairs of calls."""

from collections import Counter
from random import Random

from kvcore.lab.diagrams.anomalies import KeyCall, find_anomalies
from kvcore.sim.network.exchange_recorder import Exchange
from kvcore.sim.tracing.kv_protocol import KeyReply, KeyRequest


def draw_call(random: Random) -> KeyCall:
    """Return a call whose times and revision often equal those of another."""
    op, sent = random.choice(["get", "get", "put", "put", "delete"]), random.randrange(30)
    received, gave_up = sent + random.randrange(6), None
    reply = KeyReply("ok", random.randrange(1, 20), b"v" if op == "get" else None)
    match random.randrange(10):
        case 0:
            received, reply = None, KeyReply("unknown")
        case 1:
            gave_up, reply = sent, KeyReply("unknown")
        case 2:
            reply = KeyReply("failed", error="rejected")
    exchange = Exchange(random.choice("ABC"), "", "", b"", b"", sent, sent, received=received)
    request = KeyRequest(op, "b", random.choice("xxxy"))
    progress = {"is_in_flight": False, "gave_up": gave_up, "is_canceled": False}
    return KeyCall(exchange, request, reply, deletions=random.randrange(8) // 7, **progress)


def precedes(first: KeyCall, second: KeyCall) -> bool:
    received = first.exchange.received
    return first.gave_up is None and received is not None and received <= second.exchange.sent


def describe_anomaly(call: KeyCall, calls: list[KeyCall]) -> str:
    same_key = [
        c for c in calls if (c.request.key, c.deletions) == (call.request.key, call.deletions)
    ]
    own = [c for c in same_key if c.exchange.client == call.exchange.client and precedes(c, call)]
    has_read = own and own[-1].reply.value is not None
    for write in (c for c in same_key if c.is_acked and call.reply.outcome == "ok"):
        client, op = write.exchange.client, write.request.op
        if call.request.op == "get" and precedes(write, call) and write.revision > call.revision:
            return f"stale read: misses {client}'s acked {op}"
        if (
            call.request.op == "put"
            and has_read
            and own[-1].revision < write.revision < call.revision
        ):
            return f"lost update: overwrites {client}'s {op}"
    return ""


def test_names_the_first_write_that_a_call_missed_or_overwrote():
    kinds = Counter()
    for seed in range(200):
        random = Random(seed)
        calls = [draw_call(random) for _ in range(random.randrange(50))]
        expected = {
            n: text for n, call in enumerate(calls) if (text := describe_anomaly(call, calls))
        }
        assert find_anomalies(calls) == expected, seed
        kinds.update(text.partition(":")[0] for text in expected.values())
    assert min(kinds["stale read"], kinds["lost update"]) > 50
