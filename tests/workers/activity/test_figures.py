"""A pool's figures, from its jobs to the findings, in virtual time."""

import asyncio
import json
import math
import random
import unittest
from unittest import mock

from raftnet.client.values.endings import ACK, Ending
from raftnet.client.values.receipts import LeasedMessage
from raftnet.errors import ErrorCode, RefusedError
from raftnet.report import taskviews
from raftnet.wire.queueresults import Outcome
from raftnet.workers.activity.figures import keys as figurekeys
from raftnet.workers.activity.figures.figureupdates import (
    StoredValue,
    decode_records,
    encode_update,
    header_of,
)
from raftnet.workers.activity.figures.poolfigures import Figures, decode
from raftnet.workers.activity.figures.queuefigures import CHANGED_S, TASKS_MAX
from raftnet.workers.core.core import PoolCore
from raftnet.workers.core.jobs import FINISHED, RUNNING, Job, Settings, Worker
from raftnet.workers.pool.publishing import Publisher


class FiguresCase(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.start(has_app=True)

    def start(self, has_app):
        self.now, self.keys, self.writes, self.is_full = 0, {}, [], False
        cluster = mock.Mock(try_once=self.write, shard_of=lambda _: 1)
        self.written_bytes, self.worker = 0, Worker(math.inf)
        core = PoolCore(Settings(["shop", "a", "b"], 1, 1, 1, 30, None, False, 8), cluster)
        core.add_worker(self.worker)
        self.publisher = Publisher(core, cluster, lambda: self.now)
        self.publisher.start(has_app)
        self.publisher.abandon()  # the test ticks

    async def write(self, call):
        if self.is_full:
            raise RefusedError(ErrorCode.FULL, "full")
        self.writes.append(self.now)
        for put in call.keywords["operations"]:
            self.keys[put["put"]] = put["value"], self.now
            self.written_bytes += len(put["put"]) + len(put["value"])

    def end(self, count=1, reason="", task="mail", body=b"{}", id=1, **fields):
        message = LeasedMessage(id, body, 1, 1, None)
        message.queue, message.group = "shop", "group"
        self.publisher.add(
            [
                Job(
                    message,
                    FINISHED,
                    task=task,
                    started=0,
                    outcome=Outcome.DONE,
                    ending=Ending("nack", None, reason) if reason else ACK,
                    **fields,
                )
            ]
            * count
        )

    async def run_for(self, seconds, done=0, failed=0, reason="KeyError: 1 (a.py:1)"):
        for _ in range(0, seconds, CHANGED_S):
            self.end(done)
            self.end(failed, reason)
            self.now += CHANGED_S
            self.publisher.tick(self.now)
            await asyncio.sleep(0)

    def stored(self, queue=b"shop/"):
        return [
            StoredValue(key, value, self.now - at)
            for key, (value, at) in sorted(self.keys.items())
            if key.startswith(queue)
        ]

    def figures(self):
        return Figures(
            [
                record
                for queue in (b"shop/", b"a/", b"b/")
                for record in decode_records(self.stored(queue))
            ]
        )

    def findings(self):
        return "".join(
            f"{each.subject()}: {each.facts}" for each in taskviews.failures(self.figures())
        )


class FiguresTest(FiguresCase):
    async def test_a_bad_deploy_and_its_fix_show_within_a_minute(self):
        await self.run_for(120, done=500)
        await self.run_for(40, failed=1)
        self.assertRegex(self.findings(), r"task mail in queue shop: (\d+) of \1 .*KeyError")
        await self.run_for(40, done=1)
        self.assertEqual(self.findings(), "")

    async def test_occasional_failures_and_retries_are_no_finding(self):
        self.end(4, "OSError")
        self.end(100, "later", task="poll", chose_ending=True)
        for _ in range(60):
            await self.run_for(2)
            self.assertEqual(self.findings(), "")
            await self.run_for(2, done=9, failed=3)

    async def test_a_scheduled_job_is_reported_throughout_its_backoff(self):
        for attempt in range(1, 13):
            self.end(1, "OSError", body=b'{"task": "mail", "tick": "1800000000"}')
            await self.run_for(min(2**attempt, 600))
            self.assertEqual("ticks of a schedule wait" in self.findings(), attempt >= 5)
        await self.run_for(400)
        self.assertEqual(self.findings(), "")

    async def test_many_rare_tasks_make_a_finding_about_their_queue(self):
        for task in "abcde":
            self.end(1, "OSError", task)
        await self.run_for(2)
        self.assertRegex(self.findings(), "^queue shop: 5 of 5")

    async def test_the_commonest_reason_is_recent_and_covers_its_variants(self):
        await self.run_for(2, failed=1000, reason="OSError")
        await self.run_for(300)
        for number in range(9):
            self.end(1, f"KeyError: {number} (a.py:1)")
        await self.run_for(2, failed=4, reason="OSError")
        self.assertIn("KeyError", self.findings())

    async def test_percentiles_follow_a_change(self):
        for scale in 0.001, 0.001, 1, 1:
            await self.run_for(1802)
            for duration in range(1, 101):
                self.end(duration_s=scale * duration)
        await self.run_for(2)
        (row,) = taskviews.task_rows(self.figures())
        self.assertEqual((row["done"], row["per_minute"]), (400, 100))
        self.assertAlmostEqual(row["median_s"], 50, delta=3)
        self.assertAlmostEqual(row["p95_s"], 95, delta=6)

    async def test_the_number_of_rows_is_limited(self):
        for number in range(2 * TASKS_MAX):
            self.end(task=str(number))
        await self.run_for(2)
        self.assertEqual(
            sorted(row["done"] for row in taskviews.task_rows(self.figures())),
            [1] * TASKS_MAX + [TASKS_MAX],
        )

    async def test_an_idle_pool_writes_its_queues_together(self):
        await self.run_for(4, done=1)
        await self.run_for(90)
        self.assertEqual(self.writes, [2, 4, 30, 60, 90])

    async def test_refused_writes_lose_no_count(self):
        await self.run_for(2, done=1)
        self.is_full = True
        await self.run_for(60, done=1)
        self.assertIn("figures of 1 pool", taskviews.missing(self.figures())[0])
        self.is_full = False
        await self.run_for(10)
        self.assertEqual(taskviews.missing(self.figures()), [])
        self.assertEqual(taskviews.task_rows(self.figures())[0]["done"], 31)

    async def test_a_plain_function_is_published_only_in_trouble(self):
        self.start(has_app=False)
        self.end(9, task="")
        await self.run_for(60)
        self.assertEqual(self.writes, [])
        self.end(5, "OSError", task="")
        await self.run_for(2)
        self.assertRegex(self.findings(), "^queue shop: 5 of 5")

    async def test_a_plain_function_is_published_once_a_job_takes_long(self):
        self.start(has_app=False)
        message = LeasedMessage(7, b"", 1, 1, None)
        message.queue = "shop"
        self.worker.jobs[7] = Job(message, RUNNING, task="", started=0)
        await self.run_for(8)
        self.assertEqual(self.writes, [])
        await self.run_for(2)
        (pool,) = self.figures().pools()
        self.assertEqual([job.id for job in pool.running], [7])

    async def test_foreign_values_break_no_view(self):
        await self.run_for(2, done=1, failed=9)
        key = self.stored()[-1].key
        chance, decoded = random.Random(1), 0
        for _ in range(1000):
            value = json.loads(self.keys[key][0]) | {"running": [[1, "t", 1, 1.0, "running"]]}
            damage(value, chance)
            if record := decode(key, json.dumps(value).encode(), 1):
                figures, decoded = Figures([record]), decoded + 1
                json.dumps(
                    [
                        taskviews.task_rows(figures),
                        taskviews.running_rows(figures),
                        [each.facts for each in taskviews.failures(figures)],
                    ],
                    allow_nan=False,
                    ensure_ascii=False,
                ).encode()
        self.assertIn(decoded, range(50, 950))


class WithUpdatesTest(FiguresTest):
    """The same results if even the smallest figures are written as updates."""

    def setUp(self):
        self.enterContext(mock.patch.object(figurekeys, "SMALL_BYTES", 0))


class ManyTasksTest(FiguresCase):
    async def run_tasks(self, seconds, jobs_per_tick=1, spread=0.5):
        """Run 50 tasks, of which one starts to fail. Return what readers see after each tick."""
        chance, seen = random.Random(1), []
        for second in range(0, seconds, CHANGED_S):
            for number in range(50):
                for _ in range(jobs_per_tick):
                    self.end(
                        task=f"shop.orders.task_{number}",
                        duration_s=chance.lognormvariate(number % 7 - 6, spread),
                    )
            if second > 70:
                self.end(reason=f"KeyError: {second}")
            message = LeasedMessage(second, b"", 1, 1, None)
            message.queue = "shop"
            self.worker.jobs[1] = Job(message, FINISHED, task="mail", started=self.now)
            await self.run_for(CHANGED_S)
            figures = self.figures()
            # The rate of the last minute depends on where the periods begin.
            rows = [row | {"per_minute": None} for row in taskviews.task_rows(figures)]
            seen.append((rows, taskviews.running_rows(figures)))
        return seen

    async def test_updates_show_the_same_figures_with_a_fifth_of_the_bytes(self):
        for jobs_per_tick, spread in (1, 0.1), (10, 0.5):
            with mock.patch.object(figurekeys, "SMALL_BYTES", math.inf):
                self.start(has_app=True)
                expected = await self.run_tasks(180, jobs_per_tick, spread)
                without_updates = self.written_bytes
            self.start(has_app=True)
            found = await self.run_tasks(180, jobs_per_tick, spread)
            for one, other in zip(found, expected, strict=True):
                self.assertEqual(one, other)
            self.assertLess(self.written_bytes, without_updates / 5)

    async def test_refused_totals_are_written_with_the_next_update(self):
        await self.run_tasks(figurekeys.TOTALS_S)
        self.is_full = True
        await self.run_tasks(6)
        self.is_full = False
        await self.run_for(10)
        self.assertEqual({each.outcomes["done"] for each in self.figures().tasks().values()}, {33})

    async def test_a_killed_pool_is_silent_as_soon_as_its_update_is_overdue(self):
        await self.run_tasks(2)
        self.now += 17
        self.assertEqual(decode_records(self.stored())[0].pool.state, "silent")

    async def test_a_damaged_or_huge_update_is_ignored(self):
        await self.run_tasks(4)
        update, totals = self.stored()
        header = header_of(totals.key, totals.value)
        huge = encode_update(header, b" " * 3_000_000 + totals.value)
        for value in header, header + b"x" * 9, update.value[:-50], huge:
            self.assertEqual(
                decode_records([update._replace(value=value), totals]), [decode(*totals)]
            )


def damage(value, chance):
    """Replace a random part of a JSON value."""
    place = chance.choice(list(value) if type(value) is dict else range(len(value)))
    if type(value[place]) in (dict, list) and value[place] and chance.random() < 0.8:
        damage(value[place], chance)
    else:
        value[place] = chance.choice([None, 0, -1, 10**18, 10**400, float("nan"), "\ud800", [], {}])
