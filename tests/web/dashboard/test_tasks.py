"""The data of the Tasks view, with fake shards."""

import json
import time
import unittest
from types import SimpleNamespace
from unittest import mock

from raftnet.errors import MalformedError
from raftnet.web.dashboard import sortedpages, tasks
from raftnet.web.http.messages import Problem
from raftnet.workers.activity.figures.poolfigures import Figures
from tests.web.dashboard.pools import record


def shard():
    page = mock.Mock(leader=mock.AsyncMock())
    return SimpleNamespace(page=page, observer=mock.Mock(figures=mock.AsyncMock()), client=None)


class TasksTest(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        self.enterContext(mock.patch.object(sortedpages, "PAGE_SIZE", 2))
        self.enterContext(mock.patch.object(tasks, "perform", mock.AsyncMock()))
        self.own, self.other = shard(), shard()
        self.own.store = mock.Mock(map=mock.Mock(in_use=lambda: [1, 2]))
        self.own.shards = mock.Mock(get=mock.AsyncMock(side_effect={2: self.other}.get))

    def report(self, own, other):
        self.own.observer.figures.return_value = Figures(own)
        self.other.observer.figures.return_value = Figures(other)

    async def get(self, route=tasks.get_tasks, **given):
        response = await route(SimpleNamespace(service=self.own, given=given, client=None))
        return json.loads(response.body)

    async def test_each_order_pages_through_the_tasks_of_all_shards(self):
        self.report(
            [record("b\udcff", "p", done={"x": 1, "Y": 3, "y": 1})],
            [record("a", "p", done={"x": 1, "%41": 2}, running=[(1, "z", 5)])],
        )
        by_name = "%41@2 x@2 x@1 Y@1 y@1 z@2"
        for order, expected in (
            ("task", by_name),
            ("queue", "%41@2 x@2 z@2 x@1 Y@1 y@1"),
            ("per_minute", "Y@1 %41@2 x@2 x@1 y@1 z@2"),
            ("running", "z@2 %41@2 x@2 x@1 Y@1 y@1"),
            ("done", "Y@1 %41@2 x@2 x@1 y@1 z@2"),
            ("failed", by_name),
            ("median_s", by_name),
            ("p95_s", by_name),
        ):
            rows, after = [], ""
            while after is not None:
                page = await self.get(order=order, after=after)
                self.assertEqual((page["start"], page["count"]), (len(rows), 6))
                rows += [f"{row['task']}@{row['queue']['shard']}" for row in page["tasks"]]
                after = page["more"]
            self.assertEqual(" ".join(rows), expected, order)

    async def test_a_search_finds_the_visible_text(self):
        failing = record("a", "Host:1", done={"x": 1, "y": 1}, running=[(7, "x", 5)])
        failing.tasks["y"].reasons = [(0, 1, "KeyError: Müller")]
        self.report([failing], [record("b\udcff", "p", done={"z": 1}, running=[(8, "z", 5)])])
        for find, names, ids in (("mÜller", ["y"], []), ("host:", [], [7]), ("\\xff", ["z"], [8])):
            found = await self.get(find=find.encode())
            self.assertEqual([row["task"] for row in found["tasks"]], names)
            found = await self.get(tasks.get_running_jobs, find=find.encode())
            self.assertEqual([row["id"] for row in found["running"]], ids)

    async def test_a_cursor_must_belong_to_the_order(self):
        self.report([record("a", "p", done={"x": 1})], [])
        for after in ("x", "1", '["a"]', "[null]"):
            with self.assertRaisesRegex(MalformedError, "the `more` value"):
                await self.get(after=after)

    async def test_running_jobs_keep_their_order_while_others_end_and_times_jitter(self):
        self.report(
            [record("a", "p", running=[(1, "t", 9.3), (3, "t", 9.1)])],
            [record("b", "p", running=[(2, "t", 9.2), (4, "t", 9.0)])],
        )
        first = await self.get(tasks.get_running_jobs)
        self.assertEqual([row["id"] for row in first["running"]], [1, 2])
        self.report(
            [record("a", "p", running=[(1, "t", 8.9), (3, "t", 99)])],
            [record("b", "p", running=[(4, "t", 9.0)])],
        )
        second = await self.get(tasks.get_running_jobs, after=first["more"])
        self.assertEqual(([row["id"] for row in second["running"]], second["more"]), ([3, 4], None))

    async def test_the_current_figures_of_a_silent_pool_are_unknown(self):
        killed = {"age_s": 25, "next_s": 6, "done": {"t": 3}, "running": [(1, "t", 5)]}
        self.report([record("a", "p", **killed)], [record("b", "p", **killed), record("b", "new")])
        found = await self.get()
        self.assertEqual(
            [(row["running"], row["per_minute"], row["done"]) for row in found["tasks"]],
            [(None, None, 3), (0, 3, 3)],
        )
        self.assertEqual((found["pools"], found["busy"]), (1, 0))

    async def test_the_sums_are_partial_without_current_figures_of_a_shard(self):
        self.report([record("a", "p")], [record("b", "q")])
        self.assertFalse((await self.get())["is_partial"])
        self.other.observer.figures.return_value.read_at = time.time() - 60
        for error in (None, Problem(503, "no leader")):
            self.other.page.leader.side_effect = error
            found = await self.get()
            self.assertEqual((found["pools"], found["is_partial"]), (1, True))
            self.assertIn("shard 2 are missing", found["missing"][0])
