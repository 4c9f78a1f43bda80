"""Exercise 02b: predict the revision for each line of a script."""

from collections.abc import Iterable, Mapping

from kvcore.cluster import BaseCluster
from kvcore.lab.authoring import Question, Verdict, exercise, grade_quiz, in_simulation, solution

_LINES = (
    "2 put size=10",
    "3 get size",
    "4 put color=blue",
    "5 delete size",
    "6 put size=12",
    "7 get color",
    "8 put color=gray in stock",
)

_LIKELY_MISTAKES: tuple[Mapping[object, str], ...] = (
    {1: "revision_per_key"},
    {1: "revision_per_key", 3: "counts_reads"},
    {2: "revision_per_key", 4: "counts_reads"},
    {2: "skips_delete_revision", 3: "skips_delete_revision"},
    {
        1: "delete_resets_revision",
        2: "revision_per_key",
        3: "revision_per_key",
        4: "skips_delete_revision",
    },
    {2: "revision_per_key", 5: "uses_bucket_revision"},
    {6: "revision_per_server", 7: "revision_per_server", 4: "revision_per_server"},
)


async def _run_script(cluster: BaseCluster, _seed: int) -> list[int]:
    js = (await cluster.connect()).jetstream()
    shop = await js.create_key_value(bucket="shop", history=5)
    stock = await js.create_key_value(bucket="stock", history=5)
    await shop.put("color", b"red")
    revisions = [await shop.put("size", b"10"), (await shop.get("size")).revision or 0]
    revisions.append(await shop.put("color", b"blue"))
    await shop.delete("size")
    revisions.append((await js.get_last_msg("KV_shop", "$KV.shop.size")).seq or 0)
    revisions += [await shop.put("size", b"12"), (await shop.get("color")).revision or 0]
    return [*revisions, await stock.put("color", b"gray")]


@exercise(
    "02b",
    kind="prediction",
    names=("revisions",),
    seeds=1,
    hints=(
        "Write the stream of `shop` as a numbered list, one line for each message it stores.",
        "Each bucket has one sequence counter. Writes advance it, and reads don't.",
        "The stream of shop is: red, size 10, blue, tombstone, size 12. A put returns its position. A get returns the position of the key's newest message. stock has its own stream.",
    ),
    wrong={
        "revision_per_key": "You counted the messages of one key. In experiment 1, what did the second put to `a` return, and why?",
        "counts_reads": "Does a get store anything? Read the stream's last sequence before and after one.",
        "skips_delete_revision": "In experiment 3, what did the delete add to the stream?",
        "delete_resets_revision": "You restarted the count after the delete. Does the stream keep a counter per key?",
        "uses_bucket_revision": "That is the bucket's newest message. Which key does it belong to?",
        "revision_per_server": "Two buckets are two streams. Which of the two does this put go to?",
    },
    compare="Once you write out the stream as a numbered list, you can read every answer from it.",
)
def check(learner: object, _seeds: Iterable[int]) -> Verdict:
    """Run the script on kvcore and compare its revisions with the predictions."""
    actual = in_simulation(_run_script, seed=1)
    required = "the revision that the script produces on a new server"
    questions = {
        line: Question(expected, wrong=wrong, required=required)
        for line, expected, wrong in zip(_LINES, actual, _LIKELY_MISTAKES, strict=True)
    }
    return grade_quiz(learner, questions, "revisions", "kvcore ran the script and agrees.")


# Solutions, which `reveal` prints.

revisions_as_a_list = solution(
    {
        "2 put size=10": 2,
        "3 get size": 2,
        "4 put color=blue": 3,
        "5 delete size": 4,
        "6 put size=12": 5,
        "7 get color": 3,
        "8 put color=gray in stock": 1,
    }
)
