"""Ticker: the leader proposes a TICK for each schedule that is due by its wall clock.

A *tick* is one run of a schedule. A schedule's *plan* is the tuple (next_s, version, key). `next_s`
is the Unix time of its next tick, or 0 if that is not planned yet. `version` is the index of the
log entry that set the schedule. A TICK command enqueues the message and sets the next plan.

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

_PLANS_PER_TURN_MAX = 100  # plans that one turn handles; their ticks are one request
_REQUESTS_MAX = 10  # in flight; retries may use half of them
_RETRY_MS = 10_000
# Between two runs of the ScheduleCheck. It is also the longest wait, as the wall clock may jump.
_CHECK_MS = 1_000


class Ticker:
    """The ticks of one term. It exists only while the node serves and there are schedules.

    `clock` returns seconds, and is used to limit the time spent in one turn of the event loop.
    """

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
        self._check = ScheduleCheck(state, clock)  # finds and reports schedules that cannot tick
        self._skipped_ticks = SkippedTicks(state)  # counts and logs ticks that late schedules skip
        self._next_check_ms = 0  # when `_check` runs next, by the node's clock
        # A heap of the plans that wait for their time, the earliest first. `by_next` is sorted, so
        # its copy is a valid heap. Plans of removed or replaced schedules are dropped only later.
        self._waiting: list[Plan] = list(self._schedules.by_next)
        # Each item is (the gateway's record of a proposed request, the plans in that request).
        self._in_flight: deque[tuple[Waiter, list[Plan]]] = deque()
        # Each item is (when to retry by the node's clock, plan).
        self._retries: deque[tuple[int, Plan]] = deque()
        self._seen_index = state.machine.applied_index  # a schedule with a higher version is new
        self.due_ms = 0  # when the method `tick` must be called again, by the node's clock

    def tick(self) -> None:
        """Propose the ticks that are due, and set `due_ms`.

        No other thread may use the machine during this call.
        """
        state = self._state
        now_s = max(state.calendar.now_s(), 0)  # a wrong clock may be before 1970
        self._add_new()
        self._plan_after_applied_ticks()
        self._propose(math.floor(now_s))
        if state.now_ms >= self._next_check_ms:
            self._next_check_ms = state.now_ms + _CHECK_MS
            # Update the statistics' tables of stuck schedules, and of those that skipped ticks.
            state.schedule_tables = (
                self._check.run(math.floor(now_s)) + self._skipped_ticks.tables()
            )
            if len(self._waiting) > 2 * len(self._schedules.by_key):
                # Most of the plans are those of removed schedules. A sorted list is a valid heap.
                self._waiting = sorted(
                    plan for plan in self._waiting if planned(self._schedules, plan)
                )

        # Wake up for the next check, tick or retry. The requests in flight need no deadline,
        # because this method is called soon after each applied entry anyway.
        self.due_ms = self._next_check_ms
        if self._waiting and len(self._in_flight) < _REQUESTS_MAX:
            next_s, _, _ = self._waiting[0]
            wait_ms = math.ceil(1000 * max(next_s - now_s, 0))
            self.due_ms = min(self.due_ms, state.now_ms + wait_ms)
        if self._may_retry():
            retry_ms, _ = self._retries[0]
            self.due_ms = min(self.due_ms, max(retry_ms, state.now_ms))

    def _add_new(self) -> None:
        """Add to `_waiting` the plan of each schedule that was set since the previous call."""
        # `received_index` is the last log entry that moved data here from another shard.
        has_received_data = self._state.machine.shards.received_index > self._seen_index
        # `by_next` has all plans in order. A new schedule has next_s 0 and a version above
        # `_seen_index`, so start there, and stop at the first next_s above 0. But a schedule from
        # another shard arrives with its next_s set, so after a move, read to the end.
        for plan in self._schedules.by_next.after((0, self._seen_index + 1)):
            next_s, version, _ = plan
            if next_s and not has_received_data:
                break
            if version > self._seen_index:
                heapq.heappush(self._waiting, plan)
        self._seen_index = self._state.machine.applied_index

    def _plan_after_applied_ticks(self) -> None:
        """Queue the next plan, or a retry, for each schedule whose TICK has been applied."""
        # Each item is (the request's waiter, the plans in the request), the oldest first.
        while self._in_flight and self._in_flight[0][0].is_applied:
            _, plans = self._in_flight.popleft()
            for plan in plans:
                next_s, version, key = plan
                schedule = self._schedules.by_key.get(key)
                self._skipped_ticks.applied(plan, schedule)  # logs any that a late TICK skipped
                if schedule is None or schedule.version != version:  # removed or replaced
                    continue
                if schedule.next_s == next_s:  # the enqueue was refused
                    self._retry_later(plan, Problem.QUEUE_FULL)
                else:
                    heapq.heappush(self._waiting, (schedule.next_s, version, key))

    def _propose(self, now_s: int) -> None:
        """Send the TICKs of the plans that are due, as one request, within one time slice."""
        until = self._clock() + SLICE_S
        if len(self._in_flight) >= _REQUESTS_MAX:
            return
        commands: dict[Plan, bytes] = {}
        total_memory_bytes = 0
        for _ in range(_PLANS_PER_TURN_MAX):
            plan = self._take_due(now_s)
            if plan is None:
                break
            schedule = planned(self._schedules, plan)
            if schedule is None:  # the plan is outdated
                continue
            admitted = self._admit(plan, schedule, now_s)
            if admitted is not None:
                command, memory_bytes = admitted
                commands[plan] = command
                total_memory_bytes += memory_bytes
            if self._clock() > until:
                break
        if commands:
            request = self._gateway.send_urgent(list(commands.values()))
            request.growth = total_memory_bytes  # stays reserved until the request is applied
            self._in_flight.append((request, list(commands)))

    def _admit(self, plan: Plan, schedule: Schedule, now_s: int) -> tuple[bytes, int] | None:
        """Return a plan's encoded TICK and the memory that it needs, in bytes.

        If the schedule cannot tick now, queue the plan again and return None.
        """
        planned_s, _, _ = plan
        if planned_s > now_s:  # a retry after the clock has jumped back
            heapq.heappush(self._waiting, plan)
            return None
        tick = self._tick_of(schedule, now_s)
        if isinstance(tick, Problem):
            self._retry_later(plan, tick)
            return None
        command = encode_tick(tick)
        # If the TICK fits, this also reserves its memory, so the caller must propose the command.
        growth = self._admission.admit_tick(command)
        if growth is None:
            self._retry_later(plan, Problem.MEMORY_FULL)
            return None
        if 0 < planned_s < now_s - LATE_S:  # it is so late that it may skip ticks
            self._skipped_ticks.proposed(plan, schedule, now_s - LATE_S)
        return command, growth

    def _take_due(self, now_s: int) -> Plan | None:
        """Remove and return a plan that is due, or else one whose retry is due, or else None."""
        if self._waiting:
            next_s, _, _ = self._waiting[0]
            if next_s <= now_s:
                return heapq.heappop(self._waiting)
        if self._may_retry():  # a retry is queued, and few enough requests are in flight
            retry_ms, plan = self._retries[0]
            if retry_ms <= self._state.now_ms:
                self._retries.popleft()
                return plan
        return None

    def _tick_of(self, schedule: Schedule, now_s: int) -> Tick | Problem:
        """Return the TICK of a schedule that is due, or the problem that prevents it.

        A TICK contains the time of the following tick. A schedule's first TICK only sets that time
        and enqueues nothing, so it is allowed while memory is full.
        """
        state = self._state
        if state.disk_full:  # this node cannot write at all
            return Problem.DISK_FULL
        if not schedule.next_s:  # the first TICK
            # A changed schedule keeps the time of its last tick, `last_s`. That is later than
            # `now_s` if the clock has gone back.
            following = tick_after(schedule, state.calendar, max(now_s, schedule.last_s))
        elif self._memory.use.full:
            return Problem.MEMORY_FULL
        elif self._memory.refuses_for_disk:  # a voter's disk is nearly full: no data may be added
            return Problem.DISK_FULL
        else:
            following = tick_after(
                schedule,
                state.calendar,
                after_s=max(schedule.next_s, now_s - LATE_S),  # a late schedule skips ticks
                after_local_s=schedule.next_s + schedule.offset_s,  # this tick, in local time
            )
        if isinstance(following, Problem):
            return following
        unix_s, utc_offset_s = following
        return Tick(
            schedule.queue, schedule.name, schedule.version, schedule.next_s, unix_s, utc_offset_s
        )

    def _retry_later(self, plan: Plan, problem: Problem) -> None:
        self._check.note(plan, problem)  # records the problem, and logs a warning if it is new
        self._retries.append((self._state.now_ms + _RETRY_MS, plan))

    def _may_retry(self) -> bool:
        """Return whether a retry is queued and may be sent. Retries get only half the requests."""
        return bool(self._retries) and len(self._in_flight) < _REQUESTS_MAX // 2
