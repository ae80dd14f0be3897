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
from raftnet.web.dashboard import consumerreads, consumersurvey, keys, workers
from raftnet.web.dashboard.consumerreads import Consumer, Held, Reading
from raftnet.web.dashboard.consumersurvey import Survey
from raftnet.web.dashboard.stream import Stream
from raftnet.web.dashboard.workers import workers_object
from raftnet.web.observer.observer import Observer
from raftnet.workers.activity.figures.poolfigures import Figures
from tests.support import forks
from tests.web.dashboard.pools import record

setUpModule = forks.instead_of_starts

POOL, OTHER = Consumer("named", b"Pool:1"), Consumer("named", b"other:2")


def holding(consumer, *times, queue=b"q"):
    return Reading([(consumer, Held(since, int(since), 1, queue)) for since in times], Counter())


def waiting(*consumers):
    return Reading([], Counter(consumers))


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

    def test_the_pages_continue_while_consumers_go(self):
        many = [Consumer("named", b"%03d\xff" % n) for n in range(150)]
        survey = Survey()
        survey.note(5_000, {b"q": waiting(*many), b"r": holding(OTHER, *range(30, 0, -1))})
        first = workers_object(survey, "")
        self.assertEqual(
            [first[name] for name in ("count", "busy", "idle", "held")], [151, 1, 150, 30]
        )
        long_running, *rows = first["consumers"]
        self.assertEqual([each["id"] for each in long_running["messages"]], list(range(1, 11)))
        survey.note(6_000, {b"q": waiting(*many[99:])})
        rows += workers_object(survey, "", first["more"])["consumers"]
        self.assertEqual([row["name"] for row in rows], [f"{n:03}\\xff" for n in range(150)])

    def row_at(self, now, readings, *records, survey=None):
        survey = survey or Survey()
        survey.note(now, readings, Figures(list(records), read_at=now))
        (row,) = workers_object(survey, "")["consumers"]
        return row

    def test_a_killed_pool_is_silent_with_or_without_its_lease(self):
        for celery in ("", "celery@host"):
            survey = Survey()
            for age_s, readings, state in (
                (5, {b"q": holding(POOL, 90)}, "busy"),
                (25, {b"q": holding(POOL, 90)}, "silent"),
                (3_000, {}, "silent"),
            ):
                busy = record("q", "Pool:1", age_s, next_s=6, celery=celery)
                idle = record("idle", "Pool:1", age_s + 4, next_s=30, celery=celery)
                row = self.row_at(100 + age_s, readings, busy, idle, survey=survey)
                self.assertEqual((row["state"], row["seen"], row["reported"]), (state, 100, 100))
            found = workers_object(survey, "")
            self.assertEqual((found["busy"], found["silent"]), (0, 1))

    def test_a_pool_that_still_reports_another_queue_is_not_silent(self):
        records = record("q", "Pool:1", 40, next_s=6), record("idle", "Pool:1", 20, next_s=30)
        self.assertEqual(self.row_at(100, {b"idle": waiting(POOL)}, *records)["state"], "idle")

    def test_a_restarted_pool_replaces_the_silent_one_of_its_name(self):
        killed, new = record("q", "Pool:1", 60, next_s=6), record("q", "Pool:1")
        new.pool.id = "new"
        for records in ((killed, new), (new, killed)):
            self.assertEqual(self.row_at(100, {b"q": waiting(POOL)}, *records)["state"], "idle")

    def test_a_pool_that_has_exited_says_so_until_it_is_forgotten(self):
        survey = Survey()
        survey.note(100, {b"q": waiting(POOL)})
        exited = record("q", "Pool:1", 1, next_s=None)
        self.assertEqual(self.row_at(102, {}, exited, survey=survey)["state"], "exited")
        survey.note(140, {}, Figures([exited]))
        self.assertEqual(states(survey), {})

    def test_only_a_wait_or_a_delivery_is_a_contact(self):
        for reading, seen in (
            (waiting(POOL), 100),
            (holding(POOL, 70, 99), 99),
            (holding(POOL, 70), None),
        ):
            survey = Survey()
            survey.note(100, {b"q": reading})
            row = self.row_at(103, {}, survey=survey)
            self.assertEqual((row["state"], row["seen"], row["read"]), ("absent", seen, 100))

    def test_large_queues_leave_room_for_small_ones(self):
        found = consumersurvey.shares({b"small": 3, **{b"%d" % n: 100_000 for n in range(99)}})
        self.assertLessEqual(sum(found.values()), consumerreads.READ_MAX)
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
            mock.patch.object(consumersurvey, "_FRESH_S", 600),
        ):
            await asyncio.gather(*(self.workers(find) for find in ("", "", "a", "b")))
            await self.workers("")
        self.assertEqual(read.call_count, 1)

    async def test_bounded_steps_find_the_consumers_that_a_survey_leaves_out(self):
        leases = {"big": {"a": 45, "b": 5}, "mid": {"a": 9}, "small": {"c": 2}, "tiny": {"d": 1}}
        for name, counts in leases.items():
            queue = self.client.queue(f"s/{name}")
            for consumer, count in counts.items():
                await queue.enqueue_many(["x"] * count)
                await queue.lease(600, count, consumer=consumer)
        for name in "efg":
            queue = self.client.queue(f"s/{name}\udcff")
            await self.wait_at(queue.name, queue.lease(600, wait_s=60, consumer=name))
        limits = {"QUEUES_MAX": 1, "READ_MAX": 10, "QUEUE_READ_MAX": 10}
        self.enterContext(mock.patch.multiple(consumerreads, **limits))
        self.enterContext(
            mock.patch.multiple(consumersurvey, _FRESH_S=0, _PAUSE_MAX_S=0, _FIRST_ROUND_STEPS=1)
        )
        read = self.enterContext(
            mock.patch.object(consumerreads, "read_queue", wraps=consumerreads.read_queue)
        )
        self.assertTrue((await self.workers("s/"))["is_reading"])
        for _ in range(50):  # more than a round takes, with the queues of the other tests
            read.reset_mock()
            found = await self.workers("s/")
            self.assertLessEqual(sum(call.args[3] for call in read.call_args_list), 20)
        self.assertEqual(
            {row["name"]: (row["held"], row["waits"]) for row in found["consumers"]},
            {"a": (54, 0), "b": (5, 0), "c": (2, 0), "d": (1, 0)} | dict.fromkeys("efg", (0, 1)),
        )
        self.assertFalse(found["is_reading"])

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
