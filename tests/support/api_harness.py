"""The JetStream API, its streams and consumers on one memory store, without Raft and sockets.

    api = ApiHarness()
    api.make("KV_b")                        # a stream
    api.ask("STREAM.INFO.KV_b")             # the JSON reply to a request to $JS.API.…

A command is applied at once. `deliveries` has what consumers sent, to subjects in `subscribed`.
`now` only changes when a test changes it.
"""

import json
from random import Random

from kvcore.jetstream.actions import Delivery, ProposeMeta, ProposeStream, Reply, ReplyBatch
from kvcore.jetstream.api.api import Api
from kvcore.jetstream.api.cluster_info import ClusterView
from kvcore.jetstream.api.request import ServerIdentity
from kvcore.jetstream.clocks import Clock
from kvcore.jetstream.commands import Publish, StreamCommand, UpdateConfig
from kvcore.jetstream.consumer.registry import Consumers
from kvcore.jetstream.meta import Meta
from kvcore.jetstream.stream.outcome import (
    Acknowledged,
    Outcome,
    StreamCreated,
    StreamDeleted,
    StreamUpdated,
)
from kvcore.jetstream.stream.stream import Stream
from kvcore.limits import SECOND_NS
from kvcore.storage.memory import MemoryStorage
from kvcore.storage.overlay import Overlay

START = 1_767_225_600 * SECOND_NS  # 2026-01-01T00:00:00Z
INBOX = "_INBOX.x"


class ApiHarness:
    def __init__(self, identity: ServerIdentity = ServerIdentity("n1", "ID1", "2.11.0")) -> None:  # noqa: B008
        self.now = START
        self.records = Overlay(MemoryStorage())
        self.meta = Meta(self.records)
        self.streams: dict[str, Stream] = {}
        self.hosted: dict[str, Consumers] = {}
        self.core = Api(identity, self, Random(7))
        self.subscribed: dict[str, None] = {}
        self.deliveries: list[Delivery] = []
        self.confirmed: list[str] = []  # reply subjects of acknowledgements that were confirmed
        self.index = 0

    # -- the catalog that the API sees

    cluster: ClusterView | None = None

    def names(self) -> list[str]:
        return list(self.streams)

    def stream(self, name: str) -> Stream | None:
        return self.streams.get(name)

    def consumers(self, name: str) -> Consumers:
        return self.hosted[name]

    def origins(self, _name: str) -> dict[str, object]:
        return {}

    # -- requests

    def send(self, subject: str, body: object = b"", reply: str = "reply") -> list[Reply]:
        """Send a request and return all replies."""
        payload = body if isinstance(body, bytes) else json.dumps(body).encode()
        out: list[Reply] = []
        for action in self.core.handle(subject, reply, payload, self.now):
            match action:
                case Reply():
                    out.append(action)
                case ReplyBatch(parts):
                    out += filter(None, parts)
                case ProposeMeta(command):
                    out += self.apply_meta(command)
                case ProposeStream(stream, command):
                    out += self.handle_outcomes(stream, [self.commit(stream, command)])
        return out

    def ask(self, endpoint: str, body: object = b"") -> dict:
        """Send a request to `$JS.API.<endpoint>` and return its only reply, parsed."""
        (answer,) = self.send(f"$JS.API.{endpoint}", body)
        return json.loads(answer.payload)

    def refused(self, endpoint: str, body: object = b"") -> tuple[int, int, str]:
        """Send a request that must fail, and return the code, err_code and description."""
        error = self.ask(endpoint, body)["error"]
        return error["code"], error["err_code"], error["description"]

    def apply_meta(self, command) -> list[Reply]:
        self.index += 1
        outcome = self.meta.apply(self.meta.prepare_proposal(command, self.cluster), self.index)
        match outcome.result:
            case StreamCreated(assignment, existed) if not existed:
                stream = Stream(assignment.gid, assignment.config, assignment.created, self.records)
                self.streams[assignment.config.name] = stream
                self.hosted[assignment.config.name] = Consumers(stream)
            case StreamUpdated(assignment):
                name = assignment.config.name
                update = UpdateConfig(
                    assignment.config.encode(assignment.meta_index), outcome.reply, self.now
                )
                return self.handle_outcomes(name, [self.commit(name, update)])
            case StreamDeleted(assignment):
                del self.streams[assignment.config.name]
        body = self.core.respond_meta(outcome, self.now)
        return [Reply(outcome.reply, body)] if body is not None and outcome.reply else []

    def commit(self, name: str, command: StreamCommand) -> Outcome:
        """Apply a command without notifying the consumers."""
        self.index += 1
        return self.streams[name].apply(command, self.index)

    def handle_outcomes(self, name: str, outcomes: list[Outcome]) -> list[Reply]:
        """Pass outcomes to the consumers and return the replies, in order."""
        out = []
        for outcome in outcomes:
            self.hosted[name].handle_outcome(outcome, self.now)
            if isinstance(outcome.result, Acknowledged):
                self.confirmed += outcome.result.replies
            if outcome.reply:
                body = self.core.respond_stream(name, outcome, self.now)
                out.append(Reply(outcome.reply, body))
        return out

    # -- streams and watches

    def make(self, name: str = "KV_b", **config: object) -> Stream:
        settings = {"name": name, "subjects": [f"$KV.{name[3:]}.>"], "max_msgs_per_subject": 1}
        answer = self.ask(f"STREAM.CREATE.{name}", {**settings, "allow_direct": True, **config})
        assert "error" not in answer, answer
        return self.streams[name]

    def put(self, key: str, value: bytes = b"v", header: bytes | None = None, name="KV_b") -> int:
        outcome = self.commit(name, Publish(f"$KV.{name[3:]}.{key}", "", header, value, self.now))
        self.handle_outcomes(name, [outcome])
        return outcome.stored

    def watch(self, consumer: str = "c1", name: str = "KV_b", **config: object) -> dict:
        settings = {"deliver_subject": INBOX, "ack_policy": "none", **config}
        return self.ask(
            f"CONSUMER.CREATE.{name}.{consumer}", {"stream_name": name, "config": settings}
        )

    def subscribe(self, subject: str = INBOX) -> None:
        self.subscribed[subject] = None
        for consumers in self.hosted.values():
            consumers.wake(subject)
            consumers.on_subscribed(subject)

    def unsubscribe(self, subject: str = INBOX) -> None:
        del self.subscribed[subject]
        for consumers in self.hosted.values():
            consumers.wake(subject)

    def poll(self, name: str = "KV_b", budget: int = 500) -> list[Delivery]:
        """Poll the stream's consumers once and return their deliveries."""
        out = self.hosted[name].poll(self.now, self.subscribed.__contains__, budget)
        self.deliveries += out
        for command in self.hosted[name].drain_progress():
            self.handle_outcomes(name, [self.commit(name, command)])
        return out

    def durable(self, consumer: str = "d", name: str = "KV_b", **config: object) -> dict:
        settings = {"durable_name": consumer, "ack_policy": "explicit", **config}
        body = {"stream_name": name, "config": settings}
        return self.ask(f"CONSUMER.DURABLE.CREATE.{name}.{consumer}", body)

    def pull(self, consumer: str = "d", to: str = INBOX, body: object = b"", name="KV_b"):
        """Send a pull request, poll once and return the deliveries."""
        payload = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.hosted[name].on_pull(consumer, to, payload, self.now)
        return self.poll(name)

    def acknowledge(self, delivery: Delivery, ack: bytes = b"+ACK", reply: str = "", name="KV_b"):
        """Send an ack, such as +ACK, poll once and return the deliveries."""
        self.hosted[name].on_acknowledgement(delivery.reply, reply, ack, self.now)
        return self.poll(name)

    def info(self, consumer: str = "d", name: str = "KV_b") -> dict:
        return self.ask(f"CONSUMER.INFO.{name}.{consumer}")

    def restarted(self, name: str = "KV_b") -> None:
        """Reload a stream and its consumers from the store."""
        old = self.streams[name]
        old.save(self.index)
        self.streams[name] = Stream(old.gid, old.config, old.created, self.records)
        self.hosted[name] = Consumers(self.streams[name], Clock(self.now))

    def pass_time(self, nanos: int, name: str = "KV_b") -> list[Delivery]:
        """Advance the clock, polling at each deadline, and return all deliveries."""
        end, out = self.now + nanos, []
        while True:
            due = self.hosted[name].deadline()
            if due is None or due > end:
                break
            self.now = max(self.now, due)
            out += self.poll(name)
        self.now = end
        return out
