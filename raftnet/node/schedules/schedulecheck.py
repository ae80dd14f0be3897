"""The leader's record of stuck schedules, for its log and for `why`.

A schedule enqueues a message periodically, and a *tick* is one such run. A schedule's *plan* is the
tuple (next_s, version, key). `next_s` is the Unix time of its next tick, or 0 if that is not
planned yet. A schedule is *stuck* if it cannot tick, and *late* if it is over LATE_S overdue.

The ticker (ticker.py) reports the schedules that are due and cannot tick. The others are checked a
few at a time, so a missing time zone or a wrong plan is found before a tick is lost.
"""

from collections import Counter
from collections.abc import Callable
from itertools import islice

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

SLICE_S = 0.01  # the time limit per turn; reading a zone or planning a rare rule takes milliseconds
_CHECKS_MAX = 100  # schedules that one call of `run` checks
_PAUSE_BETWEEN_ROUNDS_MS = 10_000  # the pause after all schedules have been checked
_NAMED_MAX = 5  # schedules in the table for each problem
_PART_BYTES_MAX = 55  # of each of the four texts in a row's name, which has at most 255 bytes


def planned(schedules: Schedules, plan: Plan) -> Schedule | None:
    """Return the plan's schedule, or None if it has ticked, or was replaced or removed."""
    next_s, version, key = plan
    schedule = schedules.by_key.get(key)
    if schedule is not None and schedule.next_s == next_s and schedule.version == version:
        return schedule
    return None


def tick_after(
    schedule: Schedule, calendar: Calendar, after_s: int, after_local_s: int = 0
) -> TickTime | Problem:
    """Return the schedule's first tick after the Unix time `after_s`, or why it has none.

    `calendar` supplies the time zones. `after_local_s` is the Unix time of the previous tick plus
    the zone's UTC offset at that tick, or 0 if there is none. After an update of the zone's data,
    that local time could come again, and the schedule must not tick for it twice.
    """
    parsed = rule_and_zone(schedule, calendar)
    if isinstance(parsed, Problem):
        return parsed
    rule, zone = parsed
    return next_tick(rule, zone, after_s, after_local_s) or Problem.TOO_FAR_AHEAD


def rule_and_zone(schedule: Schedule, calendar: Calendar) -> RuleAndZone | Problem:
    """Return the schedule's parsed rule and its zone, or the reason why one is unusable."""
    try:
        rule = parse_rule(schedule.rule.decode(errors="replace"))
    except MalformedError:
        return Problem.BAD_RULE
    if isinstance(rule, int):  # a fixed interval does not depend on the zone
        zone = calendar.zone(UTC)
    else:
        zone = calendar.zone(schedule.zone.decode(errors="replace"))
    if zone is None:
        return Problem.UNKNOWN_ZONE
    return rule, zone


class ScheduleCheck:
    """The problems that a leader has found in one term."""

    def __init__(self, state: NodeState, clock: Callable[[], float]) -> None:
        self._state = state
        self._clock = clock
        self._schedules: Schedules = state.machine.executor.schedules
        self._problems: dict[Plan, Problem] = {}
        self._last_checked = START  # a schedule's key
        self._pause_end_ms = 0  # when the next round over all schedules may begin

    def note(self, plan: Plan, problem: Problem) -> None:
        """Record the problem of a current plan, and log it if it is new."""
        if self._problems.get(plan) != problem:
            self._problems[plan] = problem
            _, _, key = plan
            schedule = self._schedules.by_key[key]
            self._state.actions.say("schedule", _warning, schedule, problem, level=WARNING)

    def run(self, now_s: int) -> list[Table]:
        """Check some more schedules, and return a list of at most one table for the statistics.

        That table names the stuck schedules. `now_s` is the Unix time. The pause between rounds is
        timed by `state.now_ms`, and the work of this call by the finer `_clock`.
        """
        state = self._state
        schedules = self._schedules
        if state.now_ms >= self._pause_end_ms:
            until = self._clock() + SLICE_S
            for count, key in enumerate(schedules.keys.after(self._last_checked), 1):
                self._check(key, now_s)
                if count == _CHECKS_MAX or self._clock() > until:
                    self._last_checked = key
                    break
            else:  # all schedules have been checked
                self._last_checked = START
                self._pause_end_ms = state.now_ms + _PAUSE_BETWEEN_ROUNDS_MS
        # Keep only the problems of plans that are still current.
        self._problems = {
            plan: problem for plan, problem in self._problems.items() if planned(schedules, plan)
        }
        return self._tables(now_s)

    def _check(self, key: Cursor, now_s: int) -> None:
        """Record or clear the problem of a schedule that is not due. `key` is (queue, name)."""
        schedule = self._schedules.by_key[key]
        calendar = self._state.calendar
        if schedule.next_s <= now_s:
            return  # the ticker handles it
        plan = schedule.next_s, schedule.version, key
        # An earlier leader may have set `next_s` with another clock or other zone data. So be
        # tolerant: ignore the next LATE_S seconds, and compute the two ticks after them. `next_s`
        # is too far ahead only if it is at or after the second of these ticks.
        first_tick = tick_after(schedule, calendar, now_s + LATE_S)
        if isinstance(first_tick, Problem):
            self.note(plan, first_tick)
            return
        if schedule.next_s > first_tick.unix_s:
            second_tick = tick_after(schedule, calendar, first_tick.unix_s)
            if isinstance(second_tick, Problem):
                self.note(plan, second_tick)
                return
            if schedule.next_s >= second_tick.unix_s:
                self.note(plan, Problem.TOO_FAR_AHEAD)
                return
        self._problems.pop(plan, None)

    def _tables(self, now_s: int) -> list[Table]:
        """Return a list with the table of the stuck schedules, or an empty list if none is."""
        # A late plan is stuck. If no problem was recorded for it, the leader must be too busy.
        stuck: dict[Plan, Problem] = {}
        # `by_next` is sorted by `next_s`. Start at 1 to skip those that are not planned yet.
        for plan in self._schedules.by_next.after((1,)):
            next_s, _, _ = plan
            if next_s >= now_s - LATE_S:
                break
            stuck[plan] = self._problems.get(plan, Problem.BUSY)
        # The problems in the set DELAYS, such as a full queue, may end by themselves. Any other
        # problem is reported even before the plan is late.
        for plan, problem in self._problems.items():
            if problem not in DELAYS:
                stuck[plan] = problem
        if not stuck:
            return []

        # List a few schedules for each problem, with the number of all that have it.
        rows = []
        for problem, count in sorted(Counter(stuck.values()).items()):
            plans = (plan for plan in stuck if stuck[plan] is problem)
            for next_s, _, key in islice(plans, _NAMED_MAX):
                distance_s = 0  # how far the planned tick is overdue, or else how far it is ahead
                if next_s:
                    distance_s = min(abs(next_s - now_s), 1 << 63)  # it must fit the column
                title = title_of(self._schedules.by_key[key])
                rows.append((title.encode(), (problem, distance_s, count)))
        return [Table(TABLE, COLUMNS, rows)]


def _warning(schedule: Schedule, problem: Problem) -> str:
    cause, advice = TEXTS[problem]
    return f"the schedule {title_of(schedule)} is stuck: {cause}. {advice}"


def title_of(schedule: Schedule) -> str:
    """Return a printable text such as `report of the queue mail ("0 6 * * *", UTC)`."""
    name = _short_text(schedule.name)
    queue = _short_text(schedule.queue)
    rule = _short_text(schedule.rule)
    zone = _short_text(schedule.zone)
    return f"{name} of the queue {queue} ({rule}, {zone})"


def _short_text(part: bytes) -> str:
    """Return a schedule's name, queue, rule or zone as printable text, cut if it is long."""
    text = describe_name(part)
    if len(text.encode()) <= _PART_BYTES_MAX:
        return text
    return text.encode()[:_PART_BYTES_MAX].decode(errors="ignore") + "..."
