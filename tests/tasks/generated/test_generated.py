"""Generated workflows with fixed seeds. long_seeds.py repeats a seed, and prints its workflow."""

import unittest
from collections import Counter

from tests.tasks.generated import simulation
from tests.tasks.generated.breaks import BREAKS
from tests.thorough import only_thorough


class GeneratedTest(unittest.TestCase):
    def test_they_have_the_results_and_effects_of_an_ordinary_process(self):
        counts = Counter()
        for seed in range(300):
            self.assertEqual(simulation.problems(seed, counts=counts), [], f"seed {seed}")
        for name in ("crashes", "lost leases", "timeouts", "events", "raise"):
            self.assertGreater(counts[name], 50, name)

    @only_thorough
    def test_they_catch_each_deliberate_break(self):
        for name, (patch, text) in BREAKS.items():
            with self.subTest(name):
                with patch:
                    seed = next(seed for seed in range(1000)
                                if text in str(simulation.problems(seed)))
                self.assertEqual(simulation.problems(seed), [])
