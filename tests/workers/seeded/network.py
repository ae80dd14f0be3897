"""Virtual time, and a fake of a pool's connection with late, lost and repeated requests."""

import functools
import heapq
import itertools
import math
import types

from raftnet.client import EntryKind
from raftnet.client.calls import returns
from raftnet.client.calls.operation import Command, follow, result_of
from raftnet.errors import NoAnswerError
from raftnet.raft.entry import encode_entry
from raftnet.tasks.testing.memory import MemoryClient
from raftnet.wire import commands, requests
from raftnet.wire.commands import Status
from raftnet.workers.pool.combined import Combined


class Clock:
    def __init__(self):
        self.now = 1.0
        self._events, self._order = [], itertools.count()

    def at(self, time, function, *arguments):
        heapq.heappush(self._events, (max(time, self.now), next(self._order), function, arguments))

    def after(self, seconds, function, *arguments):
        self.at(self.now + seconds, function, *arguments)

    def step(self):
        self.now, _, function, arguments = heapq.heappop(self._events)
        function(*arguments)


class Store(MemoryClient):
    """The state machine, with sessions and waiting leases."""

    def __init__(self, clock):
        self._clock, self._waiting = clock, {}
        self.sessions = itertools.count(1)
        super().__init__()

    def _apply(self, _, bodies):
        applied = self._machine.apply(
            encode_entry(
                self._machine.applied_index + 1,
                1,
                EntryKind.BATCH,
                commands.encode_batch(int(self._clock.now * 1000), bodies),
            )
        )
        for session, _, reply in applied.completions:
            self._waiting.pop(session)(reply)
        return applied.replies

    def expire(self):
        if (self.next_deadline_ms() or math.inf) <= self._clock.now * 1000:
            self.set_time(0)

    def request(self, session, sent, answer):
        """Execute a session's only request, or repeat its reply."""
        self.expire()
        reply = (
            self._machine.kept_reply(session, 1)
            or self._apply(0, [requests.encode_request(session, 1, 0, sent)])[0]
        )
        if reply is None:
            self._waiting[session] = answer
        else:
            answer(reply)

    def cancel_wait(self, session):
        """Do what the leader does when the session's connection closes."""
        if session in self._waiting:
            self._apply(
                0,
                [
                    requests.encode_request(
                        requests.INTERNAL_SESSION, 1, 0, [commands.encode_cancel(session, 1)]
                    )
                ],
            )

    def last_delivery(self, job):
        """Return the number of a job's current delivery, or 0."""
        return sum(each.delivery for each in self.queue(job._queue).inspect(id=job.id)[1])

    def is_leased(self, message):
        return message.delivery in self._machine.executor.leases.by_delivery


@types.coroutine
def _suspended(begin):
    return (yield begin)


class Network:
    """The methods of Cluster. A request waits while the shard of one of its queues is down."""

    def __init__(self, clock, store, chance, shards):
        self.shards, self.down_until = shards, dict.fromkeys(shards.values(), 0.0)
        self.is_sharded = len(self.down_until) > 1
        self.shard_of = shards.get
        self.client_state = store._client_state
        self.is_lossy = False
        self._clock, self._store, self._chance = clock, store, chance
        self._latency_s = chance.choice([0.0005, 0.002, 0.03])
        self._leases = {}  # the queue of each lease in flight, by its session

    def run(self, coroutine, queues, in_pool, on_end, value=None):
        """Run one of the broker's coroutines. `in_pool` delivers each reply."""
        try:
            begin = coroutine.send(value)
        except StopIteration:
            return on_end()
        resume = functools.partial(in_pool, self.run, coroutine, queues, in_pool, on_end)
        self._travel(queues, begin, functools.partial(self._travel, queues, resume))

    def _travel(self, queues, function, argument):
        up = max(self._clock.now, *(self.down_until[self.shards[queue]] for queue in queues))
        self._clock.at(up + self._chance.uniform(0, self._latency_s), function, argument)

    def _happens(self, share):
        return self.is_lossy and self._chance.random() < share

    def batch_writes(self, _):
        """Each request travels alone here, so that they arrive in any order."""

    def end_waits(self, queues):
        for session, queue in self._leases.items():
            if queue in queues and self.down_until[self.shards[queue]] <= self._clock.now:
                self._travel([queue], self._store.cancel_wait, session)

    async def try_once(self, call):
        found = await self.perform(call)
        if self._happens(0.1):
            raise NoAnswerError("the reply was lost", False)
        return found

    async def try_extension(self, command, _):
        return await self.try_once(lambda _: command)

    async def perform(self, call, _=True):
        if not isinstance(call, Combined):
            return await follow(call(self._store._caller), self._send)
        if self.is_sharded and self._happens(0.1):
            await _suspended(lambda answer: answer(None))
            return [(Status.MOVED, b"")] * len(call.commands)
        return (await self._exchange(call.commands)).results

    async def _send(self, request):
        if isinstance(request, Command):
            return result_of(request, await self._exchange([request.command]))
        return await _suspended(lambda answer: answer(self._store._ask(request)))

    async def _exchange(self, sent):
        session = next(self._store.sessions).to_bytes(16)
        if returns.takes(sent[0]):
            self._leases[session] = returns.queue_of(sent[0])
        send = functools.partial(self._store.request, session, sent)
        reply = await _suspended(send)
        while self._happens(0.05):  # the reply is lost, and the session asks again
            await _suspended(lambda answer: self._clock.after(self._chance.random(), answer, None))
            reply = await _suspended(send)
        self._leases.pop(session, None)
        return requests.decode_reply(reply)
