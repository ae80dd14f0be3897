"""Large groups, bursts of waiters and ticks, limits and latencies, on three real nodes.

python3 -m unittest tests.cluster.jobs.long_load     small sizes; checks only the results
.ci/measure groups                      full sizes; also checks times and elections
"""

import asyncio
import contextlib
import os
import statistics
import threading
import time
import unittest
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

from raftnet.client import AsyncClient, Client, Outcome
from raftnet.client.calls.dequeues import dequeue_once
from tests.cluster.jobs.verdict import tick_problems
from tests.support import launch, timelimits
from tests.support.steadyleader import STEADY_LEADER
from tools.processes import LocalCluster, die_with_parent, wait_until

# The small sizes still exceed what a leader does in one entry: 1,000 waiters and 100 ticks.
BACKLOG, WAITERS, SCHEDULES, EVERY_S = (
    (1_000_000, 10_000, 10_000, 10)
    if timelimits.VARIABLE in os.environ
    else (10_000, 2_500, 300, 2)
)
CONSUMERS = 8
SAMPLES = 100
PAUSE_S = 0.05  # between samples, so that the pool is idle again
WAIT_S = 240
_BATCH = 1_000
_WAVE = 50  # calls that are sent at once, and may arrive in any order


class LoadTest(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(
            LocalCluster(3, arguments=STEADY_LEADER, status_s=WAIT_S)
        ).start(WAIT_S)
        self.client = self.enterContext(Client(self.cluster.addresses, WAIT_S))
        self.queue = self.client.queue("jobs")

    @contextlib.contextmanager
    def without_elections(self, what):
        before = self.cluster.leader(WAIT_S).status().term
        yield
        after = max(status.term for status in self.cluster.statuses().values())
        timelimits.at_most(f"elections {what}", after - before, 0)

    def fill(self, count, group=None):
        for start in range(0, count, _BATCH):
            self.queue.enqueue_batch(
                json=list(range(start, min(count, start + _BATCH))), group=group
            )

    def consume_together(self, consume):
        """Call the function in each consumer's thread, and return all that the calls return."""
        with ThreadPoolExecutor(CONSUMERS) as threads:
            calls = [threads.submit(consume) for _ in range(CONSUMERS)]
        return [each for call in calls for each in call.result()]

    def test_a_large_group_hides_no_other(self):
        with self.without_elections(f"while one group gets {BACKLOG:,} messages"):
            self.fill(BACKLOG, "large")
        (first,) = self.queue.lease(WAIT_S)
        self.queue.enqueue("other", group="small")
        self.assertEqual(self.queue.describe().behind, BACKLOG - 1)
        self.assertEqual(first.ack(), Outcome.DONE)
        self.assertEqual(
            [(each.group, each.text) for each in self.queue.lease(WAIT_S, 10)],
            [("small", "other"), ("large", "1")],
        )

    def test_one_ack_serves_all_waiters_in_order(self):
        self.queue.enqueue("holds the group", group="one")
        (holder,) = self.queue.lease(3600)
        self.fill(WAITERS, "one")

        async def wait_and_ack():
            async with AsyncClient(self.cluster.addresses, WAIT_S) as client:
                # One ack frees all waiting DEQUEUEs, but an AsyncQueue would wait with leases.
                dequeue, waves = dequeue_once(b"jobs", 1, WAIT_S), []
                while len(waves) * _WAVE < WAITERS:
                    waves.append(asyncio.gather(*(client._perform(dequeue) for _ in range(_WAVE))))
                    await asyncio.to_thread(
                        wait_until,
                        lambda: self.queue.describe().waiting == len(waves) * _WAVE,
                        WAIT_S,
                        "the dequeues wait",
                    )
                with self.without_elections(f"when one ack frees {WAITERS:,} waiting dequeues"):
                    self.assertEqual(await client.ack(holder.receipt), [Outcome.DONE])
                    return await asyncio.gather(*waves)

        self.assertEqual(
            [
                number
                for wave in asyncio.run(wait_and_ack())
                for number in sorted(message.json() for (message,) in wave)
            ],
            list(range(WAITERS)),
        )
        self.cluster.wait_settled(WAIT_S)  # it compares the digests

    def test_many_ticks_in_one_second_come_once_each(self):
        async def set_schedules():
            async with AsyncClient(self.cluster.addresses, WAIT_S) as client:
                queue = client.queue(self.queue.name)
                for start in range(0, SCHEDULES, _WAVE):
                    await asyncio.gather(
                        *(
                            queue.schedule(f"s{each}", f"[{each}, {{tick}}]", every_s=EVERY_S)
                            for each in range(start, start + _WAVE)
                        )
                    )

        asyncio.run(set_schedules())
        wait_until(
            lambda: all(each.next for each in self.client.schedules()),
            WAIT_S,
            "all schedules are planned",
        )
        first = max(each.next for each in self.client.schedules())
        last, ticks, finished = first + EVERY_S, defaultdict(list), set()
        with self.without_elections(f"when {SCHEDULES:,} ticks are due in one second"):
            while len(finished) < SCHEDULES:
                self.assertLess(time.time(), last + WAIT_S, "some schedules do not tick")
                for message in self.queue.dequeue_many(_BATCH, wait_s=1):
                    number, tick = message.json()
                    ticks[number].append(tick)
                    if tick >= last:
                        finished.add(number)
        self.assertEqual(
            [
                problem
                for each in ticks.values()
                for problem in tick_problems(each, first, last, EVERY_S)
            ],
            [],
        )

    def test_consumers_never_hold_more_than_max_leased(self):
        count, lock, held, sizes = 400, threading.Lock(), set(), []
        all_four = threading.Barrier(4, timeout=WAIT_S)
        self.queue.configure(max_leased=4)
        self.fill(count)

        def consume():
            # A message is in `held` only while its lease is certainly valid.
            while len(sizes) < count and not all_four.broken:
                for message in self.queue.lease(3600, wait_s=0.1):
                    with lock:
                        held.add(message.id)
                        sizes.append(len(held))
                    all_four.wait()
                    leased = self.queue.describe().leased
                    with lock:
                        held.remove(message.id)
                    yield message.json(), message.ack(), leased

        numbers, outcomes, leased = zip(
            *self.consume_together(lambda: list(consume())), strict=True
        )
        self.assertEqual((max(sizes), max(leased)), (4, 4))
        self.assertEqual((sorted(numbers), set(outcomes)), (list(range(count)), {Outcome.DONE}))

    @timelimits.only_measured
    def test_consumers_share_a_rate(self):
        self.queue.configure(rate=100)
        self.fill(2_000)
        end = time.monotonic() + 10

        def consume():
            while (message := self.queue.dequeue(WAIT_S, WAIT_S)) and time.monotonic() < end:
                yield message.ack()

        count = len(self.consume_together(lambda: list(consume())))
        name = f"messages for {CONSUMERS} consumers in 10 s with --rate 100"
        timelimits.at_least(name, count, 950)
        timelimits.at_most(name, count, 1_011)

    @timelimits.only_measured
    def test_a_result_comes_soon(self):
        launch.start(
            self,
            self.cluster.addresses,
            "work",
            "tests.cluster.jobs.workers:square",
            "--quiet",
            "-q",
            self.queue.name,
            preexec_fn=die_with_parent,
        )
        self.assertEqual(self.queue.submit(json=3).result(WAIT_S), 9)

        def milliseconds(call, *arguments):
            time.sleep(PAUSE_S)
            began = time.monotonic()
            call(*arguments)
            return 1000 * (time.monotonic() - began)

        def run_job(number):
            self.assertEqual(self.queue.submit(json=number).result(WAIT_S), number**2)

        samples = [
            (
                milliseconds(self.client.queue("plain").enqueue, str(number)),
                milliseconds(run_job, number),
            )
            for number in range(SAMPLES)
        ]
        enqueue_ms, job_ms = map(statistics.median, zip(*samples, strict=True))
        timelimits.at_most(
            f"submit to result through an idle pool ({job_ms:.1f} ms) against one "
            f"enqueue ({enqueue_ms:.1f} ms), medians",
            job_ms / enqueue_ms,
            10,
            "times",
        )

    @timelimits.only_measured
    def test_ticks_are_on_time(self):
        self.queue.schedule("second", "{tick}", every_s=1)
        late_ms = []
        for _ in range(SAMPLES):
            tick = self.queue.dequeue(WAIT_S).json()
            late_ms.append(1000 * (time.time() - tick))
        timelimits.at_most(
            f"from a tick's time to its consumer, p99 of {SAMPLES}",
            statistics.quantiles(late_ms, n=100, method="inclusive")[-1],
            100,
            "ms",
        )


if __name__ == "__main__":
    unittest.main()
