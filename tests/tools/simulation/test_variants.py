"""The prover is proven: each broken variant of the code is caught, by its one recorded seed.

The same seed is clean without the variant, so that it is the break which is noticed. Here for a few
that are noticed soon, some of each part of the code; for all of them in
`python3 -m tests.tools.simulation.variants --replay`. The record comes from a search
(`python3 -m tests.tools.simulation.variants --search`); it must be made anew when the simulator
changes, because a seed means another course then.
"""

import unittest

from tests.tools.simulation.variants import VARIANTS, read_record, replay

VARIANTS_MIN = 24
MEDIAN_MAX = 2_000      # seeds
SAMPLE = ("vote granted before the sync", "duplicate append written again",
          "membership counted at commit", "proposing during a transfer",
          "replies dropped too early", "base above the snapshot", "waiting lease served plainly",
          "cancel is not undone", "page not synced before its snapshot", "page freed too early")


class RecordTest(unittest.TestCase):
    """What the search left."""

    def test_every_variant_has_a_record(self):
        record = read_record()
        self.assertGreaterEqual(len(VARIANTS), VARIANTS_MIN)
        self.assertEqual(list(record), list(VARIANTS))
        for name, found in record.items():
            with self.subTest(variant=name):
                self.assertEqual(found["nodes"], VARIANTS[name].nodes)
                self.assertLessEqual(found["median"], MEDIAN_MAX)


class ReplayTest(unittest.TestCase):
    """The recorded seeds, with and without the variant."""

    def test_every_variant_is_caught_by_its_seed(self):
        record = read_record()
        for name in SAMPLE:
            with self.subTest(variant=name):
                caught = replay(name, broken=True)
                self.assertIsNotNone(caught, "the simulator changed? search anew: python3 -m "
                                     f"tests.tools.simulation.variants --search '{name}'")
                self.assertEqual(caught.by, record[name]["caught_by"])

    def test_the_same_seeds_are_clean_without_the_variant(self):
        for name in SAMPLE:
            with self.subTest(variant=name):
                self.assertIsNone(replay(name, broken=False))


if __name__ == "__main__":
    unittest.main()
