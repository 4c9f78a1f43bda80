from random import Random

from kvcore.viz.intervals import IntervalSet


def test_agrees_with_a_list_of_intervals():
    for seed in range(30):
        random, merged, added = Random(seed), IntervalSet(), []
        for _ in range(12):
            start = random.randrange(30)
            added.append((start, start + random.randrange(6)))
            merged.add(*added[-1])
            for x in (half / 2 for half in range(72)):
                assert (x in merged) == any(a <= x <= b for a, b in added)
                assert merged.overlaps(x, x + 1) == any(a < x + 1 and x < b for a, b in added)
