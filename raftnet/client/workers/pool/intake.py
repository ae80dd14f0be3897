"""Intake: leases as many messages as the pool has room for, from its queues in turn.

Rules: a request for a queue that has messages does not wait, and reserves its share of the room. A
queue that was found empty gets a waiting request instead, so an idle pool sends nothing and starts
a job at once. Waiting requests of different queues count on the same room. If several are answered
together, the surplus runs next, or else goes back to its queue without using up an attempt or
its share of the queue's rate. An older cluster cannot give that share back, so there it stays.

The room of jobs that are being acknowledged is refilled by leases in the same request
(Replacement). The cluster executes the acknowledgement first, so the pool never has more leases
than room.

In a sharded store, the room of a queue that does not answer goes to the others (stalls.py). If its
messages arrive after that, they stay even as a surplus, or a slow shard would never get its turn.

A burst waits only at a queue whose limits hold ready messages back. A paused queue counts as empty.
"""

import asyncio
import math
from collections import deque
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Any

from raftnet.client.calls import leases
from raftnet.client.calls.consuming import EXTENDS
from raftnet.client.calls.dequeues import WAIT_PIECE_S
from raftnet.client.calls.heldleases import HeldLeases
from raftnet.client.calls.queues import describe
from raftnet.client.values.checks import milliseconds, queue_name
from raftnet.client.values.receipts import LeasedMessage, default_consumer, read_leased
from raftnet.client.values.statuses import is_too_old
from raftnet.client.workers.pool.cluster import Cluster
from raftnet.client.workers.pool.combined import Result
from raftnet.client.workers.pool.stalls import Stalls
from raftnet.config import MachineConfig
from raftnet.errors import RaftnetError, RefusedError
from raftnet.wire.commands import Status
from raftnet.wire.queuecommands import Setting, encode_lease, newest_form

Spawn = Callable[[Coroutine[Any, Any, None]], "asyncio.Task[None]"]
SURPLUS_S = 0.2             # how long a message that the pool has no room for is kept
_HELD_BACK_S = 0.5          # how long a burst waits before it checks that messages are still ready
_COUNT_MAX = MachineConfig().dequeue_count_max
_REPLACING_MAX = 16         # queues that one acknowledgement leases from


@dataclass(slots=True, eq=False)
class _Source:
    """One queue of the pool."""

    name: bytes
    requests: int = 0       # in flight
    awaited: int = 0        # the messages that its waiting requests ask for
    # If it was found empty: how many messages the pool had finished with when it asked.
    empty_after: int | None = None
    is_held_back: bool = False      # in a burst: a limit kept it from giving a ready message
    keeps_surplus: bool = False     # its last lease may have been overdue, or see _keep_rated


@dataclass(slots=True)
class Replacement:
    """The leases that follow an acknowledgement in its request, and the messages that they take."""

    queues: list[str]
    commands: list[bytes]
    found: list[LeasedMessage]


class Intake:
    """The leased messages of a pool. The caller takes them from `ready`, and reports each one to
    `finished` or `settled`, or puts it back. `spawn` starts a task, and calls `refill` when that
    has ended. `capacity` returns how many messages the pool has room for in all."""

    def __init__(self, cluster: Cluster, queues: list[str], processes: int, lease_s: float,
                 burst: bool, spawn: Spawn, capacity: Callable[[], int],
                 warn: Callable[[str], None]) -> None:
        self.ready: deque[LeasedMessage] = deque()
        self.leases = HeldLeases(lease_s, warn)
        self.stalls = Stalls(cluster, queues)
        self._cluster = cluster
        self._sources = {queue: _Source(queue_name(queue)) for queue in queues}     # in turn order
        self._processes = processes
        self._lease_s = lease_s
        self._lease_ms = milliseconds(lease_s, "lease_s")
        self._consumer = default_consumer().encode()
        self._burst = burst
        self._spawn = spawn
        self._find_capacity = capacity
        self._capacity = 0          # at the last refill
        self._lent = self._lent_jobs = 0    # the room of stalled queues then, and their jobs' part
        self._held = 0              # messages that are ready, running or being settled
        self._reserved = 0          # by leases that do not wait, and by releases
        self._finished = 0
        self._requests: set[asyncio.Task[None]] = set()
        self._surplus_timer: asyncio.TimerHandle | None = None
        self._can_release = True

    @property
    def held(self) -> int:
        """The number of messages that are ready, running or being settled."""
        return self._held

    @property
    def is_exhausted(self) -> bool:
        """Whether no job is left, and every queue was found empty after the last one ended."""
        return not self._held and not self._reserved and all(
            source.empty_after == self._finished and not source.is_held_back and not source.requests
            for source in self._sources.values())

    def finished(self) -> None:
        """Free the room of a message whose lease was lost."""
        self._held -= 1
        self._finished += 1

    def settled(self, queue: str) -> None:
        """Free the room of a message that was counted in `stalls.settling`."""
        self._held -= 1
        self._finished += 1
        self.stalls.settling[queue] -= 1
        if self.stalls.quiet:
            self.stalls.answered(queue)

    def recheck(self) -> None:
        """Ask the empty queues again if jobs are running or a queue is stalled. A burst needs
        this: it never waits."""
        for source in self._sources.values() if self._held or self.stalls.stalled else ():
            source.empty_after = None

    def stop(self) -> None:
        """Cancel the requests in flight. The connection returns any messages that they receive."""
        for request in self._requests:
            request.cancel()
        if self._surplus_timer is not None:
            self._surplus_timer.cancel()

    # --- leasing

    def refill(self) -> None:
        """Send lease requests until the pool would be full."""
        capacity = self._capacity = self._find_capacity()
        reserved, self._lent_jobs = self.stalls.lent() if self.stalls.stalled else (0, 0)
        self._lent = reserved + self._lent_jobs
        if self._held > capacity or self._surplus_timer is not None:
            self._watch_surplus()
        if self._burst and self._held + self._reserved == self._lent and not self._active():
            for source in self._sources.values():
                if source.empty_after != self._finished:    # a job may have enqueued another
                    source.empty_after = None
        while self._held + self._reserved < capacity + self._lent and self._ask_each():
            pass

    def _active(self) -> int:
        stalled = self.stalls.stalled
        return sum([source.empty_after is None and queue not in stalled
                    for queue, source in self._sources.items()])

    def _waits(self, source: _Source) -> bool:
        if self._burst:
            return source.is_held_back
        return source.empty_after is not None or len(self._sources) == 1

    def _lanes(self, rivals: int) -> int:
        """Return how many requests one of so many queues may have in flight."""
        return max(1, self._processes // rivals)

    def _ask_each(self) -> bool:
        """Give each queue one turn, and return whether any request was sent."""
        has_asked, active, stalled = False, self._active(), self.stalls.stalled
        for queue, source in list(self._sources.items()):
            is_empty = source.empty_after is not None
            waits = self._waits(source)
            rivals = len(self._sources) if waits else active
            room = self._capacity + self._lent - self._held - self._reserved - source.awaited
            if room <= 0 or is_empty and not waits or queue in stalled:
                continue
            lanes = self._lanes(rivals)
            if source.requests < lanes:
                count = min(room, math.ceil(self._capacity / (rivals * lanes)), _COUNT_MAX)
                self._ask(queue, count, waits)
                if stalled and not waits and self.stalls.expect(queue):
                    self._lent += count     # it keeps its turn, as it may have to return them
                else:
                    self._sources[queue] = self._sources.pop(queue)
                has_asked = True
        return has_asked

    def _ask(self, queue: str, count: int, waits: bool) -> None:
        source, stalls = self._sources[queue], self.stalls

        def account(sign: int) -> None:
            source.requests += sign
            if waits:
                source.awaited += sign * count
            else:
                self._reserved += sign * count
                stalls.reserved[queue] += sign * count

        async def lease() -> None:
            finished = self._finished
            wait_s = (_HELD_BACK_S if self._burst else WAIT_PIECE_S) if waits else 0
            try:
                found = await self._cluster.perform(lambda caller: leases.lease(
                    caller, source.name, self._lease_s, count, wait_s, None))
                has_more = bool(found) or self._burst and await self._recheck_empty(source)
            finally:
                account(-1)
            source.empty_after = None if has_more else finished
            source.keeps_surplus = queue in stalls.stalled and stalls.stalled[queue]
            if stalls.quiet:
                stalls.answered(queue)
            for message in found:
                self.leases.add(message)
            self._held += len(found)
            self.ready += found

        account(1)
        request = self._spawn(lease())
        self._requests.add(request)
        request.add_done_callback(self._requests.discard)

    async def _recheck_empty(self, source: _Source) -> bool:
        """Find out why a queue gave nothing. Returns whether it can give a message by now."""
        found = await self._cluster.perform(lambda caller: describe(caller, source.name, None))
        source.is_held_back = bool(found.bound) and not found.settings.get("paused")
        return found.ready > 0 and not found.bound

    # --- leasing together with an acknowledgement

    def replace(self, messages: list[LeasedMessage]) -> Replacement:
        """Return the leases for the room of messages that are about to be acknowledged. Those keep
        the room until the reply arrives, so a replacement need not be sent."""
        replacement, count, stalled = Replacement([], [], []), len(messages), self.stalls.stalled
        room = self._find_capacity() - self._held - self._reserved
        if stalled:
            count -= sum(message.queue in stalled for message in messages)
            room += sum(self.stalls.lent())
        room += count
        share = 1 if count == 1 else min(math.ceil(count / max(1, self._active())), _COUNT_MAX)
        for queue, source in self._sources.items():
            asked = min(room - source.awaited, count, share)
            if asked <= 0 or queue in stalled:
                continue
            if source.empty_after is not None:
                if self._waits(source) and source.requests < self._lanes(len(self._sources)):
                    break       # its turn needs a waiting request, which `refill` sends
                continue
            command = encode_lease(source.name, self._lease_ms, asked, 0, self._consumer)
            replacement.queues.append(queue)
            replacement.commands.append(
                newest_form(command) if self._cluster.client_state.takes_newest else command)
            room, count = room - asked, count - asked
            if not count or len(replacement.queues) == _REPLACING_MAX:
                break
        for queue in replacement.queues:
            self._sources[queue] = self._sources.pop(queue)
        return replacement

    def note_results(self, replacement: Replacement, results: list[Result]) -> None:
        """Hold the messages that a replacement has taken. If a lease was refused, its queue keeps
        its turn: `refill` repeats the lease alone, and handles the error."""
        for queue, (status, payload) in zip(replacement.queues, results, strict=True):
            source = self._sources[queue]
            if status == Status.OK:
                source.empty_after, source.keeps_surplus = None, bool(self.stalls.stalled)
                for message in read_leased(status, payload, None, self._lease_s, queue):
                    self.leases.add(message)
                    replacement.found.append(message)
            elif status == Status.EMPTY and not self._burst:    # a burst must also ask why
                source.empty_after = self._finished
            else:
                self._sources = {queue: source} | self._sources

    def admit(self, replacement: Replacement) -> None:
        """Make a replacement's messages ready, once the jobs before them are settled."""
        self._held += len(replacement.found)
        self.ready += replacement.found

    # --- messages that the pool has no room for

    def _watch_surplus(self) -> None:
        has_surplus = self._can_release and self._held > self._capacity + self._lent_jobs and any(
            not self._sources[message.queue].keeps_surplus for message in self.ready)
        if has_surplus and self._surplus_timer is None:
            self._surplus_timer = asyncio.get_running_loop().call_later(SURPLUS_S, self._shed)
        elif not has_surplus and self._surplus_timer is not None:
            self._surplus_timer.cancel()
            self._surplus_timer = None

    def _shed(self) -> None:
        self._surplus_timer = None
        surplus = list(islice(
            (each for each in reversed(self.ready) if not self._sources[each.queue].keeps_surplus),
            max(0, min(self._held - self._capacity - self._lent_jobs, _COUNT_MAX))))
        if surplus:
            deliveries = {message.delivery for message in surplus}
            self.ready = deque(each for each in self.ready if each.delivery not in deliveries)
            self._held, self._reserved = self._held - len(surplus), self._reserved + len(surplus)
            for message in surplus:
                self.stalls.reserved[message.queue] += 1
            for messages in self._by_lane(surplus).values():
                self._spawn(self._release(messages))

    def _by_lane(self, messages: list[LeasedMessage]) -> dict[str, list[LeasedMessage]]:
        if not self._cluster.is_sharded:
            return {"": messages} if messages else {}
        lanes: dict[str, list[LeasedMessage]] = {}
        for message in messages:
            lanes.setdefault(message.queue, []).append(message)
        return lanes

    async def _release(self, surplus: list[LeasedMessage]) -> None:
        try:
            try:
                await self._cluster.perform(lambda _: leases.refund(surplus))
            except RefusedError as error:
                if error.limit != "delay_ms_max":
                    raise
                if surplus := await self._keep_rated(surplus):
                    await self._cluster.perform(lambda _: leases.release_command(surplus))
        except RefusedError as error:
            if not is_too_old(error):
                raise
            self._can_release = False       # a nack would use up an attempt, so they stay here
            self._keep(surplus)
        else:
            self._unreserve(surplus)
        for message in surplus:
            self._sources[message.queue].empty_after = None

    async def _keep_rated(self, surplus: list[LeasedMessage]) -> list[LeasedMessage]:
        """Keep the messages whose release would waste their queue's rate, and return the others."""
        for source in {self._sources[message.queue] for message in surplus}:
            found = await self._cluster.perform(partial(describe, queue=source.name, local=None))
            source.keeps_surplus = bool(found.settings.get(Setting.RATE_PER_DAY))
        self._keep([each for each in surplus if self._sources[each.queue].keeps_surplus])
        return [each for each in surplus if not self._sources[each.queue].keeps_surplus]

    def _keep(self, surplus: list[LeasedMessage]) -> None:
        self._unreserve(surplus)
        self._held += len(surplus)
        self.ready += reversed(surplus)

    def _unreserve(self, surplus: list[LeasedMessage]) -> None:
        self._reserved -= len(surplus)
        for message in surplus:
            self.stalls.reserved[message.queue] -= 1
            self.stalls.answered(message.queue)

    # --- extending

    async def extend_leases(self) -> None:
        """Extend all leases, until this is cancelled. In a sharded store each queue has its own
        request, which waits only for that queue's previous one."""
        running: dict[str, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as tasks:
            while True:
                await asyncio.sleep(self._lease_s / EXTENDS)
                for lane, messages in self._by_lane(self.leases.begin_round()).items():
                    if lane not in running or running[lane].done():
                        running[lane] = tasks.create_task(self._extend(messages))

    async def _extend(self, messages: list[LeasedMessage]) -> None:
        for command in self.leases.extensions_of(messages):
            try:
                await self._cluster.try_once(lambda _: command)     # noqa: B023  # called now
            except RaftnetError as error:
                self.leases.extension_failed(error, messages)
