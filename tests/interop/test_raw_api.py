"""Raw JetStream API replies match nats-server's, field by field.

`ALLOWED` lists fields whose values may differ. `INTENTIONAL` lists requests that kvcore
rejects or answers differently (see docs/differences.md). Unused entries fail.
"""

import json
import re
from functools import cache

import pytest

from tests.interop.raw_api_cases import SCRIPTS, RawApiRequest
from tests.support.call_records import Allowed, Fact, compare, unused, walk
from tests.support.raw_client import Delivery, RawClient
from tests.support.require import require
from tests.support.servers import running

pytestmark = pytest.mark.nats

CONNECT = '{"verbose":false,"headers":true,"no_responders":true}'
INVALID_JSON = re.compile(rb"(?<=\")invalid JSON:(?:[^\"\\]|\\.)*")  # parser details vary
ENDS = re.compile(rb"NATS/1\.0 (204|4\d\d|503)")

LEVEL = "kvcore has the JetStream API of level 1"
ALLOWED = (
    Allowed("", r"(.*\.)?(created|ts|first_ts|last_ts|time)", "a timestamp"),
    Allowed("", r"(.*\.)?_nats\.ver", "kvcore reports the version whose features it has"),
    Allowed("", r"(.*\.)?_nats\.level", LEVEL),
    Allowed(
        "", r"header\.Nats-Time-Stamp(\[\d+\])?|\[\d+\]\.header\.Nats-Time-Stamp", "a timestamp"
    ),
    Allowed(r"CONSUMER\.CREATE\.KV_b \{", r"(config\.)?name", "the server picks a random name"),
)

INTENTIONAL = {
    "$JS.API.STREAM.PURGE.KV_b nonsense": "nats-server purges everything if the request is invalid",
    "('Nats-TTL', '99999999999999999999')": "nats-server accepts a TTL that overflows",
    '"rate_limit_bps": 1000': "not supported, so it is refused rather than ignored",
}


def parse_reply(frame: Delivery) -> object:
    """Parse a reply as JSON or, if it has headers, as status, headers and payload."""
    if not frame.header:
        try:
            return json.loads(INVALID_JSON.sub(b"invalid JSON", frame.payload))
        except ValueError:
            return frame.payload
    first, *lines = frame.header.decode().rstrip("\r\n").split("\r\n")
    header = dict(line.split(": ", 1) for line in lines)
    return {"status": first, "header": header, "payload": frame.payload}


def ask(wire: RawClient, request: RawApiRequest) -> object:
    """Send a request and return its reply, or a list of replies if `request.many` is set."""
    header = b""
    if request.headers:
        lines = "".join(f"{name}: {value}\r\n" for name, value in request.headers)
        header = f"NATS/1.0\r\n{lines}\r\n".encode()
    if not request.many:
        return parse_reply(wire.request(request.subject, request.body, header))
    wire.send(b"SUB many 77\r\n")
    data = json.dumps(request.body).encode()
    wire.send(b"PUB %s many %d\r\n%s\r\nPING\r\n" % (request.subject.encode(), len(data), data))
    found: list[object] = []
    batched = isinstance(request.body, dict) and {"batch", "multi_last"} & request.body.keys()
    while True:
        frame = wire.frame()
        assert frame is not None
        if isinstance(frame, Delivery) and frame.subject == "many":
            found.append(parse_reply(frame))
            if ENDS.match(frame.header) or not batched:
                wire.send(b"UNSUB 77\r\n")
                return found


def label_request(number: int, request: RawApiRequest) -> str:
    """Return the label of a request in failure reports."""
    body = request.body if isinstance(request.body, bytes) else json.dumps(request.body).encode()
    return f"{number} {request.subject} {body[:150].decode('utf-8', 'replace')} {request.headers}"


def find_intentional_difference(call: str) -> str | None:
    """Return the `INTENTIONAL` entry that matches this call, if any."""
    return next((part for part in INTENTIONAL if part in call), None)


@cache
def record_facts(kind: str, script: str) -> tuple[Fact, ...]:
    """Run one request script on a new server, and return the recorded facts."""
    facts = []
    with running(kind) as server, RawClient(server.port, CONNECT) as wire:
        for number, request in enumerate(SCRIPTS[script]):
            call = label_request(number, request)
            if find_intentional_difference(call):
                continue
            facts += [Fact(script, call, *leaf) for leaf in walk(ask(wire, request))]
    return tuple(facts)


@pytest.mark.parametrize("script", SCRIPTS)
def test_api_replies_match_nats_server(script: str) -> None:
    require("go")
    found = compare(record_facts("kvcore", script), record_facts("nats-server", script), ALLOWED)
    assert not found, f"{len(found)} facts differ:\n" + "\n".join(found)


def test_every_allowed_difference_is_needed() -> None:
    require("go")
    facts = [fact for script in SCRIPTS for fact in record_facts("nats-server", script)]
    assert not unused(facts, ALLOWED)


@pytest.mark.parametrize("part", INTENTIONAL)
def test_intentional_differences_still_exist(part: str) -> None:
    require("go")
    answers = {}
    for kind in ("kvcore", "nats-server"):
        (script, number), *more = [
            (script, number)
            for script, requests in SCRIPTS.items()
            for number, request in enumerate(requests)
            if part in label_request(number, request)
        ]
        assert not more
        with running(kind) as server, RawClient(server.port, CONNECT) as wire:
            for request in SCRIPTS[script][:number]:
                ask(wire, request)
            answers[kind] = ask(wire, SCRIPTS[script][number])
    assert "error" in answers["kvcore"]
    ours, theirs = ([*walk(answers[kind])] for kind in ("kvcore", "nats-server"))
    assert ours != theirs
