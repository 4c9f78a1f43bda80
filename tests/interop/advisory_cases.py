"""Cases that record the `$JS.EVENT.>` advisories of each action. Each uses its own streams."""

import asyncio
import json
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from nats.aio.msg import Msg

from tests.interop.consumer_cases import MS, RecordingStreamClient
from tests.support.call_records import Case, Recorder
from tests.support.wait import HANG_S

ADVISORY_CASES: dict[str, Case] = {}
LATE_S = 20.0
FAR = "2126-01-01T00:00:00Z"


def case(function: Case) -> Case:
    ADVISORY_CASES[function.__name__] = function
    return function


@dataclass
class AdvisoryCollector:
    """A subscriber that collects one stream's advisories."""

    talk: RecordingStreamClient
    events: list[Msg] = field(default_factory=list)
    # nats-server can drop the advisories of a stream's deletion: it queues them and at once stops
    # the goroutine that sends them (`stream.stop` and `internalLoop` in server/stream.go).
    ignores_deletions: bool = False

    async def listen(self) -> None:
        async def take(message: Msg) -> None:
            if self._is_ours(message):
                self.events.append(message)

        await self.talk.r.nc.subscribe("$JS.EVENT.>", cb=take)
        await self.talk.r.nc.flush()

    def _is_ours(self, message: Msg) -> bool:
        if self.ignores_deletions and ".DELETED." in message.subject:
            return False
        api_subject = json.loads(message.data).get("subject", message.subject)
        return self.talk.stream in api_subject.split(".")

    async def record_events(self, call: str, count: int) -> None:
        async def enough() -> bool:
            return len(self.events) >= count

        try:
            await asyncio.wait_for(self.talk.r.until(enough), LATE_S)
        except TimeoutError:
            self.talk.r.note(f"{call}: late", [message.subject for message in self.events])
        await self.talk.quiet()
        normalized = [_normalize_event(message) for message in self.events]
        # nats-server audits an API call after its reply, so the next call's audit can come first.
        normalized.sort(key=lambda event: (event["on"], event.get("subject", "")))
        self.events.clear()
        self.talk.r.note(f"{call}: published events", normalized)


def _normalize_event(message: Msg) -> dict:
    """Return an event with its nondeterministic fields validated and removed."""
    event = json.loads(message.data)
    assert len(event.pop("id")) == 22
    for name in ("request", "response"):
        if event.get(name, "").startswith("{"):
            event[name] = json.loads(event[name])
    if client := event.get("client"):
        client.pop("rtt", None)
        assert client.pop("id") > 0
        assert client["server"] == event["server"]
    return {"on": message.subject, "headers": message.headers, **event}


async def start_collector(
    r: Recorder, stream: str
) -> tuple[RecordingStreamClient, AdvisoryCollector]:
    talk = RecordingStreamClient(r, stream)
    collector = AdvisoryCollector(talk)
    await collector.listen()
    return talk, collector


@case
async def stream_actions(r: Recorder) -> None:
    t, collector = await start_collector(r, "AS")
    await t.make()
    await collector.record_events("a new stream", 2)
    await t.make()
    await collector.record_events("the same again", 1)
    await t.make(max_msgs=3)
    await collector.record_events("another one of that name", 1)
    stream_config = {"name": "AS", "subjects": ["AS.>"], "description": "d"}
    await t.ask("update", "STREAM.UPDATE.AS", stream_config)
    await collector.record_events("a change", 2)
    await t.ask("update again", "STREAM.UPDATE.AS", stream_config)
    await collector.record_events("no change", 2)
    await t.ask("update badly", "STREAM.UPDATE.AS", {**stream_config, "storage": "memory"})
    await collector.record_events("a refused change", 1)
    await t.put("a", "b")
    await collector.record_events("two messages", 0)
    for endpoint, body in (
        ("STREAM.MSG.GET", {"seq": 1}),
        ("STREAM.MSG.DELETE", {"seq": 1}),
        ("STREAM.PURGE", None),
        ("STREAM.INFO", None),
    ):
        await t.ask(endpoint, f"{endpoint}.AS", body)
        await collector.record_events(endpoint, endpoint != "STREAM.MSG.GET")
    await t.durable("c")
    await collector.record_events("a consumer", 2)
    collector.ignores_deletions = True
    await t.ask("delete", "STREAM.DELETE.AS")
    await collector.record_events("the end", 1)
    await t.ask("delete again", "STREAM.DELETE.AS")
    await collector.record_events("nothing to delete", 1)


@case
async def consumer_actions(r: Recorder) -> None:
    t, collector = await start_collector(r, "AC")
    await t.make()
    await collector.record_events("a stream", 2)
    await t.durable("c")
    await collector.record_events("a consumer", 2)
    await t.durable("c")
    await collector.record_events("the same again", 1)
    await t.durable("c", description="d")
    await collector.record_events("a changed consumer", 1)
    await t.info("info", "c")
    await collector.record_events("a question", 1)
    for call, body in (
        ("a pause", {"pause_until": FAR}),
        ("the same pause", {"pause_until": FAR}),
        ("the end of it", {}),
        ("the end again", {}),
    ):
        await t.ask(call, "CONSUMER.PAUSE.AC.c", body)
        await collector.record_events(call, 1 + (call in ("a pause", "the end of it")))
    await t.durable("p", pause_until=FAR)
    await collector.record_events("a consumer that begins paused", 3)
    await t.ask("delete", "CONSUMER.DELETE.AC.c")
    await collector.record_events("the end of a consumer", 2)
    await t.ask("delete again", "CONSUMER.DELETE.AC.c")
    await collector.record_events("nothing to delete", 1)
    await t.listen("AC_d")
    await t.create("an ephemeral", "e", name="e", deliver_subject="AC_d", inactive_threshold=9 * MS)
    await collector.record_events("an ephemeral", 2)
    (sub,) = [one for one in r.nc._subs.values() if one.subject == "AC_d"]
    await sub.unsubscribe()
    await collector.record_events("an abandoned consumer", 1)


@case
async def pause_expires(r: Recorder) -> None:
    t, collector = await start_collector(r, "AP")
    await t.make()
    await t.durable("c")
    await collector.record_events("the beginning", 4)
    body = {"pause_until": "2020-01-01T00:00:00Z"}
    await t.ask("a pause that was over before", "CONSUMER.PAUSE.AP.c", body)
    await collector.record_events("a pause that was over before", 2)
    now = await t.ask("info", "CONSUMER.INFO.AP.c")
    until = datetime.fromisoformat(now["ts"][:19] + "+00:00") + timedelta(seconds=2)
    body = {"pause_until": until.strftime("%Y-%m-%dT%H:%M:%SZ")}
    await t.ask("a short pause", "CONSUMER.PAUSE.AP.c", body)
    await collector.record_events("a short pause and its end", 4)


@case
async def delivery_advisories(r: Recorder) -> None:
    t, collector = await start_collector(r, "AM")
    await t.make()
    await t.durable("c", ack_wait=300 * MS, max_deliver=2, sample_freq="100%")
    await t.put(*"abcdef")
    await t.listen("AM_in")
    await collector.record_events("the beginning", 4)

    async def pulled() -> Msg:
        await t.pull("c", "AM_in", {"batch": 1, "expires": 5_000 * MS})
        (message,) = await t.receive("a message", "AM_in", 1)
        return message

    for ack_body, count in (
        (b"-NAK", 1),
        (b"+ACK", 1),
        (b"+TERM", 1),
        (b"+TERM because of this", 1),
        (b"+WPI", 0),
        (b"what", 0),
    ):
        message = await pulled()
        await t.send_ack(message, ack_body)
        await collector.record_events(ack_body.decode(), count)
        await t.send_ack(message, b"+ACK")
        await collector.record_events(
            f"{ack_body.decode()}, then +ACK",
            ack_body not in (b"+ACK", b"+TERM", b"+TERM because of this"),
        )


@case
async def given_up(r: Recorder) -> None:
    t, collector = await start_collector(r, "AG")
    await t.make()
    await t.put("a", "b")
    await t.listen("AG_d")
    await t.durable(
        "once", deliver_subject="AG_d", ack_wait=120 * MS, max_deliver=1, filter_subject="AG.a"
    )
    await t.receive("the only delivery", "AG_d", 1)
    await collector.record_events("silence after one delivery", 5)
    await t.listen("AG_e")
    await t.durable(
        "thrice", deliver_subject="AG_e", ack_wait=120 * MS, max_deliver=3, filter_subject="AG.b"
    )
    await t.receive("three deliveries", "AG_e", 3)
    await collector.record_events("silence after three deliveries", 3)


@case
async def refused_sampling(r: Recorder) -> None:
    t = RecordingStreamClient(r, "AF")
    await t.make()
    for at, text in enumerate(
        ("x", "-1", "1.5%", "101", "%", "9" * 20, "+5", "5%%", "0", " 5", "é")
    ):
        await t.durable(f"c{at}", sample_freq=text)
    await t.create("none", "n", durable_name="n", ack_policy="none", sample_freq="100")


@case
async def a_stream_that_keeps_advisories(r: Recorder) -> None:
    t = RecordingStreamClient(r, "AK")
    await t.ask(
        "make", "STREAM.CREATE.AK", {"name": "AK", "subjects": ["$JS.EVENT.ADVISORY.STREAM.*.AKX"]}
    )
    other = RecordingStreamClient(r, "AKX")
    await other.make()
    changed = {"name": "AKX", "subjects": ["AKX.>"], "description": "d"}
    await other.ask("update", "STREAM.UPDATE.AKX", changed)

    async def kept() -> bool:
        answer = await r.nc.request("$JS.API.STREAM.INFO.AK", b"", timeout=HANG_S)
        return json.loads(answer.data)["state"]["messages"] == 2

    await asyncio.wait_for(r.until(kept), 10)
    for seq in (1, 2):
        answer = await r.nc.request(
            "$JS.API.STREAM.MSG.GET.AK", json.dumps({"seq": seq}).encode(), timeout=HANG_S
        )
        r.note(f"message {seq}", json.loads(answer.data)["message"]["subject"])
