"""The data of the Workers view, and the search for keys."""

import asyncio
import time
import unittest
from collections import Counter
from unittest import mock
from urllib.parse import quote, unquote_to_bytes

from raftnet.client.aio.client import AsyncClient
from raftnet.client.calls.dequeues import dequeue_once
from raftnet.localcluster.processes import LocalCluster
from raftnet.web.observer.observer import Observer
from raftnet.web.page import keys, workers
from raftnet.web.page.stream import Stream
from raftnet.web.page.workers import Consumer, Held, Survey, workers_object
from tests.support import forks

setUpModule = forks.instead_of_starts

POOL, OTHER = Consumer("named", b"Pool:1"), Consumer("named", b"other:2")


def holding(consumer, *times, queue=b"q"):
    return [(consumer, Held(since, int(since), 1, queue)) for since in times], Counter()


def waiting(*consumers):
    return [], Counter(consumers)


def states(survey, find=""):
    return {row["name"]: row["state"] for row in workers_object(survey, find)["consumers"]}


class SurveyTest(unittest.TestCase):
    """The states of consumers over time."""

    def test_a_consumer_between_jobs_stays_busy_and_one_that_stopped_is_forgotten(self):
        survey = Survey()
        survey.rates = {b"q": 50}
        survey.note(100, {b"q": holding(POOL, 99)})
        survey.note(120, {b"q": waiting()})
        self.assertEqual(states(survey), {"Pool:1": "busy"})
        self.assertEqual(workers_object(survey, "")["held"], 0)
        survey.note(121, {b"q": holding(OTHER, 120)})
        self.assertEqual(states(survey), {"Pool:1": "absent", "other:2": "busy"})
        survey.rates = {}
        survey.note(131, {})
        self.assertEqual(states(survey), {"other:2": "absent"})

    def test_waiting_consumers_are_busy_if_each_gets_a_job_every_second(self):
        for rate, state in ((0, "idle"), (1.5, "idle"), (2, "busy")):
            survey = Survey()
            survey.rates = {b"q": rate}
            survey.note(100, {b"q": waiting(POOL, POOL, POOL, OTHER)})
            self.assertEqual(states(survey), {"Pool:1": state, "other:2": state})

    def test_a_search_selects_consumers_or_queues(self):
        survey = Survey()
        survey.note(
            100,
            {
                b"Mail": holding(POOL, 7, queue=b"Mail"),
                b"q": holding(POOL, 5),
                b"r": waiting(OTHER),
            },
        )
        for find, ids in (("pOOL", [5, 7]), ("mAIL", [7])):
            (row,) = workers_object(survey, find)["consumers"]
            self.assertEqual([each["id"] for each in row["messages"]], ids)
        self.assertEqual(states(survey, "nobody"), {})

    def test_of_too_many_consumers_the_longest_running_are_shown(self):
        survey = Survey()
        survey.note(
            500,
            {
                b"q": waiting(*(Consumer("named", b"%d" % n) for n in range(150))),
                b"r": holding(OTHER, *range(30, 0, -1)),
            },
        )
        found = workers_object(survey, "")
        self.assertEqual(
            [found[name] for name in ("count", "busy", "idle", "held")], [151, 1, 150, 30]
        )
        self.assertEqual(len(found["consumers"]), 100)
        self.assertEqual(
            [each["id"] for each in found["consumers"][-1]["messages"]], list(range(1, 11))
        )

    def test_large_queues_leave_room_for_small_ones(self):
        found = workers.shares({b"small": 3, **{b"%d" % n: 100_000 for n in range(99)}})
        self.assertLessEqual(sum(found.values()), workers.READ_MAX)
        self.assertGreaterEqual(min(found.values()), 3)


class ClusterTest(unittest.IsolatedAsyncioTestCase):
    """The functions of the routes, with one node. Each test has names of its own."""

    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(LocalCluster(1))
        cls.cluster.start()

    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.client = await self.enterAsyncContext(AsyncClient(self.cluster.addresses))
        self.stream = Stream(Observer(self.client), None, False)
        self.addCleanup(self.stream.rings.close)

    async def wait_at(self, name, *calls):
        """Start the calls, and return when all of them wait at the queue."""
        for call in calls:
            self.addCleanup(asyncio.create_task(call).cancel)
        async with asyncio.timeout(30):
            while (await self.client.queue(name).describe()).waiting < len(calls):
                await asyncio.sleep(0.005)

    async def workers(self, find):
        return await workers.list_workers(self.stream, self.client, find)

    async def test_busy_and_idle_consumers(self):
        busy, idle = self.client.queue("a/\udcff"), self.client.queue("a/idle")
        ids = await busy.enqueue_many(["x" + "é" * 5_000, b"<b>\xff"])
        began = time.time()
        await busy.lease(600, 2, consumer="<i>\udcff")
        await self.wait_at(
            "a/idle",
            idle.lease(600, wait_s=60, consumer="lazy"),
            self.client._perform(dequeue_once(b"a/idle", 1, 60)),  # as a blocking client waits
            self.client._perform(dequeue_once(b"a/idle", 1, 60)),
            idle.lease(600, wait_s=60),
        )
        before = (await self.client.leader_status()).last_index
        found = await self.workers("a/")
        self.assertEqual((await self.client.leader_status()).last_index, before)
        self.assertEqual((found["busy"], found["idle"], found["held"]), (1, 4, 2))
        rows = {
            row["name"] if row["kind"] == "named" else row["kind"]: row
            for row in found["consumers"]
        }
        self.assertEqual(
            {name: (row["state"], row["waits"]) for name, row in rows.items()},
            {
                "<i>\\xff": ("busy", 0),
                "lazy": ("idle", 1),
                "dequeue": ("idle", 2),
                "http": ("idle", 1),
            },
        )
        messages = rows["<i>\\xff"]["messages"]
        self.assertEqual(
            [
                (each["id"], each["attempt"], each["text"], each["queue"]["path"])
                for each in messages
            ],
            [(ids[0], 1, "x" + "é" * 59 + "…", "a%2F%FF"), (ids[1], 1, "<b>\\xff", "a%2F%FF")],
        )
        self.assertAlmostEqual(messages[0]["since"], began, delta=time.time() - began + 1)

    async def test_a_paused_queue_is_marked(self):
        stopped, running = self.client.queue("p/stopped"), self.client.queue("p/running")
        await stopped.pause()
        for queue in (stopped, running):
            await self.wait_at(queue.name, queue.lease(600, wait_s=60, consumer="both"))
        (row,) = (await self.workers("p/"))["consumers"]
        self.assertEqual(
            {each["name"]: each["paused"] for each in row["queues"]},
            {"p/running": False, "p/stopped": True},
        )

    async def test_dashboards_share_a_survey(self):
        with (
            mock.patch.object(Survey, "_read", autospec=True, side_effect=Survey._read) as read,
            mock.patch.object(workers, "_FRESH_S", 600),
        ):
            await asyncio.gather(*(self.workers(find) for find in ("", "", "a", "b")))
            await self.workers("")
        self.assertEqual(read.call_count, 1)

    async def test_a_queue_that_is_left_out_is_counted_and_can_be_found(self):
        for name, count, consumer in (("big", 50, "tiny-host"), ("mid", 9, "b"), ("tiny", 3, "c")):
            await self.client.queue(name).enqueue_many(["x"] * count)
            await self.client.queue(name).lease(600, count, consumer=consumer)
        total = (await self.stream.observer.queues())["all_queues"]["leased"]
        with mock.patch.multiple(workers, QUEUES_MAX=1, READ_MAX=20):
            found = await self.workers("")
            self.assertGreaterEqual(found["left_out"]["leased"], 30)
            self.assertEqual(found["held"] + found["left_out"]["leased"], total)
            self.assertNotIn("c", [row["name"] for row in found["consumers"]])
            found = await self.workers("tiny")
        self.assertEqual([row["name"] for row in found["consumers"]], ["c", "tiny-host"])

    async def search(self, folder, find):
        """Return the responses of a whole search."""
        pages, after = [], b""
        while after is not None:
            pages.append(await keys.search(self.stream, self.client, folder, find.encode(), after))
            after = pages[-1]["more"] and unquote_to_bytes(pages[-1]["more"])
        return pages

    async def test_keys_are_found_in_subfolders_whatever_their_case(self):
        for key in ("k/a/ÜBER", "k/b/c/darüber\udcff", "k/other", "l/über"):
            await self.client.kv_put(key, "über")
        (page,) = await self.search(b"k/", "Über")
        self.assertEqual(
            [(each["name"], each["path"]) for each in page["keys"]],
            [
                ("a/ÜBER", quote("k/a/ÜBER", "")),
                ("b/c/darüber\\xff", "k%2Fb%2Fc%2Fdar%C3%BCber%FF"),
            ],
        )
        self.assertEqual((await self.search(b"k/", "k/"))[0]["keys"], [])

    async def test_a_search_of_keys_is_bounded_and_continues(self):
        names = [f"{number:03}" for number in range(250)]
        await self.client.execute([{"put": f"m/{name}", "value": "v" * 95} for name in names])
        pages = await self.search(b"m/", "")
        self.assertEqual([len(page["keys"]) for page in pages], [100, 100, 50])
        self.assertEqual([key["name"] for page in pages for key in page["keys"]], names)
        for limit in ({"SCANNED_MAX": 100}, {"SCANNED_BYTES_MAX": 10_000}):
            with mock.patch.multiple(keys, _SCANNED_AT_ONCE=50, **limit):
                pages = await self.search(b"m/", "249")
            self.assertEqual(
                [(page["scanned"], len(page["keys"])) for page in pages],
                [(100, 0), (100, 0), (50, 1)],
            )


if __name__ == "__main__":
    unittest.main()
