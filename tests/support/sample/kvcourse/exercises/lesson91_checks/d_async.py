"""91d: an async function that reads a bucket, in a cluster of the check's own."""

from kvcore.lab.checks import simulated_check
from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import Rejected, passed, short_repr


@exercise("91d", names=("get_text",), hints=("One.", "Two.", "Three."))
def check(get_text, seeds):
    for seed in seeds:
        simulated_check.in_simulation(_check_greeting, get_text, seed=seed)
    return passed("8 simulations")


async def _check_greeting(cluster, get_text, seed):
    client = await cluster.connect()
    kv = await client.jetstream().create_key_value(bucket="own")
    await kv.put("greeting", f"hello {seed}".encode())
    got = await simulated_check.call_answer(get_text, kv, "greeting")
    if got != f"hello {seed}":
        raise Rejected(short_repr(got), f"'hello {seed}'")
