"""The checks of the crash test notice each kind of fault."""

import unittest

from tests.cluster.jobs.verdict import group_problems, job_problems, tick_problems

A1, A2, B1 = ("a", 1), ("a", 2), ("b", 1)


class VerdictTest(unittest.TestCase):
    def test_groups(self):
        for results, problems in (
            ([B1, A1, A2], []),
            ([A1, A1, A2, B1], ["q: message ('a', 1) is there 2 times instead of 1"]),
            ([A1, B1], ["q: message ('a', 2) is there 0 times instead of 1"]),
            ([A1, A2, B1, (None, 1)], ["q: message (None, 1) is there 1 times instead of 0"]),
            ([A2, B1, A1], ["q: in group a, 1 came after 2"]),
        ):
            with self.subTest(results):
                self.assertEqual(group_problems("q", [A1, A2, B1], results), problems)

    def test_jobs(self):
        for results, key_writes, problems in (
            ({1: 4, 2: 9}, 4, []),
            ({1: 4, 2: 4}, 4, ["job 2 has the result 4, not 9"]),
            ({1: 4}, 4, ["job 2 has the result None, not 9"]),
            ({1: 4, 2: 9}, 5, ["the keys of 2 jobs were written 5 times"]),
        ):
            with self.subTest(results=results, key_writes=key_writes):
                self.assertEqual(job_problems({1: 4, 2: 9}, results, key_writes), problems)

    def test_ticks(self):
        for ticks, problems in (
            ([4, 5, 6, 7, 8], []),
            ([5, 6, 6, 7], ["tick 6 is there 2 times instead of 1"]),
            ([6, 7], ["tick 5 is there 0 times instead of 1"]),
            ([5, 7], ["tick 6 is there 0 times instead of 1"]),
            ([5, 6], ["tick 7 is there 0 times instead of 1"]),
            ([5, 6, 7, 9], ["tick 8 is there 0 times instead of 1"]),
            ([5, 7, 6], ["tick 6 came after 7"]),
        ):
            with self.subTest(ticks):
                self.assertEqual(tick_problems(ticks, 5, 7), problems)


if __name__ == "__main__":
    unittest.main()
