"""World: one seed. A pool with random options meets random faults, and then has to end."""

import functools
import math
import random
from unittest import mock

from raftnet.client.calls import dequeues
from raftnet.client.workers.attempts import CRASH
from raftnet.client.workers.core.actions import Cancel, Describe, Lease, Order, Poll
from raftnet.client.workers.core.core import PoolCore
from raftnet.client.workers.core.jobs import Settings
from raftnet.client.workers.pool.broker import Broker
from tests.workers.seeded.checks import Checks
from tests.workers.seeded.network import Clock, Network, Store
from tests.workers.seeded.workers import Process

LEASE_S = 1.5
GRACE_S = 1.0
LIMIT_S = 600.0
STEPS_MAX = 100_000


class World:
    """It does the work of the pool's supervisor and driver, and of the cluster's other clients."""

    def __init__(self, seed):
        self.chance = chance = random.Random(seed)
        self.clock = Clock()
        self.store = Store(self.clock)
        self._is_healthy = chance.random() < 0.25       # then no fault can cost a lease
        self.checks = Checks(self.store, self._is_healthy)
        self.queues = list("abcd"[:chance.randint(1, 4)])
        self.durations_s = chance.choice([[0.001], [0.001, 0.001, 0.3], [0.001, 0.05, 0.5, 2.5]])
        self._network = Network(self.clock, self.store, chance,
                                {queue: chance.randrange(2) for queue in self.queues})
        self.core = PoolCore(Settings(
            self.queues, chance.randint(1, 3), chance.choice([1, 1, 4]), chance.choice([1, 1, 6]),
            LEASE_S, chance.choice([None, 2.0]), chance.random() < 0.5, GRACE_S), self._network)
        if seed % 4 == 2:       # these seeds also have longer backlogs of mostly quick jobs
            self.core.settings.auto_prefetch, self.core.settings.prefetch = True, 1
            self.durations_s += [0.001] * 40
        self._broker = Broker(self.core, self._network, self.checks, lambda: self.clock.now)
        self._jobs_max = chance.choice([math.inf, math.inf, 3])
        self._processes, self._requests = {}, []
        self._wake_at = self._kill_at = math.inf
        self._stalled_until, self._backlog = 0.0, []

    def run(self):
        """Raise AssertionError if a rule is broken. Returns how often each case has occurred."""
        with mock.patch.object(dequeues, "clock", lambda: self.clock.now):
            self._run()
        return self.checks.seen

    def _run(self):
        chance, core = self.chance, self.core
        for queue in self.queues:
            self.store.queue(queue).configure(delivery_limit=3, backoff=0, **chance.choice(
                [{}, {}, {}, {"rate": "20/s"}, {"max_leased": 2}]))
            self._submit()
        for _ in range(core.settings.processes):
            self._spawn()
        self._tick()
        self._inject_faults()
        if core.settings.burst:
            self._until(lambda: core.is_stopping, "a burst does not end")
        else:
            self._until(lambda: core.is_stopping or self._is_idle(), "messages are left")
            if not core.is_stopping:
                self._check_slots()
                self._shut_down()
        self._until(lambda: not (core.workers or core.jobs), "a shutdown does not end")
        assert not any(map(any, core.jobs.counts.values())), "a slot has leaked"
        assert not (self._is_healthy and self.checks.seen["STALE"]), "a healthy pool loses a lease"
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

    def _is_drained(self):
        return not any(found.ready or found.leased or found.behind
                       for found in (self.store.queue(queue).describe() for queue in self.queues))

    def _is_idle(self):
        return not (self.core.jobs or self._backlog) and self._is_drained()

    def _check_slots(self):
        """An idle pool must wait at each queue, and be able to fill its workers again."""
        settings, end = self.core.settings, self.clock.now + 4
        self._until(lambda: self.clock.now > end, "time stands still")
        assert not self._is_healthy or self.core.polling.wake_at == math.inf, "an idle pool polls"
        assert {each.queue for each in self._requests if isinstance(each, Lease)} == set(
            self.queues), "an idle pool ignores a queue"
        slots = sum(min(settings.concurrency, each.jobs_left) for each in self.core.workers)
        queue = self.store.queue(self.chance.choice(self.queues))
        queue.configure(rate=0, max_leased=0)
        self.durations_s, settings.time_limit_s = None, None
        self.checks.submitted += [queue.submit("") for _ in range(slots)]
        self._until(lambda: sum(len(each.running) for each in self._processes.values()) == slots,
                    "a slot has leaked")

    # --- faults

    def _inject_faults(self):
        chance = self.chance
        faults = [self._crash, self._cancel, self._stop, self._stop, self._change_prefetch]
        if not self._is_healthy:
            faults += [self._submit, self._submit, self._stall, self._outage, self._take_lease,
                       self._purge_and_stop]
            self._network.is_lossy = True
        end = self.clock.now + chance.choice([0.3, 3.0, 6.0])
        for _ in range(chance.randint(0, 12)):
            self.clock.at(chance.uniform(1, end), chance.choice(faults))
        if chance.random() < 0.3:
            self.clock.at(chance.uniform(1, end), self.in_pool, self._shut_down)
        self._until(lambda: self.clock.now > end, "time stands still")
        self._network.is_lossy = False

    def _submit(self):
        most = 80 if self.core.settings.auto_prefetch else 8
        for queue in self.chance.choices(self.queues, k=self.chance.randint(1, most)):
            self.checks.submitted.append(self.store.queue(queue).submit(
                "", group=self.chance.choice([None, None, "g"])))

    def _cancel(self):
        if (job := self.chance.choice(self.checks.submitted)).cancel():
            self.checks.cancelled.add(job.id)
            self.checks.seen["cancelled"] += 1

    def _stop(self):
        """Cancel a job with `running`, usually one that the pool has."""
        held = {job.message.id for jobs in self.core.jobs.by_state for job in jobs}
        jobs = [job for job in self.checks.submitted if job.id in held] or self.checks.submitted
        self.checks.requested.add((job := self.chance.choice(jobs)).id)
        if job.cancel(running=True):
            self.checks.cancelled.add(job.id)
            if self._is_healthy:
                self.checks.last_deliveries.setdefault(job.id, self.store.last_delivery(job))
                self.clock.after(GRACE_S + 1.5, self._check_stopped, job)

    def _check_stopped(self, job):
        assert job.state() != "pending" or self.core.is_stopping, "a cancelled job does not end"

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

    def _crash(self):
        if self._processes:
            self.chance.choice(list(self._processes.values())).die()

    def _change_prefetch(self):
        self.core.settings.prefetch = self.chance.choice([1, 3, 12])

    def _stall(self):
        self._stalled_until = max(self._stalled_until, self.clock.now + self.chance.uniform(0, 3))
        self.clock.at(self._stalled_until, self.in_pool, lambda: None)

    def _outage(self):
        shard = self._network.shard_of(self.chance.choice(self.queues))
        self._network.down_until[shard] = self.clock.now + self.chance.uniform(0, 3)

    def _take_lease(self):
        for lease in self.store.queue(self.chance.choice(self.queues)).leases()[1]:
            self.store.nack((lease.id, lease.delivery))

    # --- the pool

    def in_pool(self, event, *arguments):
        """Pass an event to the pool and let it act, as soon as it is not stalled."""
        self._backlog.append(functools.partial(event, *arguments))
        if self.clock.now >= self._stalled_until:
            while self._backlog:
                self._backlog.pop(0)()
            self._turn()

    def _turn(self):
        core, now = self.core, self.clock.now
        for action in core.act(now):
            self.checks.action(action, self._processes.values(), core.is_stopping)
            if not isinstance(action, Order):
                self._send(action)
            elif action.worker in self._processes:
                self._processes[action.worker].obey(action.verb, action.job, action.cause)
        if core.jobs.extras:
            self.checks.seen["extras"] += 1
        assert core.wake_at > now, "the pool is spinning"
        assert now < self._kill_at + 0.02 or all(
            each.is_killed or not each.running for each in self._processes.values()
        ), "a job outlives the grace time"
        if not now < self._wake_at <= core.wake_at:
            self._wake_at = core.wake_at
            self.clock.at(core.wake_at, self.in_pool, lambda: None)
        if core.settings.burst and core.leasing.is_exhausted and not core.is_stopping:
            assert not self._is_healthy or self._is_drained(), "a burst ends too early"
            self._shut_down()

    def _send(self, request):
        def deliver(resume, *arguments):
            if not (isinstance(request, Lease) and self.core.is_stopping):      # else cancelled
                resume(*arguments)

        def on_end():
            self._requests.remove(request)
            self.checks.answered(request)

        queues = ([request.queue] if isinstance(request, Lease | Poll | Cancel | Describe)
                  else [job.message.queue for job in request.jobs])
        assert len(set(map(self._network.shard_of, queues))) == 1, "a request needs two shards"
        self._requests.append(request)
        in_pool = functools.partial(self.in_pool, deliver)
        self.clock.after(0, in_pool, lambda: self._network.run(
            self._broker.perform(request), queues, in_pool, on_end))

    def _shut_down(self):
        if not self.core.is_stopping:
            self._kill_at = self.clock.now + self.chance.choice([0.0, 0.3, 5.0])
            self.core.shut_down(self._kill_at)
            self.clock.after(0, self.in_pool, lambda: None)

    def _spawn(self):
        def add():
            self._processes[process.worker] = process
            self.core.add_worker(process.worker)

        process = Process(self, self._jobs_max)
        self.clock.after(self.chance.choice([0.01, 0.4]), self.in_pool, add)

    def on_exit(self, process):
        del self._processes[process.worker]
        self.core.exited(process.worker, Exception(f"{CRASH}crashed"), self.clock.now)
        if not self.core.is_stopping:
            self._spawn()
