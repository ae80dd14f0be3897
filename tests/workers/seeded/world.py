"""World: one seed. Pools with random options meet random faults, and then have to end."""

import math
import random
from unittest import mock

from raftnet.client.calls import dequeues
from tests.workers.seeded.checks import Checks
from tests.workers.seeded.network import Clock, Store
from tests.workers.seeded.pool import GRACE_S, Pool

LIMIT_S = 600.0
STEPS_MAX = 100_000


class World:
    """The cluster, its pools and its other clients. Every third seed has several pools."""

    def __init__(self, seed):
        self.chance = chance = random.Random(seed)
        self.clock = Clock()
        self.store = Store(self.clock)
        self.is_healthy = chance.random() < 0.25  # then no fault can cost a lease
        self.checks = Checks(self.store, self.is_healthy)
        self.queues = list("abcd"[: chance.randint(1, 4)])
        self.durations_s = chance.choice([[0.001], [0.001, 0.001, 0.3], [0.001, 0.05, 0.5, 2.5]])
        self.shards = {queue: chance.randrange(2) for queue in self.queues}
        count = chance.randint(2, 4) if seed % 3 == 0 else 1
        self._pools = [Pool(self, may_burst=count == 1) for _ in range(count)]
        self._first = self._pools[0]  # the only pool that may stop early
        if seed % 4 == 2:  # these seeds also have longer backlogs of mostly quick jobs
            self._first.core.settings.auto_prefetch = True
            self._first.core.settings.prefetch = 1
            self.durations_s += [0.001] * 40

    def run(self):
        """Raise AssertionError if a rule is broken. Returns how often each case has occurred."""
        with mock.patch.object(dequeues, "clock", lambda: self.clock.now):
            self._run()
        return self.checks.seen

    def _run(self):
        chance, core = self.chance, self._first.core
        for queue in self.queues:
            self.store.queue(queue).configure(
                delivery_limit=3,
                backoff=0,
                **chance.choice([{}, {}, {}, {"rate": "20/s"}, {"max_leased": 2}]),
            )
            self._submit()
        for pool in self._pools:
            pool.start()
        self._tick()
        self._inject_faults()
        if core.settings.burst:
            self._until(lambda: core.is_stopping, "a burst does not end")
        else:
            self._until(lambda: core.is_stopping or self._is_idle(), "messages are left")
            if not core.is_stopping:
                self._check_idle_pools()
                self._check_slots()
                self._check_full_pools()
        for pool in self._pools:
            pool.shut_down()
        cores = [pool.core for pool in self._pools]
        self._until(
            lambda: not any(core.workers or core.jobs for core in cores), "a shutdown does not end"
        )
        for core in cores:
            assert not any(map(any, core.jobs.counts.values())), "a slot has leaked"
        assert not (self.is_healthy and self.checks.seen["STALE"]), "a healthy pool loses a lease"
        self.checks.ended(self.queues)

    def _until(self, condition, problem):
        for _ in range(STEPS_MAX):
            if condition():
                return
            assert self.clock.now < LIMIT_S, problem
            self.clock.step()
        raise AssertionError(f"{problem}, and the pool is spinning")

    def _tick(self):
        self.store.expire()
        self.clock.after(0.1, self._tick)

    def is_drained(self):
        return not any(
            found.ready or found.leased or found.behind
            for found in (self.store.queue(queue).describe() for queue in self.queues)
        )

    def _is_idle(self):
        return all(pool.is_idle for pool in self._pools) and self.is_drained()

    def _let_pass(self, seconds):
        end = self.clock.now + seconds
        self._until(lambda: self.clock.now > end, "time stands still")

    def _check_idle_pools(self):
        """An idle pool must wait at each queue, and send nothing else."""
        self._let_pass(4)
        for pool in self._pools:
            is_polling = pool.core.polling.wake_at < math.inf
            assert not (self.is_healthy and is_polling), "an idle pool polls"
            assert pool.awaited_queues == set(self.queues), "an idle pool ignores a queue"

    def _check_slots(self):
        """The pools must be able to fill their workers again, with jobs that never end."""
        self.durations_s = None
        slots = 0
        for pool in self._pools:
            settings = pool.core.settings
            settings.time_limit_s = None
            slots += sum(min(settings.concurrency, each.jobs_left) for each in pool.core.workers)
        self._submit_unlimited(sum(pool.core.capacity() for pool in self._pools))
        self._until(lambda: sum(pool.running for pool in self._pools) == slots, "a slot has leaked")

    def _check_full_pools(self):
        """Beside full pools, a new message must go straight to an idle pool."""
        self._until(
            lambda: all(len(pool.core.jobs) == pool.core.capacity() for pool in self._pools),
            "a slot has leaked",
        )
        idle = Pool(self, may_burst=False)
        idle.start()
        self._let_pass(1)
        assert not any(pool.awaited_queues for pool in self._pools), "a full pool keeps waiting"
        self._pools.append(idle)
        requeues = self.checks.seen["Requeue"]
        self._submit_unlimited(1)
        self._until(lambda: idle.running, "an idle pool gets no job")
        assert self.checks.seen["Requeue"] == requeues, "a full pool holds up a job"

    def _submit_unlimited(self, count):
        queue = self.store.queue(self.chance.choice(self.queues))
        queue.configure(rate=0, max_leased=0)
        self.checks.submitted += [queue.submit("") for _ in range(count)]

    # --- faults

    def _inject_faults(self):
        chance = self.chance
        faults = []
        for pool in self._pools:
            faults += [pool.crash, self._cancel, self._stop, self._stop, pool.change_prefetch]
            if not self.is_healthy:
                faults += [
                    self._submit,
                    self._submit,
                    pool.stall,
                    pool.outage,
                    self._take_lease,
                    self._purge_and_stop,
                ]
                pool.network.is_lossy = True
        end = self.clock.now + chance.choice([0.3, 3.0, 6.0])
        for _ in range(chance.randint(0, 12)):
            self.clock.at(chance.uniform(1, end), chance.choice(faults))
        if chance.random() < 0.3:
            self.clock.at(chance.uniform(1, end), self._first.in_pool, self._first.shut_down)
        self._until(lambda: self.clock.now > end, "time stands still")
        for pool in self._pools:
            pool.network.is_lossy = False

    def _submit(self):
        most = 80 if self._first.core.settings.auto_prefetch else 8
        for queue in self.chance.choices(self.queues, k=self.chance.randint(1, most)):
            self.checks.submitted.append(
                self.store.queue(queue).submit("", group=self.chance.choice([None, None, "g"]))
            )

    def _cancel(self):
        if (job := self.chance.choice(self.checks.submitted)).cancel():
            self.checks.cancelled.add(job.id)
            self.checks.seen["cancelled"] += 1

    def _stop(self):
        """Cancel a job with `running`, usually one that a pool has."""
        held = {
            job.message.id
            for pool in self._pools
            for jobs in pool.core.jobs.by_state
            for job in jobs
        }
        jobs = [job for job in self.checks.submitted if job.id in held] or self.checks.submitted
        self.checks.requested.add((job := self.chance.choice(jobs)).id)
        if job.cancel(running=True):
            self.checks.cancelled.add(job.id)
            if self.is_healthy:
                self.checks.last_deliveries.setdefault(job.id, self.store.last_delivery(job))
                self.clock.after(GRACE_S + 1.5, self._check_stopped, job)

    def _check_stopped(self, job):
        if not self._first.core.is_stopping:
            assert job.state() != "pending", "a cancelled job does not end"

    def _purge_and_stop(self):
        if self.chance.random() < 0.3:
            queue = self.store.queue(self.chance.choice(self.queues))
            self.checks.cancelled |= {each.id for each in queue.inspect(1000, state="all")[1]}
            queue.purge(leased=True)
            self._stop()

    def stop_runaway(self, job):
        """Cancel a job that would never end, whether or not it still has its lease."""
        self.checks.requested.add(job.message.id)
        self.checks.cancelled.add(job.message.id)
        self.store.queue(job.message.queue).cancel(job.message.id, running=True)

    def _take_lease(self):
        for lease in self.store.queue(self.chance.choice(self.queues)).leases()[1]:
            self.store.nack((lease.id, lease.delivery), 0)
