"""The leader's record of the ticks that late schedules have skipped, for its log and for `why`.

It is no part of the replicated state, so it ends with the leader's term.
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

_KEPT_MS = 86_400_000  # after a schedule's last skip
_NAMED_MAX = 5


class _Skips(NamedTuple):
    ticks: int = 0
    is_estimate: bool = False
    at_ms: int = 0  # of the last one, by the node's clock


class SkippedTicks:
    """The skipped ticks of one term."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self._in_flight: dict[Plan, tuple[int, bool]] = {}  # results of count_ticks
        self._skips: dict[Cursor, _Skips] = {}

    def proposed(self, plan: Plan, schedule: Schedule, until_s: int) -> None:
        """Count the ticks up to `until_s`, which the plan's TICK skips if it is executed."""
        found = rule_and_zone(schedule, self._state.calendar)
        if not isinstance(found, Problem):
            self._in_flight[plan] = count_ticks(*found, plan[0], until_s)

    def applied(self, plan: Plan, schedule: Schedule | None) -> None:
        """Record and log the count if the TICK was executed. `schedule` is the state after it."""
        ticks, is_estimate = self._in_flight.pop(plan, (0, False))
        if ticks and schedule is not None and schedule.last_s == plan[0]:
            old = self._skips.get(plan[2], _Skips())
            self._skips[plan[2]] = _Skips(
                old.ticks + ticks, old.is_estimate or is_estimate, self._state.now_ms
            )
            self._state.actions.say(
                "skipped ticks", _warning, schedule, ticks, is_estimate, level=WARNING
            )

    def tables(self) -> list[Table]:
        """Forget old records, and return the table of the schedules that skipped most, if any."""
        now_ms, by_key = self._state.now_ms, self._state.machine.executor.schedules.by_key
        self._skips = skips = {
            key: each
            for key, each in self._skips.items()
            if key in by_key and now_ms - each.at_ms < _KEPT_MS
        }
        rows = [
            (
                title_of(by_key[key]).encode(),
                (each.ticks, each.is_estimate, (now_ms - each.at_ms) // 1000, len(skips)),
            )
            for key, each in heapq.nlargest(_NAMED_MAX, skips.items(), lambda item: item[1])
        ]
        return [Table(SKIPPED_TABLE, SKIPPED_COLUMNS, rows)] if rows else []


def _warning(schedule: Schedule, ticks: int, is_estimate: bool) -> str:
    return (
        f"{skipped_text(title_of(schedule), ticks, is_estimate)} because it was late; only the "
        f"oldest missed tick was enqueued. {SKIPPED_ADVICE}"
    )
