"""Ticker: the leader proposes a TICK for each schedule that is due by its wall clock.

The machine executes each tick once (machine/operations/schedules.py), so a needless TICK does no
harm. To avoid them, and to keep stuck schedules out of the way of the others, each schedule's plan
is in exactly one of three places: waiting for its time, in flight, or waiting for a retry. Only the
leader's own ticks change a plan during its term, so it reads all plans once, and after that only
those of new schedules.
"""

import heapq
import math
from collections import deque
from collections.abc import Callable

from raftnet.machine.operations.schedules import Schedules
from raftnet.node.capacity.admission import Admission
from raftnet.node.capacity.memory import Memory
from raftnet.node.schedules.schedulecheck import (
    SLICE_S,
    Plan,
    ScheduleCheck,
    planned,
    tick_after,
)
from raftnet.node.schedules.skippedticks import SkippedTicks
from raftnet.node.serving.gateway import Gateway, Waiter
from raftnet.node.state import NodeState
from raftnet.wire.schedules import Schedule, Tick, encode_tick
from raftnet.wire.stuckschedules import LATE_S, Problem

_TURN_MAX = 100  # plans that one turn handles; their ticks are one request
_REQUESTS_MAX = 10  # in flight; retries may use half of them
_RETRY_MS = 10_000
_CHECK_MS = 1_000  # also the longest wait, because the wall clock may jump


class Ticker:
    """The ticks of one term. It exists only while the node serves and there are schedules.
    `clock` limits the duration of a turn, as in Replica."""

    def __init__(
        self,
        state: NodeState,
        gateway: Gateway,
        memory: Memory,
        admission: Admission,
        clock: Callable[[], float],
    ) -> None:
        self._state = state
        self._gateway = gateway
        self._memory = memory
        self._admission = admission
        self._clock = clock
        self._schedules: Schedules = state.machine.executor.schedules
        self._check = ScheduleCheck(state, clock)
        self._skipped = SkippedTicks(state)
        self._check_ms = 0
        self._waiting: list[Plan] = list(self._schedules.by_next)  # a heap
        self._in_flight: deque[tuple[Waiter, list[Plan]]] = deque()
        self._retries: deque[tuple[int, Plan]] = deque()  # with the node's time for each
        self._seen_index = state.machine.applied_index  # later schedules are new
        self.due_ms = 0  # when `tick` must be called again, by the node's clock

    def tick(self) -> None:
        """Propose the ticks that are due. The machine must not be lent."""
        state = self._state
        now_s = max(state.calendar.now_s(), 0)
        self._add_new()
        self._collect()
        self._propose(math.floor(now_s))
        if state.now_ms >= self._check_ms:
            self._check_ms = state.now_ms + _CHECK_MS
            state.schedule_tables = self._check.run(math.floor(now_s)) + self._skipped.tables()
            if len(self._waiting) > 2 * len(self._schedules.by_key):  # mostly removed ones
                self._waiting = sorted(p for p in self._waiting if planned(self._schedules, p))
        # Nothing waits for the requests in flight: a call follows soon after each applied entry.
        self.due_ms = self._check_ms
        if self._waiting and len(self._in_flight) < _REQUESTS_MAX:
            wait_ms = math.ceil(1000 * max(self._waiting[0][0] - now_s, 0))
            self.due_ms = min(self.due_ms, state.now_ms + wait_ms)
        if self._may_retry():
            self.due_ms = min(self.due_ms, max(self._retries[0][0], state.now_ms))

    def _add_new(self) -> None:
        """Add the schedules that were set since the last call. Their version is a log index."""
        were_moved = self._state.machine.shards.received_index > self._seen_index
        for plan in self._schedules.by_next.after((0, self._seen_index + 1)):
            if plan[0] and not were_moved:  # only a schedule from another shard is planned
                break
            if plan[1] > self._seen_index:
                heapq.heappush(self._waiting, plan)
        self._seen_index = self._state.machine.applied_index

    def _collect(self) -> None:
        """Take back the plans whose ticks have been applied."""
        while self._in_flight and self._in_flight[0][0].is_applied:
            for plan in self._in_flight.popleft()[1]:
                next_s, version, key = plan
                schedule = self._schedules.by_key.get(key)
                self._skipped.applied(plan, schedule)
                if schedule is None or schedule.version != version:
                    continue
                if schedule.next_s == next_s:  # the enqueue was refused
                    self._retry_later(plan, Problem.QUEUE_FULL)
                else:
                    heapq.heappush(self._waiting, (schedule.next_s, version, key))

    def _propose(self, now_s: int) -> None:
        ticks: dict[Plan, bytes] = {}
        until, growth = self._clock() + SLICE_S, 0
        for _ in range(_TURN_MAX if len(self._in_flight) < _REQUESTS_MAX else 0):
            plan = self._take_due(now_s)
            if plan is None:
                break
            schedule = planned(self._schedules, plan)
            if schedule is None:
                continue
            if plan[0] > now_s:  # a retry after the clock has jumped back
                heapq.heappush(self._waiting, plan)
            elif isinstance(tick := self._tick_of(schedule, now_s), Problem):
                self._retry_later(plan, tick)
            elif (more := self._admission.admit_tick(command := encode_tick(tick))) is None:
                self._retry_later(plan, Problem.MEMORY_FULL)
            else:
                ticks[plan], growth = command, growth + more
                if 0 < plan[0] < now_s - LATE_S:
                    self._skipped.proposed(plan, schedule, now_s - LATE_S)
            if self._clock() > until:
                break
        if ticks:
            waiter = self._gateway.send_urgent(list(ticks.values()))
            waiter.growth = growth
            self._in_flight.append((waiter, list(ticks)))

    def _take_due(self, now_s: int) -> Plan | None:
        if self._waiting and self._waiting[0][0] <= now_s:
            return heapq.heappop(self._waiting)
        if self._may_retry() and self._retries[0][0] <= self._state.now_ms:
            return self._retries.popleft()[1]
        return None

    def _tick_of(self, schedule: Schedule, now_s: int) -> Tick | Problem:
        """Return the TICK of a schedule that is due. The first one only plans."""
        state = self._state
        if state.disk_full:
            return Problem.DISK_FULL
        if not schedule.next_s:
            following = tick_after(schedule, state.calendar, max(now_s, schedule.last_s))
        elif self._memory.use.full:
            return Problem.MEMORY_FULL
        elif self._memory.refuses_for_disk:
            return Problem.DISK_FULL
        else:
            following = tick_after(
                schedule,
                state.calendar,
                max(schedule.next_s, now_s - LATE_S),
                schedule.next_s + schedule.offset_s,
            )
        if isinstance(following, Problem):
            return following
        return Tick(schedule.queue, schedule.name, schedule.version, schedule.next_s, *following)

    def _retry_later(self, plan: Plan, problem: Problem) -> None:
        self._check.note(plan, problem)
        self._retries.append((self._state.now_ms + _RETRY_MS, plan))

    def _may_retry(self) -> bool:
        return bool(self._retries) and len(self._in_flight) < _REQUESTS_MAX // 2
