"""Overlapping network partitions. Traffic is blocked if any of them blocks it."""

import shlex
from itertools import chain, count, permutations, product

from kvcore.sim.network.peer_links import Pair

MANUAL = 0  # the layer of `Simulation.partition` and `Simulation.cut`


class PartitionLayers:
    """The partitions in force, in numbered layers that can be removed separately."""

    def __init__(self) -> None:
        self.sides: dict[int, list[list[str]]] = {}  # names of servers and clients
        self.cuts: dict[int, list[Pair]] = {}  # one-way partitions
        self.numbers = count(MANUAL + 1)

    def collect_separated(self) -> dict[Pair, None]:
        """Return the pairs that are on different sides in any layer."""
        return {
            pair: None
            for sides in self.sides.values()
            for side, other_side in permutations(sides, 2)
            for pair in product(side, other_side)
        }

    def collect_cuts(self) -> dict[Pair, None]:
        """Return the one-way partitions of all layers."""
        return dict.fromkeys(chain(*self.cuts.values()))

    def describe_sides(self) -> str:
        """Return the groups that no layer splits, as in "n1 'web app' | n2 n3"."""
        sides = list(chain(*self.sides.values()))
        separated = self.collect_separated()
        groups: list[list[str]] = []
        for name in dict.fromkeys(chain(*sides)):
            for group in groups:
                if not any((name, member) in separated for member in group):
                    group.append(name)
                    break
            else:
                groups.append([name])
        return " | ".join(map(shlex.join, groups))
