"""The rules of staggered dials, with times that the tests pass in."""

import math
import socket
import unittest
from unittest import mock

from raftnet.client.core import race as races
from raftnet.client.core import silences
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.leadersearch import LeaderSearch
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.race import LeaderRace, Race
from raftnet.client.core.session import Refusal
from raftnet.errors import ErrorCode

REFUSED = ConnectionRefusedError("refused")


def info(ip):
    return socket.AF_INET, socket.SOCK_STREAM, 0, "", (ip, 1)


def dial(race, now, ips=1):
    """Begin the dial that is due, after a look-up that takes no time. Returns None if none is."""
    attempt = race.take_due(now)
    if attempt is not None and attempt.info is None:
        race.found(attempt, [info(f"10.0.0.{number}") for number in range(ips)])
        attempt = race.take_due(now)
    if attempt is not None:
        race.began(attempt, now)
    return attempt


def schedule(race, ips=1):
    """Return the time in ms and the address of each dial, if no node answers before a time-out."""
    found, now = [], 100.0
    while not race.overdue(now):
        if attempt := dial(race, now, ips):
            found.append((round(1000 * (now - 100)), attempt.address))
        now = race.wake_at()
    return found


class RaceTest(unittest.TestCase):
    def setUp(self):
        self.race = Race("a:1", 1.0, ["b:1", "c:1"])
        self.enterContext(mock.patch.dict(silences.overtaken_at, clear=True))

    def test_each_dial_has_a_head_start(self):
        self.assertEqual(schedule(self.race), [(0, "a:1"), (50, "b:1"), (100, "c:1")])

    def test_each_ip_address_of_a_name_is_a_candidate(self):
        self.assertEqual(
            schedule(Race("a:1", 1.0, ["b:1"]), ips=2),
            [(0, "a:1"), (50, "a:1"), (100, "b:1"), (150, "b:1")],
        )

    def test_an_ip_address_that_was_too_slow_goes_last_in_later_races(self):
        slow, winner = dial(self.race, 0.0, ips=3), dial(self.race, 0.1)
        self.race.won(winner)
        later = Race("another:1", 1.0)
        infos = [dial(later, now, ips=3).info for now in (1.0, 1.1, 1.2)]
        self.assertEqual((infos[0], infos[2]), (winner.info, slow.info))

    def test_few_silences_are_remembered(self):
        for port in range(1000):
            silences.note(silences.overtaken_at, ("10.0.0.1", port), 1.0)
        self.assertEqual(len(silences.overtaken_at), 256)
        self.assertIn(("10.0.0.1", 999), silences.overtaken_at)

    def test_few_dials_run_at_once(self):
        self.assertEqual(len(schedule(Race("a:1", 1.0), ips=100)), races.RUNNING_MAX)

    def test_the_head_start_begins_when_this_process_is_ready(self):
        self.race.found(self.race.take_due(0.0), [info("10.0.0.1")])
        first = self.race.take_due(0.0)
        self.assertIsNone(self.race.take_due(5.0))
        self.race.began(first, 5.0)
        self.assertEqual(self.race.wake_at(), 5.05)

    def test_a_node_that_accepts_has_not_answered(self):
        self.race.connected(dial(self.race, 0.0), 0.001)
        self.assertEqual(dial(self.race, 0.05).address, "b:1")

    def test_a_far_node_gets_time_for_its_answer(self):
        self.race.connected(dial(self.race, 0.0), 0.04)
        self.assertIsNone(dial(self.race, 0.11))
        self.assertEqual(dial(self.race, 0.13).address, "b:1")

    def test_a_slow_look_up_has_rivals_but_no_time_limit(self):
        race = Race("a:1", 1.0, ["b:1"])
        look_up = race.take_due(0.0)
        race.began(look_up, 0.0)
        rival = dial(race, 0.05)
        self.assertEqual(race.overdue(60.0), [rival])

    def test_the_error_of_the_first_address_ends_the_race(self):
        first = dial(self.race, 0.0, ips=2)
        self.race.failed(first, TimeoutError(), 0.01)
        second = dial(self.race, 0.01)
        self.assertEqual(second.address, "a:1")
        with self.assertRaises(ConnectionRefusedError):
            self.race.failed(second, REFUSED, 0.02)

    def test_a_rival_that_refuses_is_dialled_again_later(self):
        race = Race("a:1", 15.0, ["b:1", "c:1"])
        dial(race, 0.0)
        race.failed(dial(race, 0.5), REFUSED, 0.5)
        self.assertEqual(dial(race, 0.5).address, "c:1")
        self.assertEqual(race.wake_at(), 0.5 + races.REDIAL_S)
        self.assertEqual(dial(race, race.wake_at()).address, "b:1")

    def test_without_a_limit_a_lone_dial_never_wakes(self):
        race = Race("a:1", math.inf)
        dial(race, 0.0)
        self.assertEqual(race.wake_at(), math.inf)


class LeaderRaceTest(unittest.TestCase):
    def setUp(self):
        self.nodes = Nodes(Endpoint(("a:1", "b:1", "c:1")))
        self.search = LeaderSearch(self.nodes)

    def race(self, now=100.0):
        return LeaderRace(self.search, now)

    def won_by(self, place):
        race = self.race()
        race.won([dial(race, now) for now in (100.0, 100.1, 100.2)][place])
        race.end(100.3)
        return race

    def test_members_that_were_learned_are_rivals_too(self):
        self.nodes.learn(["c:1", "d:1"])
        self.assertEqual(
            [address for _, address in schedule(self.race())], ["a:1", "b:1", "c:1", "d:1"]
        )

    def test_a_long_list_gives_few_rivals(self):
        self.nodes.learn([f"d:{port}" for port in range(1, 60)])
        self.assertEqual(len(schedule(self.race())), 1 + races.RIVALS_MAX)

    def test_a_redirect_has_no_rivals(self):
        self.search.not_leader("a:1", "c:1", 99.0)
        self.assertEqual(schedule(self.race()), [(0, "c:1")])

    def test_a_server_that_may_be_the_leader_has_rivals(self):
        self.nodes.reached("a:1", "inside:1")
        self.nodes.avoid("inside:3", 200.0)
        self.assertTrue(self.search.not_leader("a:1", "inside:3", 100.0).leaves)
        self.assertEqual(schedule(self.race()), [(0, "b:1"), (50, "a:1"), (100, "c:1")])

    def test_a_node_without_a_leader_is_no_rival(self):
        self.search.refused("b:1", Refusal(ErrorCode.NOT_LEADER, "", ""))
        self.assertEqual(schedule(self.race()), [(0, "a:1"), (50, "c:1")])

    def test_a_race_of_all_nodes_waits_for_a_slow_network(self):
        self.assertEqual(self.race().dial_s, 4.0)
        self.search.target = "b:1"
        self.assertEqual(self.race().dial_s, 1.0)
        self.nodes.shard = 2
        self.assertEqual(self.race().dial_s, 1.0)

    def test_one_race_can_show_that_no_node_is_reachable(self):
        race = self.race()
        first = dial(race, 100.0)
        race.failed(dial(race, 100.1), REFUSED, 100.1)
        dial(race, 100.1)
        with self.assertRaises(TimeoutError):
            race.failed(first, TimeoutError(), 104.0)
        self.assertEqual(self.nodes.why_unreached(), "a:1, c:1: timed out; b:1: refused")

    def test_the_head_start_follows_the_round_trip(self):
        self.nodes.timeouts.measured("c:1", 0.1)
        self.assertEqual(schedule(self.race())[1], (400, "b:1"))

    def test_the_head_start_grows_during_an_outage(self):
        self.search.pause_s(0.0)
        self.assertEqual(
            [schedule(self.race(now))[1][0] for now in (0.1, 1.0, 600.0)], [50, 250, 500]
        )

    def test_the_next_race_begins_with_the_winner(self):
        for place, winner in enumerate(("a:1", "b:1", "c:1")):
            self.setUp()
            self.assertEqual(self.won_by(place).address, winner)
            self.assertEqual(self.race().first, winner)

    def test_after_an_interrupt_the_next_race_begins_elsewhere(self):
        race = self.race()
        dial(race, 100.0)
        race.end(100.01)
        self.assertEqual(self.race().first, "b:1")

    def test_if_a_rival_wins_in_vain_the_first_node_is_dialled_alone(self):
        self.assertFalse(self.won_by(0).retry_first())
        self.assertTrue(self.won_by(1).retry_first())
        self.assertEqual(schedule(self.race()), [(0, "a:1")])


if __name__ == "__main__":
    unittest.main()
