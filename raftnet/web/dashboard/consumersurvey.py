"""Survey: all consumers of a cluster and their states, for the Workers view.

Between two short jobs a consumer has neither a lease nor a wait (consumerreads.py). So a *survey*
remembers the consumers of its earlier reads for a while. Worker pools and Celery workers also
report their own state in their *figures*.

All dashboards share one survey. Each refresh reads a bounded number of leases and waits of the
busiest queues. If there are more, it also continues a sweep through the others. After a
slow refresh, the next one starts later. `stream.report` is the newest poll of the cluster.
"""

import asyncio
import time
from collections import Counter, defaultdict
from dataclasses import replace
from math import inf

from raftnet.client.aio.client import AsyncClient
from raftnet.client.values.checks import to_bytes
from raftnet.report.jsonforms import Object
from raftnet.web.dashboard import consumerreads as reads
from raftnet.web.dashboard.consumerreads import COLUMNS, Activity, Consumer, Held, Reading
from raftnet.web.dashboard.consumersweep import Sweep
from raftnet.web.dashboard.stream import Stream
from raftnet.workers.activity.figures.poolfigures import Figures, PoolInfo

BETWEEN_JOBS_S = 10  # an unseen consumer stays busy this long, if its queue is active
REMEMBERED_S = 30  # how long an unseen consumer stays in the view, unless it has figures
_JUST_ENDED_S = 3  # a shorter job without a lease has probably ended since its report
_CONTACT_S = 3  # a consumer's last contact is unknown if it held an older lease
_REMEMBERED_MAX = 10_000  # pairs of a consumer and a queue
_FIRST_ROUND_STEPS = 4  # of the sweep in one refresh, while the user waits for the whole list
_FRESH_S = 0.9  # a little less than the time between two requests of a dashboard
_PAUSE_FACTOR = 10  # the pause after a refresh, as a multiple of its duration
_PAUSE_MAX_S = 10

type Activities = dict[Consumer, dict[bytes, Activity]]


class Survey:
    """The consumers of one cluster."""

    def __init__(self) -> None:
        self.time = 0.0  # when the survey was last read, in seconds since 1970
        self.consumers: Activities = {}
        self.rates: dict[bytes, float] = {}  # deliveries per second at this moment, by queue
        self.statistics: dict[bytes, Object] = {}  # the leader's, by queue
        self.figures = Figures()
        self.sweep: Sweep | None = None  # only while the busiest queues are not all
        self._pools: dict[Consumer, PoolInfo] = {}
        self._last_seen: dict[bytes, float] = {}  # when each queue last had a consumer
        self._lock = asyncio.Lock()
        self._fresh_until = -inf

    async def refresh(self, stream: Stream, client: AsyncClient) -> None:
        """Read the leases and waits, unless that was done a moment ago."""
        async with self._lock:
            if time.monotonic() >= self._fresh_until:
                leader = await stream.leader()
                began = time.monotonic()
                await self._read(stream, client, leader)
                now = time.monotonic()
                pause_s = min(_PAUSE_FACTOR * (now - began), _PAUSE_MAX_S)
                self._fresh_until = max(began + _FRESH_S, now + pause_s)

    async def _read(self, stream: Stream, client: AsyncClient, leader: str) -> None:
        """Read the leases and waits of the active queues from the leader, and store the result."""
        # One page has the queues with the most leases, and the other those with the most waits.
        pages = await asyncio.gather(
            *(stream.observer.queues(reads.QUEUES_MAX, column) for column in COLUMNS)
        )
        statistics = reads.statistics_by_name(pages)
        rates = {
            name: queue["momentary_rates"]["delivered"] or 0 for name, queue in statistics.items()
        }

        # The statistics are up to a second old, so a queue that showed only leases may have waits
        # by now, or the reverse. Therefore read both from every active queue.
        active = self._active_queues(statistics, rates)
        leases_max = shares({name: queue["leased"] or 0 for name, queue in active.items()})
        waits_max = shares({name: queue["waiting"] or 0 for name, queue in active.items()})
        now = time.time()
        results = await asyncio.gather(
            *(
                reads.read_queue(client, leader, name, leases_max[name], waits_max[name])
                for name in active
            )
        )
        readings = dict(zip(active, results, strict=True))

        whole = {
            name
            for name, reading in readings.items()
            if not reading.after and reading.waits.total() < waits_max[name]
        }
        if len(whole) < len(readings) or any(map(reads.has_more, pages, COLUMNS)):
            statistics = await self._continue_sweep(stream, client, leader, whole) | statistics
        else:
            self.sweep = None
        self.rates = rates
        self.statistics = statistics
        self.note(now, readings, stream.report.look.figures if stream.report else None)

    async def _continue_sweep(
        self, stream: Stream, client: AsyncClient, leader: str, whole: set[bytes]
    ) -> dict[bytes, Object]:
        """Continue the sweep, and return the statistics of its queues. `whole` has the queues
        that were just read completely."""
        sweep = self.sweep
        if sweep is None or time.time() - self.time > REMEMBERED_S:  # no dashboard has asked
            sweep = Sweep()
        self.sweep = None  # if the step fails, other reads of that sweep may still be running
        for _ in range(_FIRST_ROUND_STEPS):
            await sweep.step(stream.observer, client, leader, whole)
            if sweep.is_complete:
                break
        for name in whole:
            sweep.activities.pop(name, None)
        self.sweep = sweep
        return sweep.statistics

    def _active_queues(
        self, statistics: dict[bytes, Object], delivery_rates: dict[bytes, float]
    ) -> dict[bytes, Object]:
        """Return the statistics of the queues that have leases, waits, deliveries or a remembered
        consumer."""
        remembered: set[bytes] = set()
        for activities in self.consumers.values():
            remembered.update(activities.keys())  # the names of its queues
        return {
            name: queue
            for name, queue in statistics.items()
            if queue["leased"] or queue["waiting"] or delivery_rates[name] or name in remembered
        }

    def note(
        self, now: float, queues: dict[bytes, Reading], figures: Figures | None = None
    ) -> None:
        """Replace the activities by each queue's current leases and waits. Named consumers that
        were seen recently, or have figures, are kept without their messages."""
        self.figures = figures or Figures()
        _add_unleased_jobs(queues, self.figures)
        consumers: Activities = defaultdict(dict)
        for queue, reading in queues.items():
            activities: dict[Consumer, Activity] = {}
            reading.add_to(activities, now)
            # Consumers take turns. If each gets a message per second, then it is waiting only
            # between two short jobs, and counts as busy.
            is_served = self.rates.get(queue, 0) >= _count_waiting_consumers(reading.waits)
            for consumer, activity in activities.items():
                activity.is_served = is_served and activity.waits > 0
                consumers[consumer][queue] = activity
        if self.sweep:
            _add_swept(consumers, self.sweep)
        for consumer, queue, earlier in self._recently_seen(now):
            consumers[consumer].setdefault(queue, Activity(earlier.seen, earlier.contact))

        self._last_seen = {}
        for by_queue in consumers.values():
            for queue, activity in by_queue.items():
                self._last_seen[queue] = max(activity.seen, self._last_seen.get(queue, -inf))
        self._add_pools(consumers)
        self.time = now
        self.consumers = dict(consumers)

    def _add_pools(self, consumers: Activities) -> None:
        """Note the pools in the figures, and list each in its queues unless it has exited."""
        # A restarted container has the name of its predecessor, so the newest pool counts.
        oldest_first = sorted(self.figures.pools(), key=lambda pool: -pool.age_s)
        self._pools = {Consumer("named", pool.name.encode()): pool for pool in oldest_first}
        for consumer, pool in self._pools.items():
            if pool.state != "exited":
                for queue in pool.queues:
                    consumers[consumer].setdefault(to_bytes(queue), Activity(seen=0.0))

    def _recently_seen(self, now: float) -> list[tuple[Consumer, bytes, Activity]]:
        """Return the activities of named consumers that are recent enough to be remembered."""
        recent = []
        for consumer, activities in self.consumers.items():
            for queue, activity in activities.items():
                if consumer.kind == "named" and now - activity.seen <= REMEMBERED_S:
                    recent.append((consumer, queue, activity))
        recent.sort(key=lambda each: -each[2].seen)
        return recent[:_REMEMBERED_MAX]

    def state(self, consumer: Consumer) -> str:
        """Return "busy", "idle", or "absent" for a consumer that neither works nor waits. A waiting
        consumer is busy too if its queue delivers enough to keep all waiters at work (`is_served`).

        A pool may also be "silent" or "exited", as in `raftnet tasks --pools`. Its leases say
        nothing then, because they outlast it."""
        activities = self.consumers[consumer]
        pool = self._pools.get(consumer)
        if pool and pool.state == "silent":
            return pool.state
        if pool and pool.state == "exited":
            # A later contact is from a successor with the same name, which has no figures.
            contact = max(activity.contact for activity in activities.values())
            if contact <= self.reported(consumer) + _CONTACT_S:
                return pool.state
        if any(activity.held or activity.is_served for activity in activities.values()):
            return "busy"
        if any(activity.waits for activity in activities.values()):
            return "idle"
        # The consumer has neither a lease nor a wait, but it may be between two short jobs. Assume
        # so if one of its queues is delivering messages, and no other consumer was seen there much
        # more recently.
        for queue, activity in activities.items():
            is_recent = self._last_seen.get(queue, inf) - activity.seen <= BETWEEN_JOBS_S
            if self.rates.get(queue) and is_recent:
                return "busy"
        return "absent"

    def reported(self, consumer: Consumer) -> float:
        """Return the Unix time of a pool's newest report, or 0 for any other consumer."""
        pool = self._pools.get(consumer)
        if pool is None:
            return 0.0
        return self.figures.read_at - pool.age_s

    def last_contact(self, consumer: Consumer) -> float | None:
        """Return the Unix time of a consumer's last report, wait or delivery. Return None if it has
        no figures and held a lease for a while after that, because it may have been alive then."""
        activities = self.consumers[consumer].values()
        contact = max(activity.contact for activity in activities)
        if consumer in self._pools:
            return max(contact, self.reported(consumer))
        if max(activity.seen for activity in activities) - contact > _CONTACT_S:
            return None
        return contact


def _add_swept(consumers: Activities, sweep: Sweep) -> None:
    """Add the sweep's activities. They also complete the counts of a partly read queue."""
    for queue, activities in sweep.activities.items():
        for consumer, swept in activities.items():
            activity = consumers[consumer].get(queue, swept)
            consumers[consumer][queue] = replace(
                activity,
                held=activity.held or swept.held,
                held_count=max(activity.held_count, swept.held_count),
                waits=max(activity.waits, swept.waits),
            )


def _count_waiting_consumers(waits: Counter[Consumer]) -> int:
    """Return how many consumers wait. A named consumer counts once, however many waits it has.
    Every other wait counts as one consumer."""
    total = 0
    for consumer, count in waits.items():
        if consumer.kind == "named":
            total += 1
        else:
            total += count
    return total


def _add_unleased_jobs(readings: dict[bytes, Reading], figures: Figures) -> None:
    """Add to `readings` the jobs that keep a worker busy without a lease: those that were purged or
    have lost their lease, and the tasks that Celery acknowledges at their start. They are found in
    `figures`, the statistics that worker pools publish."""
    leased_jobs = set()
    for reading in readings.values():
        for consumer, held in reading.leases:
            leased_jobs.add((consumer, held.id))

    for queue_name, pool, _ in figures.records:
        queue = to_bytes(queue_name)
        consumer = Consumer("named", pool.name.encode())
        for job in pool.running:
            if (consumer, job.id) in leased_jobs:
                continue
            # A short job without a lease has probably just ended. Include it only if the pool
            # reports its lease as lost.
            if job.seconds > _JUST_ENDED_S or job.state == "lost":
                since = figures.read_at - job.seconds
                held = Held(since, job.id, job.attempt, queue, task=job.task, task_id=job.task_id)
                reading = readings.setdefault(queue, Reading([], Counter()))
                reading.leases.append((consumer, held))


def shares(counts: dict[bytes, int]) -> dict[bytes, int]:
    """Divide READ_MAX among the queues, and return how many leases or waits to read from each.
    `counts` has the number that each queue had a moment ago. A queue that needs less than an equal
    share leaves the remainder to the larger queues."""
    remaining = reads.READ_MAX
    limits = {}
    smallest_first = sorted(counts, key=counts.__getitem__)
    for position, name in enumerate(smallest_first):
        queues_left = len(counts) - position
        equal_share = remaining // queues_left
        limits[name] = max(1, min(reads.read_limit(counts[name]), equal_share))
        remaining -= limits[name]
    return limits
