"""The finding about slow disk syncs, and the span of time that it covers."""

import unittest

from raftnet.report import why
from raftnet.web.observer.baselines import Baselines
from raftnet.wire.statistics import DURATIONS, NUMBERS, Statistics, Table
from tests.report.test_why import Play


def look_at(uptime_s, quick, slow, starts=1):
    """Return a look at a cluster whose node h:2 has counted these syncs since its start."""
    numbers = Table(
        NUMBERS, ("value",), [(b"uptime_ms", (1000 * uptime_s,)), (b"starts", (starts,))]
    )
    syncs = Table(DURATIONS, ("count", "up_to_500_ms"), [(b"disk_sync", (quick + slow, quick))])
    return Play().look()._replace(statistics={"h:2": Statistics("h:2", "1", [numbers, syncs])})


def is_reported(look, earlier=None):
    return why.explain(look, earlier)[0].kind == "slow_syncs"


class WhyTest(unittest.TestCase):
    def test_it_comes_first_and_is_a_note(self):
        note, well = why.explain(look_at(60, quick=5, slow=20))
        self.assertEqual(
            note.text,
            "the disk of h:2 is slow: 20 of 25 syncs in the last 1 min took longer than 0.5 s",
        )
        self.assertFalse(note.wrong)
        self.assertRegex(well.text, "^the cluster is still serving")

    def test_rare_slow_syncs_are_no_finding(self):
        self.assertFalse(is_reported(look_at(60, quick=5, slow=2)))
        self.assertFalse(is_reported(look_at(60, quick=990, slow=10)))
        self.assertTrue(is_reported(look_at(60, quick=989, slow=11)))

    def test_a_second_look_finds_a_disk_that_has_become_slow(self):
        earlier = look_at(9_000, quick=10**6, slow=5)
        self.assertTrue(is_reported(look_at(9_001, quick=10**6, slow=6), earlier))
        self.assertFalse(is_reported(look_at(9_001, quick=10**6 + 9, slow=6), earlier))


class WebTest(unittest.TestCase):
    def setUp(self):
        self.baselines = Baselines()

    def poll(self, at, look):
        return is_reported(look._replace(baselines=self.baselines.advance(at, look.statistics)))

    def test_it_covers_the_last_five_minutes(self):
        self.assertFalse(self.poll(0, look_at(9_000, quick=10**6, slow=0)))
        reported = [
            at
            for at in range(10, 600, 10)
            if self.poll(at, look_at(9_000 + at, quick=10**6 + at // 10, slow=5))
        ]
        self.assertEqual(reported, list(range(10, 330, 10)))

    def test_a_restart_resets_the_counts(self):
        self.poll(0, look_at(9_000, quick=10**6, slow=50))
        self.assertTrue(self.poll(20, look_at(10, quick=0, slow=5, starts=2)))
        self.assertTrue(self.poll(400, look_at(390, quick=0, slow=5, starts=2)))


if __name__ == "__main__":
    unittest.main()
