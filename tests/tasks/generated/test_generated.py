"""Generated workflows with fixed seeds. long_seeds.py repeats a seed, and prints its workflow."""

import unittest
from collections import Counter

from tests.tasks.generated import reference, simulation, virtualloop
from tests.tasks.generated.breaks import BREAKS
from tests.tasks.generated.programs import ALWAYS, Job
from tests.thorough import only_thorough


class GeneratedTest(unittest.TestCase):
    def test_they_have_the_results_and_effects_of_an_ordinary_process(self):
        counts = Counter()
        for seed in range(300):
            self.assertEqual(simulation.problems(seed, counts=counts), [], f"seed {seed}")
        for name in ("crashes", "lost leases", "timeouts", "events", "raise"):
            self.assertGreater(counts[name], 50, name)

    def test_a_failure_is_a_tie_only_if_the_other_branch_starts_at_the_same_time(self):
        for before, is_tie in (([], True), ([("sleep", 100)], False)):
            failing = [*before, ("step", 0, 0, ALWAYS)]
            nested = [("parallel", "gather", [[("step", 0, 0, 0)]])]
            job = Job("async", False, [("parallel", "group", [failing, nested])])
            virtualloop.run((plain := reference.Reference([job], "1")).run())
            self.assertEqual(plain.is_ambiguous(reference.MARGIN_S), is_tie)

    @only_thorough
    def test_they_catch_each_deliberate_break(self):
        for name, (patch, text) in BREAKS.items():
            with self.subTest(name):
                with patch:
                    seed = next(
                        seed for seed in range(1000) if text in str(simulation.problems(seed))
                    )
                self.assertEqual(simulation.problems(seed), [])
