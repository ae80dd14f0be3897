"""The leader's record of stuck schedules, for its log and for `why`.

The ticker reports the schedules that are due and cannot tick. The others are checked a few at a
time, so a missing zone or a wrong plan is found before a tick is lost.
"""

from collections import Counter
from collections.abc import Callable
from itertools import islice, takewhile

from raftnet.errors import MalformedError
from raftnet.input.ticktimes import RuleAndZone, TickTime, next_tick
from raftnet.input.timetable import UTC, parse_rule
from raftnet.machine.operations.schedules import Schedules
from raftnet.node.logs.actionlog import WARNING
from raftnet.node.ports import Calendar
from raftnet.node.state import NodeState
from raftnet.wire.pages import START, Cursor
from raftnet.wire.schedules import Schedule
from raftnet.wire.statistics import Table
from raftnet.wire.stuckschedules import COLUMNS, DELAYS, LATE_S, TABLE, TEXTS, Problem
from raftnet.wire.text.describevalues import describe_name

Plan = tuple[int, int, Cursor]  # an item of Schedules.by_next: next_s, version, key

SLICE_S = 0.01  # of a turn; reading a zone or planning a rare rule takes milliseconds
_CHECKS_MAX = 100  # schedules that one call of `run` checks
_ROUND_MS = 10_000  # the pause after all schedules have been checked
_NAMED_MAX = 5  # schedules in the table for each problem
_PART_BYTES_MAX = 55  # of each of the four texts in a row's name, which has at most 255 bytes


def planned(schedules: Schedules, plan: Plan) -> Schedule | None:
    """Return the plan's schedule, or None if it has ticked, or was replaced or removed."""
    schedule = schedules.by_key.get(plan[2])
    is_same = schedule is not None and schedule.next_s == plan[0] and schedule.version == plan[1]
    return schedule if is_same else None


def tick_after(
    schedule: Schedule, calendar: Calendar, after_s: int, after_local_s: int = 0
) -> TickTime | Problem:
    """Return the schedule's first tick after that time, or the reason why it has none."""
    found = rule_and_zone(schedule, calendar)
    if isinstance(found, Problem):
        return found
    return next_tick(*found, after_s, after_local_s) or Problem.TOO_FAR_AHEAD


def rule_and_zone(schedule: Schedule, calendar: Calendar) -> RuleAndZone | Problem:
    """Return the schedule's parsed rule and its zone, or the reason why one is unusable."""
    try:
        rule = parse_rule(schedule.rule.decode(errors="replace"))
    except MalformedError:
        return Problem.BAD_RULE
    zone = calendar.zone(UTC if isinstance(rule, int) else schedule.zone.decode(errors="replace"))
    return Problem.UNKNOWN_ZONE if zone is None else (rule, zone)


class ScheduleCheck:
    """The problems that a leader has found in one term."""

    def __init__(self, state: NodeState, clock: Callable[[], float]) -> None:
        self._state = state
        self._clock = clock
        self._schedules: Schedules = state.machine.executor.schedules
        self._problems: dict[Plan, Problem] = {}
        self._checked = START  # the key that was checked last
        self._pause_end_ms = 0

    def note(self, plan: Plan, problem: Problem) -> None:
        """Record the problem of a current plan, and log it if it is new."""
        if self._problems.get(plan) != problem:
            self._problems[plan] = problem
            self._state.actions.say(
                "schedule", _warning, self._schedules.by_key[plan[2]], problem, level=WARNING
            )

    def run(self, now_s: int) -> list[Table]:
        """Check some more schedules, and return the table of the stuck ones, if any."""
        state, schedules = self._state, self._schedules
        if state.now_ms >= self._pause_end_ms:
            until = self._clock() + SLICE_S
            for count, key in enumerate(schedules.keys.after(self._checked), 1):
                self._check(key, now_s)
                if count == _CHECKS_MAX or self._clock() > until:
                    self._checked = key
                    break
            else:
                self._checked, self._pause_end_ms = START, state.now_ms + _ROUND_MS
        self._problems = {
            plan: problem for plan, problem in self._problems.items() if planned(schedules, plan)
        }
        return self._tables(now_s)

    def _check(self, key: Cursor, now_s: int) -> None:
        schedule, calendar = self._schedules.by_key[key], self._state.calendar
        if schedule.next_s <= now_s:
            return  # the ticker has it
        plan = schedule.next_s, schedule.version, key
        # A plan is too far ahead if it skips a whole tick. One that is only somewhat later than
        # this node would make it may come from a leader with another clock or other zone data.
        found = tick_after(schedule, calendar, now_s + LATE_S)
        if isinstance(found, TickTime) and found.unix_s < schedule.next_s:
            found = tick_after(schedule, calendar, found.unix_s)
            if isinstance(found, TickTime) and found.unix_s <= schedule.next_s:
                found = Problem.TOO_FAR_AHEAD
        if isinstance(found, Problem):
            self.note(plan, found)
        else:
            self._problems.pop(plan, None)

    def _tables(self, now_s: int) -> list[Table]:
        late = takewhile(lambda plan: plan[0] < now_s - LATE_S, self._schedules.by_next.after((1,)))
        stuck = {plan: self._problems.get(plan, Problem.BUSY) for plan in late}
        stuck |= {
            plan: problem for plan, problem in self._problems.items() if problem not in DELAYS
        }
        rows = []
        for problem, count in sorted(Counter(stuck.values()).items()):
            for next_s, _, key in islice((p for p in stuck if stuck[p] is problem), _NAMED_MAX):
                seconds = min(abs(next_s - now_s), 1 << 63) if next_s else 0
                rows.append(
                    (title_of(self._schedules.by_key[key]).encode(), (problem, seconds, count))
                )
        return [Table(TABLE, COLUMNS, rows)] if rows else []


def _warning(schedule: Schedule, problem: Problem) -> str:
    cause, advice = TEXTS[problem]
    return f"the schedule {title_of(schedule)} is stuck: {cause}. {advice}"


def title_of(schedule: Schedule) -> str:
    """Return a printable text such as `report of the queue mail ("0 6 * * *", UTC)`."""
    name, queue, rule, zone = (
        text
        if len(text.encode()) <= _PART_BYTES_MAX
        else text.encode()[:_PART_BYTES_MAX].decode(errors="ignore") + "..."
        for text in map(
            describe_name, (schedule.name, schedule.queue, schedule.rule, schedule.zone)
        )
    )
    return f"{name} of the queue {queue} ({rule}, {zone})"
