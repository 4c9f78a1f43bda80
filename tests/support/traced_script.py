"""A script that simulates clients and faults for the seed in `sys.argv[1]`, to compare runs."""

import os
import subprocess
import sys

SCRIPT = """
import asyncio
import sys
from kvcore.sim.simulation import Simulation, disconnect

simulation = Simulation(seed=int(sys.argv[1]))

async def main():
    client = await simulation.connect()
    kv = await client.jetstream().create_key_value(bucket="b", history=3, ttl=300.0)
    others = [await simulation.connect() for _ in range(3)]
    buckets = [await other.jetstream().key_value("b") for other in others]
    watcher = await kv.watchall()

    async def write(number, bucket):
        for index in range(15):
            await bucket.put(f"key.{index % 4}", f"{number}.{index}".encode())
            if index % 5 == 4:
                await bucket.delete(f"key.{index % 4}")

    await asyncio.gather(*[write(*each) for each in enumerate(buckets)])
    disconnect(others[0])
    await asyncio.sleep(1)
    simulation.crash()
    await asyncio.sleep(3)
    simulation.restart()
    await asyncio.sleep(5)
    await asyncio.gather(*[write(*each) for each in enumerate(buckets)])
    simulation.power_cut()
    await asyncio.sleep(1)
    simulation.restart()
    await asyncio.sleep(400)
    print(await kv.keys() if (await kv.status()).values else "nothing")
    print(await (await client.jetstream().key_value("b")).put("last", b"x"))
    for seen in range(200):
        try:
            print(await watcher.updates(timeout=1))
        except TimeoutError:
            break

simulation.run(main())
simulation.close()
print(simulation.trace_text())
"""


def run_script(script: str, seed: int, hash_seed: str) -> str:
    done = subprocess.run(
        [sys.executable, "-c", script, str(seed)],
        env={**os.environ, "PYTHONHASHSEED": hash_seed},
        capture_output=True,
        text=True,
        timeout=600,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert done.stderr == ""
    return done.stdout
