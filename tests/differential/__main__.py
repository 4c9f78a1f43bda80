"""Run differential tests from the command line: `python -m tests.differential --seed 7`."""

import argparse
import sys
import time
from collections import Counter

import uvloop

from tests.differential.generator import generate
from tests.differential.pair import servers
from tests.differential.permissions import KNOWN
from tests.differential.printer import report
from tests.differential.shrinker import shrink
from tests.support.require import find

ABOUT = """\
Run random nats-py scripts on a new kvcore server and a new nats-server, and compare every
result. The same seed always generates the same script. A script that differs in three
consecutive runs is shrunk and printed as a program; otherwise it is listed as flaky. A
timeout on kvcore counts the first time. Allowed differences are in
tests/differential/permissions.py. Unused entries are reported, which is normal in a short run.
"""
NEEDS = """\
Requires nats-server, which `make tools` builds if Go is installed. The exit code is 1 if anything
differs. `make test-all` runs seeds from 0 on, `make soak` 1000 to 10999.
"""
PROGRESS = 500  # scripts between progress reports


async def run(first: int, count: int, max_reports: int, *, outcomes: bool) -> int:
    start = time.monotonic()
    failed: Counter[str] = Counter()
    known_seeds_seen: list[int] = []
    async with servers() as pair:
        done = 0
        async for ran in pair.all(generate(seed) for seed in range(first, first + count)):
            done += 1
            if done % PROGRESS == 0 and done < count:
                took = time.monotonic() - start
                so_far = f"{done} of {count} scripts, {failed.total()} differ, {took:.0f} s"
                print(so_far, file=sys.stderr, flush=True)
            if not ran.differences:
                continue
            difference = ran.differences[0]
            if is_known(ran.script.seed, difference.kind, difference.path):
                known_seeds_seen.append(ran.script.seed)
                continue
            failed[f"{difference.kind} {difference.path}"] += 1
            if failed.total() <= max_reports:
                print(report(await shrink(pair, ran)), flush=True)
        if outcomes:
            for (kind, outcome), times in sorted(pair.outcomes.items()):
                print(f"{kind:16}{outcome:40}{times:7}")
        for entry in pair.comparer.unused():
            print(f"a permission that nothing needed: {entry}")
    for what, times in failed.most_common():
        print(f"{times:5} x {what}")
    for ran in pair.flaky[:max_reports]:
        print(f"flaky: seed {ran.script.seed}, step {ran.differences[0].at}")
        for each in ran.differences[:6]:
            print(f"  {each.kind} {each}")
    print(
        f"{done} scripts, {failed.total()} differ, {len(pair.flaky)} flaky, "
        f"{time.monotonic() - start:.1f} s"
    )
    stale_seeds = [
        each for each in KNOWN if first <= each < first + count and each not in known_seeds_seen
    ]
    print(
        "".join(f"known: seed {each}: {KNOWN[each].reason}\n" for each in known_seeds_seen), end=""
    )
    print(
        "".join(f"seed {each} differs no more: take it from the list\n" for each in stale_seeds),
        end="",
    )
    return 1 if failed or stale_seeds else 0


def is_known(seed: int, kind: str, path: str) -> bool:
    """Return whether the difference is a known nats-server bug."""
    return seed in KNOWN and KNOWN[seed].covers(kind, path)


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.differential",
        description=ABOUT,
        epilog=NEEDS,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("--seed", type=int, default=0, help="the first script's seed (default: 0)")
    add("--scripts", type=int, default=1, help="how many, from that seed on (default: 1)")
    add("--show", type=int, default=3, help="how many differences to shrink (default: 3)")
    add("--outcomes", action="store_true", help="print each operation's endings, counted")
    args = parser.parse_args()
    if find("nats-server") is None:
        parser.exit(2, "nats-server was not found: `make tools` builds it where Go is\n")
    return uvloop.run(run(args.seed, args.scripts, args.show, outcomes=args.outcomes))


if __name__ == "__main__":
    sys.exit(main())
