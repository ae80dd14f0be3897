"""Simulate pools with many seeds.

python3 -m tests.workers.seeded.long_seeds [--seed FIRST] [--seeds COUNT]
"""

import argparse
import random
from collections import Counter

from tests.workers.seeded.world import World


def run(seeds):
    """Return how often each case has occurred. An exception names its seed."""
    seen = Counter()
    for seed in seeds:
        try:
            seen += World(seed).run()
        except Exception as error:
            error.add_note(f"to repeat: python3 -m {__spec__.name} --seed {seed} --seeds 1")
            raise
    return seen


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Simulate pools with many seeds.")
    parser.add_argument("--seed", type=int, default=random.randrange(10**9))
    parser.add_argument("--seeds", type=int, default=10_000)
    options = parser.parse_args()
    for case, count in run(range(options.seed, options.seed + options.seeds)).most_common():
        print(f"{count:9,} {case}")
    print(f"{options.seeds:,} seeds from {options.seed} on are clean")
