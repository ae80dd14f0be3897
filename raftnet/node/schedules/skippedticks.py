"""The leader's record of the ticks that late schedules have skipped, for its log and for `why`.

A *tick* is one run of a schedule, which the leader proposes as a TICK command. A *plan* is the time
of a schedule's next tick, with the schedule's version and key.

A late schedule enqueues only its oldest missed tick, and skips the others. This record is not part
of the replicated state, so it ends with the leader's term.
"""

import heapq
from typing import NamedTuple

from raftnet.input.ticktimes import count_ticks
from raftnet.node.logs.actionlog import WARNING
from raftnet.node.schedules.schedulecheck import Plan, rule_and_zone, title_of
from raftnet.node.state import NodeState
from raftnet.wire.pages import Cursor
from raftnet.wire.schedules import Schedule
from raftnet.wire.statistics import Table
from raftnet.wire.stuckschedules import (
    SKIPPED_ADVICE,
    SKIPPED_COLUMNS,
    SKIPPED_TABLE,
    Problem,
    skipped_text,
)

_KEPT_MS = 86_400_000  # a record is kept this long after the schedule's last skip
_NAMED_MAX = 5  # schedules in the table


class _Skips(NamedTuple):
    """The skipped ticks of one schedule."""

    ticks: int = 0
    is_estimate: bool = False
    at_ms: int = 0  # the time of the last skip, by the node's clock


class SkippedTicks:
    """The skipped ticks of one term."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        # For each proposed TICK: how many ticks it skips, and whether that is an estimate.
        self._in_flight: dict[Plan, tuple[int, bool]] = {}
        self._skips: dict[Cursor, _Skips] = {}

    def proposed(self, plan: Plan, schedule: Schedule, until_s: int) -> None:
        """Remember how many ticks a proposed TICK will skip, until `applied` is called.

        These are the ticks after the planned one, up to the Unix time `until_s`.
        """
        parsed = rule_and_zone(schedule, self._state.calendar)
        if not isinstance(parsed, Problem):
            rule, zone = parsed
            planned_s, _, _ = plan
            self._in_flight[plan] = count_ticks(rule, zone, planned_s, until_s)

    def applied(self, plan: Plan, schedule: Schedule | None) -> None:
        """Record and log the ticks that a plan's TICK has skipped, now that it is applied.

        `schedule` is the state after the TICK, or None if the schedule was removed. A TICK can be
        refused, and then skips nothing. If it succeeded, `schedule.last_s` is the planned time.
        """
        # The count is only an estimate if the schedule was late by years.
        skipped, is_estimate = self._in_flight.pop(plan, (0, False))
        planned_s, _, key = plan
        if skipped and schedule is not None and schedule.last_s == planned_s:
            old = self._skips.get(key, _Skips())
            self._skips[key] = _Skips(
                old.ticks + skipped, old.is_estimate or is_estimate, self._state.now_ms
            )
            # The arguments are the kind of log line, a function that formats it, and its values.
            self._state.actions.say(
                "skipped ticks", _format_warning, schedule, skipped, is_estimate, level=WARNING
            )

    def tables(self) -> list[Table]:
        """Forget old records, and return the table of the schedules that skipped most, if any."""
        now_ms = self._state.now_ms
        schedules = self._state.machine.executor.schedules.by_key
        self._skips = {
            key: skips
            for key, skips in self._skips.items()
            if key in schedules and now_ms - skips.at_ms < _KEPT_MS
        }
        if not self._skips:
            return []
        rows = []
        # _Skips compare by their first field, the number of ticks.
        for key in heapq.nlargest(_NAMED_MAX, self._skips, key=self._skips.__getitem__):
            skips = self._skips[key]
            age_s = (now_ms - skips.at_ms) // 1000
            values = (skips.ticks, skips.is_estimate, age_s, len(self._skips))
            rows.append((title_of(schedules[key]).encode(), values))
        return [Table(SKIPPED_TABLE, SKIPPED_COLUMNS, rows)]


def _format_warning(schedule: Schedule, ticks: int, is_estimate: bool) -> str:
    return (
        f"{skipped_text(title_of(schedule), ticks, is_estimate)} because it was late; only the "
        f"oldest missed tick was enqueued. {SKIPPED_ADVICE}"
    )
