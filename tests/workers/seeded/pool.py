"""Pool: a real core and broker with random options, and their simulated supervisor and driver."""

import functools
import math

from raftnet.workers.attempts import CRASH
from raftnet.workers.core.actions import Cancel, Describe, EndWaits, Lease, Order, Poll
from raftnet.workers.core.core import PoolCore
from raftnet.workers.core.jobs import Settings
from raftnet.workers.pool.broker import Broker
from tests.workers.seeded.network import Network
from tests.workers.seeded.workers import Process

LEASE_S = 1.5
GRACE_S = 1.0


class Pool:
    def __init__(self, world, may_burst):
        self._world, self._clock, self._checks = world, world.clock, world.checks
        self._chance = chance = world.chance
        self.network = Network(world.clock, world.store, chance, world.shards)
        self.core = PoolCore(
            Settings(
                world.queues,
                chance.randint(1, 3),
                chance.choice([1, 1, 4]),
                chance.choice([1, 1, 6]),
                LEASE_S,
                chance.choice([None, 2.0]),
                may_burst and chance.random() < 0.5,
                GRACE_S,
            ),
            self.network,
        )
        self._broker = Broker(self.core, self.network, world.checks, lambda: world.clock.now)
        self._jobs_max = chance.choice([math.inf, math.inf, 3])
        self.processes, self._requests = {}, []
        self._wake_at = self._kill_at = math.inf
        self._stalled_until, self._backlog = 0.0, []

    @property
    def is_idle(self):
        return not (self.core.jobs or self._backlog)

    @property
    def awaited_queues(self):
        """The queues with a lease in flight."""
        return {request.queue for request in self._requests if isinstance(request, Lease)}

    @property
    def running(self):
        return sum(len(process.running) for process in self.processes.values())

    def start(self):
        for _ in range(self.core.settings.processes):
            self._spawn()

    # --- faults

    def crash(self):
        if self.processes:
            self._chance.choice(list(self.processes.values())).die()

    def change_prefetch(self):
        self.core.settings.prefetch = self._chance.choice([1, 3, 12])

    def stall(self):
        self._stalled_until = max(self._stalled_until, self._clock.now + self._chance.uniform(0, 3))
        self._clock.at(self._stalled_until, self.in_pool, lambda: None)

    def outage(self):
        shard = self.network.shard_of(self._chance.choice(self._world.queues))
        self.network.down_until[shard] = self._clock.now + self._chance.uniform(0, 3)

    # --- the driver and the supervisor

    def in_pool(self, event, *arguments):
        """Pass an event to the pool and let it act, as soon as it is not stalled."""
        self._backlog.append(functools.partial(event, *arguments))
        if self._clock.now >= self._stalled_until:
            while self._backlog:
                self._backlog.pop(0)()
            self._turn()

    def _turn(self):
        core, now = self.core, self._clock.now
        for action in core.act(now):
            self._checks.action(action, self.processes.values(), core.is_stopping)
            if not isinstance(action, Order):
                self._send(action)
            elif action.worker in self.processes:
                self.processes[action.worker].obey(action.verb, action.job, action.cause)
        if core.jobs.extras:
            self._checks.seen["extras"] += 1
        assert core.wake_at > now, "the pool is spinning"
        assert now < self._kill_at + 0.02 or all(
            each.is_killed or not each.running for each in self.processes.values()
        ), "a job outlives the grace time"
        if not now < self._wake_at <= core.wake_at:
            self._wake_at = core.wake_at
            self._clock.at(core.wake_at, self.in_pool, lambda: None)
        if core.settings.burst and core.leasing.is_exhausted and not core.is_stopping:
            assert not self._world.is_healthy or self._world.is_drained(), "a burst ends too early"
            self.shut_down()

    def _send(self, request):
        def deliver(resume, *arguments):
            if not (isinstance(request, Lease) and self.core.is_stopping):  # else cancelled
                resume(*arguments)

        def on_end():
            self._requests.remove(request)
            self._checks.answered(request)

        if isinstance(request, EndWaits):
            queues = []  # it waits for no shard
        elif isinstance(request, Lease | Poll | Cancel | Describe):
            queues = [request.queue]
        else:
            queues = [job.message.queue for job in request.jobs]
        assert len(set(map(self.network.shard_of, queues))) <= 1, "a request needs two shards"
        self._requests.append(request)
        in_pool = functools.partial(self.in_pool, deliver)
        self._clock.after(
            0,
            in_pool,
            lambda: self.network.run(self._broker.perform(request), queues, in_pool, on_end),
        )

    def shut_down(self):
        if not self.core.is_stopping:
            self._kill_at = self._clock.now + self._chance.choice([0.0, 0.3, 5.0])
            self.core.shut_down(self._kill_at)
            self._clock.after(0, self.in_pool, lambda: None)

    def _spawn(self):
        def add():
            self.processes[process.worker] = process
            self.core.add_worker(process.worker)

        process = Process(self._world, self, self._jobs_max)
        self._clock.after(self._chance.choice([0.01, 0.4]), self.in_pool, add)

    def on_exit(self, process):
        del self.processes[process.worker]
        self.core.exited(process.worker, Exception(f"{CRASH}crashed"), self._clock.now)
        if not self.core.is_stopping:
            self._spawn()
