"""In-memory streams behave like TCP connections, in virtual time."""

import asyncio

import pytest

from kvcore import limits
from kvcore.sim.runtime import runner
from kvcore.sim.runtime.loop import VirtualLoop


@pytest.fixture
def loop():
    loop = VirtualLoop(seed=1)
    yield loop
    loop.network.close()
    runner.drain(loop)
    loop.close()


async def _echo(reader, writer):
    while data := await reader.read(100_000):
        writer.write(data)
        await writer.drain()
    writer.close()


def test_bytes_come_back_in_order_after_a_round_trip(loop):
    async def main():
        await asyncio.start_server(_echo, "localhost", 7000)
        reader, writer = await asyncio.open_connection("127.0.0.1", 7000)
        start = loop.elapsed
        for number in range(100):
            writer.write(b"%03d\n" % number)
        lines = [await reader.readline() for _ in range(100)]
        assert lines == [b"%03d\n" % number for number in range(100)]
        assert loop.elapsed - start >= 2 * limits.MIN_LINK_DELAY_NS
        writer.close()
        await writer.wait_closed()

    runner.run(loop, main())


def test_closed_port_refuses_connection_after_round_trip(loop):
    async def main():
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection("localhost", 7001)

    runner.run(loop, main())
    assert loop.elapsed >= 2 * limits.MIN_LINK_DELAY_NS


def test_a_port_in_use_is_refused(loop):
    async def main():
        await asyncio.start_server(_echo, "localhost", 7000)
        with pytest.raises(OSError, match="in use"):
            await asyncio.start_server(_echo, "127.0.0.1", 7000)

    runner.run(loop, main())


def test_eof_follows_pending_data(loop):
    async def main():
        async def write_and_close(_reader, writer):
            writer.write(b"last words")
            writer.close()

        await asyncio.start_server(write_and_close, "localhost", 7000)
        reader, writer = await asyncio.open_connection("localhost", 7000)
        assert await reader.read() == b"last words"
        writer.close()

    runner.run(loop, main())


def test_a_reset_fails_reading(loop):
    async def main():
        async def close_at_once(_reader, writer):
            writer.transport.abort()

        await asyncio.start_server(close_at_once, "localhost", 7000)
        reader, _ = await asyncio.open_connection("localhost", 7000)
        with pytest.raises(ConnectionResetError):
            await reader.read()

    runner.run(loop, main())


def test_blocked_writer_is_reset_when_peer_closes(loop):
    async def main():
        async def close(reader, writer):
            reader._transport.pause_reading()
            await asyncio.sleep(10)
            writer.close()

        await asyncio.start_server(close, "localhost", 7000)
        _, writer = await asyncio.open_connection("localhost", 7000)
        await asyncio.sleep(1)
        writer.write(bytes(limits.LINK_WINDOW_BYTES + 1))
        with pytest.raises(ConnectionResetError):
            await writer.drain()
        writer.close()

    runner.run(loop, main())


def test_paused_reader_applies_backpressure(loop):
    async def main():
        async def deaf(reader, writer):
            reader._transport.pause_reading()
            await asyncio.sleep(10)
            reader._transport.resume_reading()
            await asyncio.sleep(1)
            writer.close()

        await asyncio.start_server(deaf, "localhost", 7000)
        _, writer = await asyncio.open_connection("localhost", 7000)
        await asyncio.sleep(1)
        writer.write(bytes(limits.LINK_WINDOW_BYTES + 1))
        await writer.drain()
        assert loop.elapsed >= 10 * limits.SECOND_NS
        writer.close()

    runner.run(loop, main())


def test_seed_determines_delays(loop):
    other = VirtualLoop(seed=2)
    same = VirtualLoop(seed=1)
    delays = [[each.network.delay() for _ in range(5)] for each in (loop, same, other)]
    assert delays[0] == delays[1] != delays[2]
    other.close()
    same.close()
