"""What the page says of a cluster: sentences, nodes, events; and the logs side by side."""

import asyncio
import contextlib
import json
import unittest
from unittest import mock

from raftnet.report.clusterview import Finding, Look
from raftnet.web.dashboard.events import Events
from raftnet.web.dashboard.moment import moment_object
from raftnet.web.dashboard.rings import Rings
from raftnet.web.dashboard.sentences import finding_object
from raftnet.web.dashboard.stream import Stream
from raftnet.web.observer.clusterreport import ClusterReport, Moment
from raftnet.wire.requests import UNKNOWN_AGE
from raftnet.wire.statistics import NUMBERS, Statistics, Table
from tests.report.test_why import Play, address

NOW = 1_800_000_000.0


class MomentCase(unittest.TestCase):
    """Looks at a play, one after the other."""

    def setUp(self):
        self.play = Play()
        self.now = NOW
        self.rings = self.enterContext(Rings())
        self.events = Events(self.rings)
        self.earlier: Look | None = None
        self.answered: dict[str, float] = {}

    def look(self, seconds: float = 1.0, led_ms: int = 500) -> ClusterReport:
        """The next one."""
        self.now += seconds
        look = self.play.look()
        told = {
            address: Statistics(
                status.address, "1", [Table(NUMBERS, ("value",), [(b"leader_known_ms", (led_ms,))])]
            )
            for address, status in look.answered.items()
        }
        report = ClusterReport(
            Moment(self.now, self.now), look, self.earlier or look, told, None, dict(self.answered)
        )
        self.earlier = look
        self.events.look(report)
        return report

    def moment(self, seconds: float = 1.0) -> dict:
        """What the page is told."""
        found = moment_object(self.look(seconds), self.events, False)
        return json.loads(json.dumps(found))


class MomentTest(MomentCase):
    """Of a cluster of three."""

    def test_all_is_well(self):
        found = self.moment()
        self.assertEqual(
            [(each["level"], each["headline"]) for each in found["findings"]],
            [("well", "All is well.")],
        )
        self.assertEqual(
            [node["address"] for node in found["nodes"]], [address(number) for number in (1, 2, 3)]
        )
        self.assertEqual([node["leads"] for node in found["nodes"]], [True, False, False])

    def test_a_node_that_does_not_answer(self):
        self.moment()
        self.play.kill(3, 2_000)
        found = self.moment()
        first = found["findings"][0]
        self.assertEqual(
            (first["level"], first["headline"]),
            ("soon", f"{address(3)} is unreachable. The cluster is still serving."),
        )
        ((text, command),) = first["steps"]
        self.assertIn("Start the node with its original command and data directory", text)
        self.assertIsNone(command)
        node = found["nodes"][2]
        self.assertEqual((node["dead"], node["since"]), (True, self.now - 2))
        self.assertEqual(self.moment(5)["nodes"][2]["since"], self.now - 7, "that stays")
        self.assertEqual(
            [event["text"] for event in self.events.all],
            [f"{address(1)} became leader in term 3", f"{address(3)} became unreachable"],
            "by time",
        )

    def test_a_node_with_two_addresses_has_the_row_of_its_answer(self):
        self.play.statuses["mapped:1"] = self.play.node(1)
        self.play.statuses[address(1)] = f"{address(1)}: connection refused"
        leader = self.moment()["nodes"][0]
        self.assertEqual(
            (leader["address"], leader["leads"], leader["term"], leader["error"]),
            (address(1), True, 3, None),
        )

    def test_another_cluster_has_no_say_in_the_term_and_no_lag(self):
        foreign = self.play.statuses[address(4)] = Play(4).node(4)
        foreign.cluster_id, foreign.role, foreign.term = b"d" * 16, "leader", 9
        found = self.moment()
        node = found["nodes"][3]
        self.assertEqual((found["term"], node["role"], node["lag"]), (3, "foreign", None))

    def test_without_a_leader_no_lag_is_known(self):
        self.play.kill(1)
        self.assertEqual([node["lag"] for node in self.moment()["nodes"]], [None] * 3)

    def levels(self) -> list[tuple[str, str]]:
        """Return the kind and the level of each finding of the next moment."""
        findings = self.moment()["findings"]
        self.assertEqual("still serving" in findings[0]["headline"], findings[0]["level"] == "soon")
        return [(each["kind"], each["level"]) for each in findings]

    def test_red_is_for_an_outage(self):
        self.play.kill(3)
        self.play.kill(2)
        self.assertEqual(self.levels(), [("no_quorum", "now")])

    def test_data_in_danger_is_red_and_comes_first(self):
        self.play.kill(3)
        self.play.node(2).digest += 1
        self.assertEqual(self.levels(), [("states_differ", "now"), ("not_heard", "soon")])

    def test_a_full_disk_is_red_if_it_stops_writes(self):
        self.play.node(2).disk_full = True
        self.assertEqual(self.levels(), [("disk_full", "soon")])
        self.play.kill(3)
        self.assertEqual(self.levels(), [("disk_full", "now"), ("not_heard", "soon")])
        self.play = Play()
        self.play.node(1).disk_full = True
        self.assertEqual(self.levels(), [("disk_full", "now")])

    def first_levels(self) -> list[tuple[str, str]]:
        """Return the same for a moment that has no earlier look to compare with."""
        first = ClusterReport(Moment(NOW, NOW), self.play.look(), None, {}, None, {})
        findings = moment_object(first, self.events, False)["findings"]
        return [(each["kind"], each["level"]) for each in findings]

    def test_a_stall_is_shown_only_after_a_second_look(self):
        self.play.follow(stable_index=90)
        self.assertEqual(self.first_levels(), [("all_well", "well")])
        self.assertEqual(self.levels(), [("disk_stands", "now")] * 3)

    def test_work_in_progress_is_no_problem_at_the_first_look(self):
        self.play.member(2).match_index = 90
        self.play.node(3).applied_index = 90
        self.play.node(1).membership_index = 101
        self.assertEqual(self.first_levels(), [("all_well", "well")])
        self.assertEqual(
            {kind for kind, _ in self.levels()}, {"voter_stuck", "apply_stands", "change_stuck"}
        )

    def test_a_failure_is_shown_at_the_first_look(self):
        self.play.node(2).stable_index = 90
        self.play.kill(3)
        self.assertEqual(self.first_levels(), [("not_heard", "soon")])
        self.play.kill(2)
        self.assertEqual(self.first_levels(), [("no_quorum", "now")])

    def test_whatever_why_says_has_a_sentence(self):
        advice = "Do this: python3 mqclient.py add a:1; or that"
        found = finding_object(Finding("new", "x {} y", advice, address="a:1"))
        self.assertEqual(found["headline"], "X {} y.")
        self.assertEqual(
            found["steps"], [("Do this:", "python3 mqclient.py add a:1"), ("Or that.", None)]
        )


class EventsTest(MomentCase):
    """The time line."""

    def test_a_new_leader_and_its_price(self):
        self.look()
        self.play.kill(1, 1_200)
        self.play.follow(term=4, leader=address(2))
        self.play.node(2).role = "leader"
        self.look(led_ms=1_100)
        event = self.events.news(self.now)
        self.assertEqual(
            event["text"], f"{address(2)} became leader in term 4 after 100 ms without a leader"
        )
        self.assertAlmostEqual(event["time"], self.now - 1.1, places=3)
        self.assertIsNone(self.events.news(self.now + 100))
        again = Events(self.rings)
        again.look(self.look())
        self.assertEqual(
            [each["text"] for each in again.all if each.get("term") == 4],
            [event["text"]],
            "a restart of the web process is no news",
        )

    def test_a_leader_dies_before_another_leads(self):
        self.look()
        self.play.kill(1, 200)
        self.play.follow(term=4, leader=address(2))
        self.play.node(2).role = "leader"
        self.play.member(1, at=2).reachable = True  # not given up yet
        self.look(led_ms=100)
        self.play.kill(1, 100)  # since the new one leads
        self.look(seconds=0.1)
        self.assertEqual(
            [each["text"] for each in self.events.all[:2]],
            [
                f"{address(2)} became leader in term 4 after 100 ms without a leader",
                f"{address(1)} became unreachable",
            ],
        )

    def test_all_die(self):
        self.look()
        died = self.now
        for number in (1, 2, 3):
            self.play.kill(number, 0)
        found = self.moment()
        self.assertEqual([node["since"] for node in found["nodes"]], [died + 1] * 3)

    def test_no_new_cluster_is_advised_for_nodes_that_have_run(self):
        self.answered = dict.fromkeys(self.play.servers, self.now)
        for number in (1, 2, 3):
            self.play.kill(number, 0)
        ((text, command),) = self.moment()["findings"][0]["steps"]
        self.assertIn("Start each node with its original command", text)
        self.assertIsNone(command)

    def texts(self) -> list[str]:
        """Return the time line without its leaders, oldest first."""
        return [event["text"] for event in reversed(self.events.all) if "term" not in event]

    def test_a_node_that_starts_late_had_no_outage(self):
        for silent_ms in (UNKNOWN_AGE, 300):
            with self.subTest(silent_ms=silent_ms):
                self.setUp()
                self.play.kill(3, silent_ms)
                self.play.member(3).reachable, self.play.member(3).match_index = True, 0
                self.look()  # a new leader has not given up on it yet
                self.play.kill(3, silent_ms)
                self.assertTrue(self.moment()["nodes"][2]["dead"])
                self.play = Play()
                self.look()
                self.assertEqual(self.texts(), [])

    def test_an_outage_is_told_once_across_a_restart_of_the_web_process(self):
        self.look()
        self.play.kill(3, 500)
        self.look()
        self.events = Events(self.rings)
        self.play.kill(3, 1_500)
        self.assertEqual(self.moment()["nodes"][2]["since"], self.now - 1.5)
        self.play = Play()
        self.look()
        self.assertEqual(self.texts(), ["h:3 became unreachable", "h:3 is back after 2 s"])


class StreamTest(unittest.IsolatedAsyncioTestCase):
    """Who gets what."""

    async def asyncSetUp(self):
        self.case = MomentCase()
        self.case.setUp()
        self.addCleanup(self.case.doCleanups)
        observer = mock.Mock()
        observer.look = mock.AsyncMock(side_effect=lambda: self.case.look(1.0))
        self.enterContext(mock.patch("raftnet.web.dashboard.stream.PAUSE_S", 0.001))
        self.stream = await self.enterAsyncContext(Stream(observer, None, False))

    async def test_only_changes_are_sent(self):
        async with contextlib.aclosing(self.stream.follow()) as first:
            whole = await self.read(first)
            self.assertLess({"time", "findings", "nodes", "index"}, set(whole))
            self.assertEqual(set(await self.read(first)), {"time"})
            self.case.play.kill(3, 2_000)
            async with asyncio.timeout(30):
                while "nodes" not in (found := await self.read(first)):
                    pass
            self.assertTrue(found["nodes"][2]["dead"])
            async with contextlib.aclosing(self.stream.follow()) as second:
                self.assertEqual(set(await self.read(second)), set(whole))

    async def test_open_pages_share_one_look(self):
        self.enterContext(mock.patch("raftnet.web.dashboard.stream.PAUSE_S", 1_000))
        self.enterContext(mock.patch("raftnet.web.dashboard.stream._HASTE_S", 1_000))
        look = self.stream.observer.look
        look.reset_mock()
        pages = [
            await self.enterAsyncContext(contextlib.aclosing(self.stream.follow()))
            for _ in range(20)
        ]
        moments = await asyncio.gather(*map(self.read, pages))
        self.assertEqual(len({moment["time"] for moment in moments}), 1)
        self.assertLessEqual(look.await_count, 2, "one more may be due for the plots")

    async def test_a_slow_reader_misses_nothing(self):
        async with (
            contextlib.aclosing(self.stream.follow()) as slow,
            contextlib.aclosing(self.stream.follow()) as quick,
        ):
            await self.read(slow)
            self.case.play.kill(3, 2_000)
            async with asyncio.timeout(30):
                while not (await self.read(quick)).get("nodes", [{}] * 3)[2].get("dead"):
                    pass
                await self.read(quick)
            self.assertTrue((await self.read(slow))["nodes"][2]["dead"])

    async def read(self, pieces) -> dict:
        piece = await anext(pieces)
        self.assertTrue(piece.endswith(b"\n\n"))
        return json.loads(piece.removeprefix(b"data: "))


if __name__ == "__main__":
    unittest.main()
