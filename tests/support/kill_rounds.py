"""Kill a real server under load repeatedly, and check its store after each restart."""

import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random

from tests.support.raw_client import RawClient
from tests.support.servers import ServerUnderTest, start
from tests.support.write_load import CONFIG, Load, Model, read_after_expiry

ACKS = 1_000
EXPIRE_EVERY = 5  # kills between waits for all TTLs to expire
CONNECT = '{"verbose":false,"headers":true,"no_responders":true}'


def kill_and_check(
    kind: str,
    store: Path,
    kills: int,
    argv: list[str] | None = None,
    *,
    cut_from: int = 0,
    flags: tuple[str, ...] = (),
    end: Callable[[ServerUnderTest], None] = lambda server: server.process.kill(),
) -> Model:
    """Kill a server under load `kills` times. Raise `LostError` if the store is wrong.

    Before kill number `cut_from`, the server is restarted with `argv`. After each kill, an
    unmodified server reads the store. `end` is the function that kills the server.
    """
    model, random = Model(whole_history=kind == "kvcore"), Random(1)
    load = Load(model, random)
    server = start(kind, store, *flags)
    try:
        for number in range(kills):
            if argv is not None and number == cut_from:
                server.kill()
                server = start(kind, store, *flags, argv=argv)
            with RawClient(server.port, CONNECT) as wire:
                if number == 0:
                    answer = wire.api(f"STREAM.CREATE.{CONFIG['name']}", CONFIG)
                    assert "error" not in answer, answer
                in_flight = load.run(wire, ACKS + random.randrange(400), partial(end, server))
            assert in_flight > 0, "no writes were in flight"
            server.kill()
            server = start(kind, store, *flags)
            with RawClient(server.port, CONNECT) as wire:
                all_expired = number % EXPIRE_EVERY == EXPIRE_EVERY - 1
                found = read_after_expiry(wire, model, all_expired=all_expired)
                model.check(found, time.monotonic())
    finally:
        server.kill()
    assert model.ack_count >= kills * ACKS
    assert load.refused > 0, "no compare-and-set was ever refused"
    return model
