"""Tests for the URLs and the replies that the CLI parses, against a scripted server."""

import asyncio
import json
from contextlib import suppress
from random import Random
from urllib.parse import quote

import pytest

from kvcore.cli import limits
from kvcore.cli.session import CommandError, connect
from tests.support.wait import HANG_S


@pytest.fixture(autouse=True)
def clear_login(monkeypatch):
    for name in ("USER", "PASSWORD", "TOKEN"):
        monkeypatch.delenv(f"NATS_{name}", raising=False)


def call(url, reply=b'{"type": "io.nats.jetstream.api"}', *, size=None, **login):
    """Send one request to `url`, where {} is the server's address. Return the login received."""
    received = {}

    async def run():
        is_done = asyncio.Event()

        async def serve(reader, writer):
            writer.write(b'INFO {"max_payload": 1024}\r\n')  # it doesn't ask for credentials
            with suppress(ConnectionError):
                async for line in reader:
                    if line.startswith(b"CONNECT"):
                        received.update(json.loads(line[8:]))
                    elif line.startswith(b"PING"):
                        writer.write(b"PONG\r\n")
                    elif line.startswith(b"PUB"):
                        inbox = line.split()[2]
                        writer.write(b"MSG %s 1 %d\r\n%s\r\n" % (inbox, size or len(reply), reply))
            writer.close()
            is_done.set()

        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
            session = await connect(url.replace("{}", address), HANG_S, **login)
            try:
                await session.call("INFO")
            finally:
                await session.client.close()
                await is_done.wait()

    asyncio.run(run())
    return [received[name] for name in ("user", "pass", "auth_token") if name in received]


@pytest.mark.parametrize(
    ("url", "login"),
    [
        ("nats://a%40b:p%40%2F%3A%2C@{}", ["a@b", "p@/:,"]),
        ("nats://t%3Ak@{}", ["t:k"]),
        ("nats://a:%2540+%C3%A9@{}/", ["a", "%40+é"]),
        ("NATS://a:p@s:s@{},", ["a", "p@s:s"]),
        ("a:100%@{}", ["a", "100%"]),
        ("nats://other:x@127.0.0.1:1, nats://a:%20@{}", ["a", " "]),
        ("{}", []),
    ],
)
def test_url_credentials_are_percent_decoded(url, login):
    assert call(url) == login


def test_any_credentials_survive_encoding():
    rng = Random(1)
    for _ in range(50):
        login = ["".join(rng.choices('a%41@:/,?#[] +\\"é\n', k=8)) for _ in range(2)]
        assert call("nats://" + ":".join(quote(part, safe="") for part in login) + "@{}") == login


def test_options_and_environment_are_not_decoded(monkeypatch):
    assert call("nats://a:b@{}", user="u", password="%40") == ["u", "%40"]
    monkeypatch.setenv("NATS_TOKEN", "%41")
    assert call("{}") == ["%41"]
    assert call("nats://a:b@{}") == ["a", "b"]


@pytest.mark.parametrize(
    ("url", "cause"),
    [
        ("nats://Secret%40:Secret%2F@127.0.0.1:1", "at nats://127.0.0.1:1: nothing is listening"),
        ("nats://a:Secret/1@127.0.0.1:1", "percent-encoded"),
        ("nats://a:Secret@127.0.0.1:65536", "invalid server URL"),
        ("", "invalid server URL"),
        pytest.param("Secret@127.0.0.1:1," * 65, "limit is 64 URLs", id="many"),
        pytest.param("Secret" * 3000 + "@127.0.0.1:1", "16,384 characters", id="long"),
    ],
)
def test_error_names_the_cause_but_no_credentials(url, cause):
    with pytest.raises(CommandError, match=cause) as caught:
        asyncio.run(connect(url, HANG_S))
    assert "Secret" not in str(caught.value)


@pytest.mark.parametrize(
    "reply",
    [b"", b"hello", b"\xff", b"[]", b"{}", b'{"error": "no"}', b"9" * 5000, b"[" * 100_000],
    ids=lambda reply: repr(reply[:15]),
)
def test_reply_of_another_client_is_refused(reply):
    with pytest.raises(CommandError, match="not from JetStream"):
        call("{}", reply)


def test_oversized_reply_ends_the_request(monkeypatch):
    monkeypatch.setattr(limits, "MAX_ENCODED_MESSAGE_BYTES", 1000)
    with pytest.raises(CommandError, match="message of more than 1,000 bytes"):
        call("{}", bytes(200_000), size=2**40)
