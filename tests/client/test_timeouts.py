"""Waits follow what was measured, and back off where nothing was."""

import unittest

from raftnet.client import Client
from raftnet.client.core.timeouts import (
    ANSWER_S_MIN, CALL_S, DIAL_S_MIN, EXTRA_S_MAX, QUIET_S_MIN, ROUND_TRIPS, SAMPLES_TRUSTED,
    TIMEOUT_S_MAX, Timeouts)


class TestPatience(unittest.TestCase):
    """Nodes a and b."""

    def setUp(self):
        self.timeouts = Timeouts()

    def test_a_short_path_has_the_least_waits(self):
        self.timeouts.measured("a", 0.001)
        waits = [wait("a") for wait in (self.timeouts.dial_s, self.timeouts.quiet_s,
                                        self.timeouts.answer_s)]
        self.assertEqual(waits, [DIAL_S_MIN, QUIET_S_MIN, ANSWER_S_MIN])

    def test_a_long_path_is_waited_for(self):
        self.timeouts.measured("a", 2.0)
        for _ in range(SAMPLES_TRUSTED):
            self.timeouts.measured("b", 0.1)
        self.assertEqual(self.timeouts.quiet_s("a"), ROUND_TRIPS * 2.0)
        self.assertEqual(self.timeouts.quiet_s("b"), QUIET_S_MIN)
        self.assertEqual(self.timeouts.dial_s("never reached"), ROUND_TRIPS * 2.0)

    def test_one_lucky_greeting_is_not_trusted(self):
        """Packets that overtook the others: the next dial there would never be long enough."""
        self.timeouts.measured("b", 2.0)
        self.timeouts.measured("a", 0.05)
        self.assertEqual(self.timeouts.dial_s("a"), ROUND_TRIPS * 2.0)
        for _ in range(SAMPLES_TRUSTED):
            self.timeouts.measured("a", 0.05)
        self.assertEqual(self.timeouts.dial_s("a"), DIAL_S_MIN)
        self.timeouts.too_late("a")
        self.assertGreaterEqual(self.timeouts.dial_s("a"), ROUND_TRIPS * 2.0)

    def test_each_failure_doubles_up_to_a_bound(self):
        waits = []
        for _ in range(10):
            waits.append(self.timeouts.dial_s("a"))
            self.timeouts.too_late("a")
        self.assertEqual(waits[:4], [1.0, 2.0, 4.0, 8.0])
        self.assertEqual(waits[-1], TIMEOUT_S_MAX)

    def test_success_brings_it_back_by_and_by(self):
        for _ in range(3):
            self.timeouts.too_late("a")
        waits = []
        for _ in range(5):
            waits.append(self.timeouts.dial_s("a"))
            self.timeouts.measured("b", 0.001)
        self.assertEqual(waits, [8.0, 4.0, 2.0, 1.0, 1.0])

    def test_one_dead_node_beside_a_living_one_stays_cheap(self):
        for _ in range(20):
            self.timeouts.too_late("a")
            self.timeouts.measured("b", 0.001)
        self.assertEqual(self.timeouts.dial_s("a"), DIAL_S_MIN)

    def test_round_trips_rise_at_once_and_fall_slowly(self):
        self.timeouts.measured("a", 0.1)
        self.timeouts.measured("a", 0.5)
        self.assertEqual(self.timeouts.round_trip_s("a"), 0.5)
        self.timeouts.measured("a", 0.1)
        self.assertAlmostEqual(self.timeouts.round_trip_s("a"), 0.4)

    def test_one_pause_is_not_taken_for_a_long_path(self):
        for samples, round_trip_s in (((3.0, 0.01), 0.01), ((0.01, 60.0, 0.01), 0.01),
                                      ((2.0, 2.0, 0.0), 1.5)):
            with self.subTest(samples):
                timeouts = Timeouts()
                for seconds in samples:
                    timeouts.measured("a", seconds)
                self.assertAlmostEqual(timeouts.round_trip_s("a"), round_trip_s)

    def test_a_node_that_thaws_does_not_lengthen_the_waits(self):
        """One pause delays the probes of all connections, also the first to another node."""
        self.timeouts.sampled("a", 0.001, now=1.0)
        for address, seconds, now in (("a", 0.9, 10.0), ("a", 0.6, 10.01), ("b", 0.9, 20.0)):
            self.timeouts.sampled(address, seconds, now)
            self.assertEqual(self.timeouts.quiet_s(address), QUIET_S_MIN)

    def test_a_path_that_stays_slow_lengthens_the_waits(self):
        for seconds, now in ((0.001, 1.0), (0.9, 10.0), (0.001, 11.0), (0.9, 20.0)):
            self.timeouts.sampled("a", seconds, now)
        self.assertEqual(self.timeouts.quiet_s("a"), QUIET_S_MIN)
        self.timeouts.sampled("a", 0.9, now=21.0)
        self.assertEqual(self.timeouts.quiet_s("a"), ROUND_TRIPS * 0.9)

    def test_a_call_has_longer_where_greetings_take_long(self):
        timeouts = self.timeouts
        timeouts.greeted(0.5)
        self.assertEqual(timeouts.extra_s, 0.0)
        timeouts.greeted(1.0)
        self.assertEqual(timeouts.extra_s, 30.0)
        timeouts.greeted(9.0)
        self.assertEqual(timeouts.extra_s, EXTRA_S_MAX)
        timeouts.greeted(0.001)         # luck, perhaps
        self.assertEqual(timeouts.extra_s, EXTRA_S_MAX * 3 / 4)

    def test_a_limit_that_was_given_is_kept(self):
        for client, limit_s, longest_s in ((Client(["h:1"]), CALL_S, CALL_S + EXTRA_S_MAX),
                                           (Client(["h:1"], 30.0), 30.0, 30.0),
                                           (Client(["h:1"], timeout_s=5), 5, 5)):
            timeouts = client._nodes.timeouts
            timeouts.greeted(9.0)
            self.assertEqual((client.timeout_s, client.longest_s), (limit_s, longest_s))
            self.assertEqual(timeouts.extra_s, longest_s - limit_s)
            client.timeout_s = 7
            timeouts.greeted(9.0)
            self.assertEqual((client.timeout_s, timeouts.extra_s), (7, 0.0))

    def test_bounded(self):
        for number in range(1_000):
            self.timeouts.measured(str(number), 0.0)
        self.assertLessEqual(len(self.timeouts._round_trips), 64)


if __name__ == "__main__":
    unittest.main()
