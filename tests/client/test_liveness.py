"""The rule for when a node is silent. The tests step its clock, and use no socket."""

import unittest

from raftnet.client.core import liveness, timeouts
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.liveness import Liveness
from raftnet.client.core.nodes import Nodes
from raftnet.wire import requests
from raftnet.wire.frames import Kind

NODE = "h:1"
QUIET, ANSWER = timeouts.QUIET_S_MIN, timeouts.ANSWER_S_MIN
STATUS = requests.encode_status(
    requests.NodeStatus(
        bytes(16),
        1,
        1,
        "leader",
        1,
        0,
        0,
        0,
        0,
        0,
        0,
        True,
        0,
        NODE,
        NODE,
        "test",
        [requests.MemberStatus(number, f"h:{number}", True, True, 0, 0) for number in (1, 2)],
    )
)


class LivenessTest(unittest.TestCase):
    """A connection that was made at the time 0."""

    def setUp(self):
        self.connect(Endpoint((NODE,)))

    def connect(self, endpoint, **options):
        self.nodes, self.now, self.probes = Nodes(endpoint), 0.0, []
        self.liveness = Liveness(self.nodes, self.now, **options)
        self.liveness.connected(NODE, self.now)

    def step(self):
        """Do as a link does, and move the clock to the next check."""
        if self.liveness.needs_probe(self.now):
            self.probes.append(self.now)
            self.liveness.probed(self.now, self.now)
        self.now = self.liveness.check(self.now)

    def answer_next_probe(self, after_s=0.0):
        while not self.liveness.is_probing:
            self.step()
        self.now = self.probes[-1] + after_s
        self.liveness.heard(self.now)
        self.liveness.replied(Kind.STATUS_REPLY, STATUS, self.now)

    def assert_silent_at(self, expected):
        with self.assertRaises(TimeoutError):
            for _ in range(10):
                self.step()
        self.assertAlmostEqual(self.now, expected)

    def gaps(self):
        return [round(b - a, 6) for a, b in zip([0.0, *self.probes], self.probes, strict=False)]

    def test_a_silent_node_is_probed_once_and_then_given_up(self):
        self.assert_silent_at(QUIET + ANSWER)
        self.assertEqual(self.probes, [QUIET])

    def test_it_is_not_given_up_a_moment_earlier(self):
        self.step()
        self.step()
        self.assertEqual(self.liveness.check(QUIET + ANSWER - 0.001), QUIET + ANSWER)

    def test_it_is_never_given_up_without_a_probe(self):
        for now in (100.0, 200.0):
            self.assertEqual(self.liveness.check(now), QUIET)

    def test_bytes_that_keep_coming_need_no_probe(self):
        for tenths in range(1, 100):
            self.liveness.heard(tenths / 10)
            self.assertFalse(self.liveness.needs_probe(tenths / 10 + QUIET - 0.001))

    def test_bytes_ahead_of_the_reply_extend_the_wait(self):
        self.step()
        self.step()
        self.now = 0.9
        self.liveness.heard(self.now)
        self.assert_silent_at(0.9 + QUIET + ANSWER)
        self.assertEqual(self.probes, [QUIET])

    def test_hearing_of_the_same_bytes_again_extends_nothing(self):
        self.step()
        self.step()
        self.liveness.heard(0.0)
        self.assertRaises(TimeoutError, self.liveness.check, QUIET + ANSWER)

    def test_a_pause_of_this_process_does_not_count_against_the_node(self):
        for is_probing in (False, True):
            self.setUp()
            if is_probing:
                self.liveness.probed(0.0, 0.0)
            self.now = 60.0
            self.assert_silent_at(60.0 + ANSWER)

    def test_a_live_node_is_probed_ever_more_rarely(self):
        for _ in range(6):
            self.answer_next_probe()
        self.assertEqual(self.gaps(), [0.4, 0.8, 1.6, 3.0, 3.0, 3.0])
        self.assert_silent_at(self.now + timeouts.QUIET_S_MAX + ANSWER)

    def test_a_request_or_a_new_connection_ends_the_back_off(self):
        for end in (self.liveness.hurry, lambda: self.liveness.connected(NODE, self.now)):
            self.probes.clear()
            self.answer_next_probe()
            self.answer_next_probe()
            end()
            self.assertAlmostEqual(self.liveness.check(self.now), self.now + QUIET)

    def test_a_new_connection_forgets_the_probe_in_flight(self):
        self.assert_silent_at(QUIET + ANSWER)
        self.liveness.connected(NODE, self.now)
        self.assert_silent_at(2 * (QUIET + ANSWER))
        self.assertEqual(len(self.probes), 2)

    def test_a_distant_node_gets_more_time(self):
        self.nodes.timeouts.measured(NODE, 1.0)
        self.assert_silent_at(2 * timeouts.ROUND_TRIPS)

    def test_a_reply_shows_the_round_trip_the_members_and_what_was_received(self):
        self.answer_next_probe(0.05)
        self.assertAlmostEqual(self.nodes.timeouts.round_trip_s(NODE), 0.05)
        self.assertEqual(self.nodes.learned, ["h:2"])
        self.assertEqual(self.liveness.received_until, QUIET)

    def test_a_reply_that_lay_unread_shows_no_round_trip(self):
        self.liveness.probed(0.0, 0.0)
        self.liveness.drop_sample()
        self.liveness.replied(Kind.STATUS_REPLY, STATUS, 5.0)
        self.assertEqual(self.nodes.timeouts.round_trip_s(NODE), 0.0)
        self.assertFalse(self.liveness.is_probing)

    def test_without_redirects_no_members_are_learned(self):
        self.connect(Endpoint((NODE,), redirect=False))
        self.answer_next_probe()
        self.assertEqual(self.nodes.learned, [])

    def test_an_error_is_no_reply_to_the_probe(self):
        self.liveness.probed(0.0, 7.0)
        self.liveness.replied(Kind.ERROR, b"", 0.1)
        self.assertTrue(self.liveness.is_probing)
        self.assertEqual(self.liveness.received_until, 0.0)

    def test_a_node_in_use_is_probed_regularly(self):
        for second in range(25):
            if self.liveness.needs_refresh(second):
                self.probes.append(second)
                self.liveness.probed(second, second)
                self.liveness.replied(Kind.STATUS_REPLY, STATUS, second)
        self.assertEqual(self.probes, [1, 11, 21])

    def test_after_a_half_close_nothing_is_sent(self):
        self.connect(Endpoint((NODE,)), half_closes=True)
        self.assertFalse(self.liveness.needs_refresh(5.0))
        self.assertFalse(self.liveness.needs_probe(5.0))
        self.assert_silent_at(liveness.HALF_CLOSED_S)


if __name__ == "__main__":
    unittest.main()
