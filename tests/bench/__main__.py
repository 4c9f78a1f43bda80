"""Benchmark kvcore: print one table and save one figure. See docs/benchmarks.md."""

import argparse
import asyncio
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from tests.bench import lessons, pauses, report, simulator, workloads
from tests.support.require import find

ROOT = Path(__file__).parents[2]


def parse_count(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"expected a positive integer, got {text!r}")
    return int(text)


def parse_options(argv: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "python -m tests.bench",
        description=__doc__,
        formatter_class=argparse.ArgumentDefaultsHelpFormatter,
    )
    for flag, names in (("--sections", [*report.TITLES]), ("--lessons", [*lessons.NOTEBOOKS])):
        parser.add_argument(
            flag, nargs="+", choices=names, default=names, metavar="NAME", help="what to run"
        )
    add_count = partial(parser.add_argument, type=parse_count, metavar="N")
    add_count("--keys", nargs="+", default=[1000, 10_000, 100_000], help="key counts")
    add_count("--buckets", nargs="+", default=[1, 20, 100, 200], help="bucket counts")
    add_count(
        "--samples", default=500, help="requests per round (ten times as many for throughput)"
    )
    add_count("--rounds", default=3, help="repetitions of each server or simulator measurement")
    parser.add_argument("--update-page", action="store_true", help="rewrite docs/benchmarks.md")
    options = parser.parse_args(argv)
    if {"operations", "watchers"} & set(options.sections) and not find("nats-server"):
        parser.error("the operations and watchers sections need nats-server; run `make tools`")
    return options


async def measure_servers(section: str, options: argparse.Namespace) -> report.Columns:
    if section == "operations":
        compare = partial(workloads.compare_servers, samples=options.samples, rounds=options.rounds)
        return await compare(replicas=1) | await compare(replicas=3)
    if section == "watchers":
        return await workloads.compare_watcher_counts(options.samples, options.rounds)
    if section == "pauses":
        keys = max(options.keys)
        return {f"{keys:,} keys": pauses.measure_load(keys) | pauses.measure_churn(keys)}
    measure = partial(workloads.measure_size, options.samples, options.rounds)
    if section == "keys":
        return {f"{count:,}": await measure(keys=count) for count in sorted(options.keys)}
    return {
        f"{count:,}": await measure(replicas=3, buckets=count) for count in sorted(options.buckets)
    }


def main(argv: Sequence[str], root: Path = ROOT) -> None:
    options = parse_options(argv)
    results = {}
    for section in options.sections:
        print(f"Measuring {section}", file=sys.stderr)
        if section == "lessons":
            results[section] = lessons.find_slowest(options.lessons)
        elif section == "simulator":
            results[section] = simulator.measure_loads(seeds=options.rounds)
        else:
            results[section] = asyncio.run(measure_servers(section, options))
        if options.update_page:  # after each section, so that an interrupted run keeps its results
            report.update_page(results, root / "docs")
    print(report.format_table(results))
    if not options.update_page:
        report.save_figure(results, root / "build" / "benchmarks.png")


if __name__ == "__main__":
    main(sys.argv[1:])
