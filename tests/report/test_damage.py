"""What `why` says about damaged pages and files."""

import unittest

from raftnet.report.why import explain
from raftnet.wire.statistics import NUMBERS, Statistics, Table
from tests.report import test_why

FOUND = {"damaged_pages_found": 2}
REPAIRING = FOUND | {"damaged_pages": 2}
STUCK = REPAIRING | {"repair_stuck": 1}


def findings_of(play, *numbers):
    told = {
        f"h:{n}": Statistics(
            f"h:{n}",
            "0.2.0",
            [
                Table(
                    NUMBERS, ("value",), [(name.encode(), (value,)) for name, value in each.items()]
                )
            ],
        )
        for n, each in enumerate(numbers, 1)
    }
    return explain(play.look()._replace(statistics=told))


class TestDamage(unittest.TestCase):
    def test_a_repair_is_a_problem_until_it_has_finished(self):
        play = test_why.Play()
        self.assertEqual(
            [each.kind for each in findings_of(play, {}, FOUND)], ["all_well", "repaired"]
        )
        play.node(2).applied_index -= 1
        self.assertEqual(
            [(each.kind, each.address) for each in findings_of(play, {}, REPAIRING)],
            [("repairing", "h:2")],
        )

    def test_a_damaged_file_is_a_problem_until_it_is_replaced(self):
        found = {"damaged_files_found": 1}
        for numbers, kinds in (
            (found | {"damaged_files": 1}, ["rewriting"]),
            (found, ["all_well", "rewritten"]),
        ):
            self.assertEqual([each.kind for each in findings_of(test_why.Play(), numbers)], kinds)

    def test_a_loss_is_advised_only_as_the_last_step(self):
        play = test_why.Play()
        play.node(1).applied_index -= 1
        self.assertEqual(
            findings_of(play, STUCK)[0].advice,
            "Check the network between this node and h:2, which has the data",
        )
        play.kill(3)
        self.assertRegex(
            findings_of(play, STUCK, STUCK)[0].advice,
            "^Start h:3 .* If that data is gone, .* of h:2 .* --accept-loss",
        )


if __name__ == "__main__":
    unittest.main()
