"""The invariants of schedules, checked against the clock and zones of the leader of each tick."""

from dataclasses import dataclass

from raftnet.machine.machine import Machine
from raftnet.wire.pages import Cursor
from raftnet.wire.schedules import Schedule, Tick
from tools.simulation.calendars import CRONS, INTERVALS, SimulatedCalendar
from tools.simulation.promises import InvariantError

_ONCE = "ticks rise strictly"
_CURRENT = "a tick belongs to the current schedule"
_COMPLETE = "no tick is missing"
_ON_TIME = "ticks follow the rule"
_LATE_S = 60  # a tick that is later than this may be left out


@dataclass(slots=True)
class Plan:
    """A schedule as the successful commands have left it."""

    schedule: Schedule
    since_ms: int  # the simulated time at which that was committed
    tried_ms: int = -1  # and the last TICK for it, even a refused one


class TickInvariants:
    """The schedules of one log."""

    def __init__(self) -> None:
        self.plans: dict[Cursor, Plan] = {}

    def set(self, schedule: Schedule, machine: Machine, now_ms: int) -> None:
        """Record a SCHEDULE that changed something in the machine's last entry."""
        key = schedule.queue, schedule.name
        before = self.plans.pop(key, None)
        if (
            before
            and machine.state_version >= 5
            and ((old := before.schedule).rule, old.zone) == (schedule.rule, schedule.zone)
        ):
            before.schedule = schedule._replace(
                version=old.version, last_s=old.last_s, next_s=old.next_s, offset_s=old.offset_s
            )
            self.plans[key] = before
        elif schedule.rule:
            self.plans[key] = Plan(
                schedule._replace(
                    version=machine.applied_index, last_s=before.schedule.last_s if before else 0
                ),
                now_ms,
            )

    def refused(self, tick: Tick, now_ms: int) -> None:
        """Record a TICK whose enqueue was refused."""
        if plan := self.plans.get((tick.queue, tick.name)):
            plan.tried_ms = now_ms

    def ticked(self, tick: Tick, now_ms: int, leader: SimulatedCalendar | None) -> Schedule:
        """Check a TICK that took effect, and return its schedule."""
        plan = self.plans.get((tick.queue, tick.name))
        if plan is None or plan.schedule.version != tick.version:
            raise InvariantError(f"{_CURRENT}: {tick} took effect after its schedule had changed")
        schedule = plan.schedule
        if tick.next_s != schedule.next_s or tick.following_s <= max(tick.next_s, schedule.last_s):
            raise InvariantError(f"{_ONCE}: {tick} took effect on {schedule}")
        if leader is not None:
            _check_times(schedule, tick, leader, int(leader.highest_s(plan.since_ms)))
        plan.schedule = schedule._replace(
            last_s=tick.next_s or schedule.last_s, next_s=tick.following_s, offset_s=tick.offset_s
        )
        plan.since_ms = plan.tried_ms = now_ms
        return schedule

    def check(self, machine: Machine) -> None:
        """Check that only successful commands have changed the machine's schedules."""
        expected = {key: plan.schedule for key, plan in self.plans.items()}
        if (found := machine.executor.schedules.by_key) != expected:
            raise InvariantError(
                f"{_COMPLETE}: the schedules are {found}, but the ticks so far lead to {expected}"
            )

    def overdue(self, leader: SimulatedCalendar, since_ms: int) -> list[Cursor]:
        """Return the schedules that this leader should tick, and has not tried since that time."""
        return [
            key
            for key, plan in self.plans.items()
            if plan.tried_ms < since_ms
            and plan.schedule.next_s <= leader.now_s()
            and leader.offset_s(plan.schedule.zone) is not None
        ]


def _check_times(schedule: Schedule, tick: Tick, leader: SimulatedCalendar, now_s: int) -> None:
    """Check a tick's times. `now_s` is the latest time that the leader may have read."""
    offset_s = leader.offset_s(schedule.zone)
    step_s = INTERVALS.get(schedule.rule, 60)

    def is_due(unix_s: int) -> bool:
        if offset_s is None or unix_s % step_s:
            return False
        if schedule.rule in INTERVALS:
            return True
        minutes, hours = CRONS[schedule.rule]
        local_s = unix_s + offset_s
        # A rule for certain hours does not repeat a local time when the zone data changes.
        is_repeated = len(hours) < 24 and local_s <= schedule.next_s + schedule.offset_s
        return local_s // 60 % 60 in minutes and local_s // 3600 % 24 in hours and not is_repeated

    if tick.next_s > now_s or not is_due(tick.following_s):
        raise InvariantError(
            f"{_ON_TIME}: {tick} for {schedule}, by a leader whose clock had "
            f"reached {now_s} and whose offset is {offset_s}"
        )
    after_s = max(tick.next_s, now_s - _LATE_S) if tick.next_s else max(now_s, schedule.last_s)
    for unix_s in range(after_s - after_s % step_s + step_s, tick.following_s, step_s):
        if is_due(unix_s):
            raise InvariantError(
                f"{_COMPLETE}: {tick} skips {unix_s} of {schedule}, although the "
                f"leader's clock had only reached {now_s}"
            )
