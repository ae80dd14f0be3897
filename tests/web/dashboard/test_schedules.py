"""The data of the Schedules view, with fake shards."""

import asyncio
import json
import unittest
from types import SimpleNamespace
from unittest import mock

from raftnet.client import Schedule
from raftnet.errors import NoAnswerError
from raftnet.web.dashboard import schedules
from raftnet.web.http.messages import Problem
from raftnet.web.observer import sharedread

FAR_S = 2**40


def service_with(*found, late_ms=0):
    """Return the service of a cluster with these schedules, each as (queue, name, next tick)."""
    page = mock.Mock(leader=mock.AsyncMock())
    page.report.leader.numbers = {"schedules": len(found), "schedule_late_ms": late_ms}
    listing = mock.AsyncMock(
        return_value=[
            Schedule(queue, name, "every 1s", "UTC", next_s, None) for queue, name, next_s in found
        ]
    )
    return SimpleNamespace(
        page=page, client=SimpleNamespace(schedules=listing), store=SimpleNamespace(map=None)
    )


class SchedulesTest(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        self.now_s = 0.0
        self.enterContext(mock.patch.object(sharedread, "clock", lambda: self.now_s))

    async def get(self, service, **given):
        response = await schedules.get_schedules(SimpleNamespace(service=service, given=given))
        return json.loads(response.body)

    async def test_pages_and_filters_share_one_listing(self):
        service = service_with(
            *(("q", f"{n:03}", FAR_S) for n in range(250)),
            ("Zü/\udcff", "<b> stuck", 1_000),
            late_ms=90_000,
        )
        for given, count, start, first in (
            ({}, 251, 0, "<b> stuck"),
            ({"after": '["q", "098"]'}, 251, 100, "099"),
            ({"after": '["q", "198 is gone"]'}, 251, 200, "199"),
            ({"find": b"24"}, 13, 0, "024"),
            ({"find": "zÜ".encode()}, 1, 0, "<b> stuck"),
            ({"late": ""}, 1, 0, "<b> stuck"),
        ):
            found = await self.get(service, **given)
            self.assertEqual(
                (found["count"], found["start"], found["schedules"][0]["name"]),
                (count, start, first),
            )
            self.assertEqual((len(found["schedules"]), found["late"]), (min(100, count - start), 1))
        self.assertEqual(
            found["schedules"],
            [
                {
                    "name": "<b> stuck",
                    "path": "%3Cb%3E%20stuck",
                    "rule": "every 1s",
                    "zone": "UTC",
                    "queue": {"name": "Zü/\\xff", "path": "Z%C3%BC%2F%FF"},
                    "shard": 0,
                    "last": None,
                    "next": 1_000,
                    "late": 90,
                }
            ],
        )
        self.assertEqual(service.client.schedules.await_count, 1)

    async def test_nothing_is_listed_if_the_nodes_are_too_old(self):
        service = service_with()
        service.page.report.leader.numbers = {}
        self.assertEqual((await self.get(service))["count"], 0)
        service.client.schedules.assert_not_called()

    async def test_a_cluster_without_a_leader_is_not_reported_as_empty(self):
        service = service_with(("q", "s", FAR_S))
        service.page.leader.side_effect = Problem(503, "no leader")
        with self.assertRaisesRegex(Problem, "no leader"):
            await self.get(service)

    async def test_the_shards_are_merged_and_one_may_fail(self):
        own = service_with(("b", "s", FAR_S), ("moving", "s", FAR_S))
        other = service_with(("a", "s", FAR_S), ("moving", "s", FAR_S))
        own.store.map = mock.Mock(in_use=lambda: [1, 3])
        own.shards = mock.Mock(get=mock.AsyncMock(side_effect={3: other}.get))
        both = [("a", 3), ("b", 1), ("moving", 3)]
        for error, rows, unreachable in (
            (None, both, []),
            (NoAnswerError("down", True), [("b", 1), ("moving", 1)], [3]),
            (None, both, []),
        ):
            other.client.schedules.side_effect = error
            self.now_s += 1
            found = await self.get(own)
            self.assertEqual(
                [(row["queue"]["name"], row["shard"]) for row in found["schedules"]], rows
            )
            self.assertEqual(found["unreachable"], unreachable)

    async def test_the_pages_continue_across_shards_while_schedules_go(self):
        own = service_with(*((f"{n:03}\udcff", "s", FAR_S) for n in range(0, 150, 2)))
        other = service_with(*((f"{n:03}\udcff", "s", FAR_S) for n in range(1, 150, 2)))
        own.store.map = mock.Mock(in_use=lambda: [1, 2])
        own.shards = mock.Mock(get=mock.AsyncMock(side_effect={2: other}.get))
        first = await self.get(own)
        del other.client.schedules.return_value[:50]
        self.now_s += 1
        second = await self.get(own, after=first["more"])
        names = [row["queue"]["name"] for row in first["schedules"] + second["schedules"]]
        self.assertEqual((names, second["more"]), ([f"{n:03}\\xff" for n in range(150)], None))

    async def test_an_old_listing_is_not_shown_as_current(self):
        service = service_with(("q", "s", FAR_S))
        await self.get(service)
        with mock.patch.object(schedules, "_OLD_S", -1), self.assertRaises(Problem):
            await self.get(service)

    async def test_a_shard_that_hangs_does_not_delay_the_others(self):
        own, other = service_with(("a", "s", FAR_S)), service_with(("b", "s", FAR_S))
        own.store.map = mock.Mock(in_use=lambda: [1])
        own.shards = mock.Mock(get=mock.AsyncMock(side_effect={2: other}.get))
        await self.get(own)
        own.store.map, answers = mock.Mock(in_use=lambda: [1, 2]), asyncio.Event()
        other.page.leader.side_effect = answers.wait
        with mock.patch.object(schedules, "_WAIT_S", 0):
            found = await asyncio.wait_for(self.get(own), 30)
        self.assertEqual((found["count"], found["unreachable"]), (1, [2]))
        answers.set()
        self.assertEqual((await self.get(own))["count"], 2)
        self.assertEqual(other.page.leader.await_count, 1)
