"""The findings of `why` about schedules.

Only the leader knows its clock, its zones and why a tick was refused, so it names the stuck
schedules in its statistics. A token with a prefix cannot read statistics.

A *tick* is one due time of a schedule. `now` is the polled cluster, `now.look` has the nodes'
answers, and `now.server` is the leader's address. `before`, an earlier poll, is not needed here.
"""

from collections import Counter
from collections.abc import Iterator

from raftnet.report.clusterview import ClusterView, Finding
from raftnet.report.statusview import duration
from raftnet.wire import stuckschedules
from raftnet.wire.stuckschedules import DELAYS, TABLE, TEXTS, Problem


def stuck_schedules(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report the schedules that have a problem: they are late, or their next tick cannot be
    computed, or that tick is too far ahead.

    The leader's table has rows for only some of them. A row's "count" is the number of all
    schedules with the same `problem`."""
    if now.leader is None or now.server not in now.look.statistics:
        return
    rows = now.look.statistics[now.server].rows(TABLE)
    rows_per_problem = Counter(row.get("problem") for row in rows.values())
    for problem in Problem:
        for title, row in rows.items():
            if row.get("problem") != problem:
                continue
            cause, advice = TEXTS[problem]
            # How late the schedule is, or how far ahead its next tick is.
            span = duration(1000 * (row.get("seconds") or 0))
            if problem in DELAYS:  # a problem that can end by itself, such as a full queue
                kind = "late"
                state = f"is {span} late"
            else:
                kind = problem.name.lower()
                state = "is stuck"
            if problem is Problem.TOO_FAR_AHEAD:
                cause += f" ({span} from the leader's time)"
            schedule_count = row.get("count") or 0
            if schedule_count > rows_per_problem[problem]:
                cause += f"; {schedule_count:,} schedules have this problem"
            yield Finding(
                f"schedule_{kind}",
                f"the schedule {title.decode(errors='replace')} {state}: {cause}",
                advice,
                address=now.leader.address,
            )


def skipped_ticks(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report the schedules that have skipped ticks under this leader, within the last day."""
    if now.leader is None or now.server not in now.look.statistics:
        return
    rows = now.look.statistics[now.server].rows(stuckschedules.SKIPPED_TABLE)
    for title, row in rows.items():
        text = stuckschedules.skipped_text(
            title.decode(errors="replace"), row.get("ticks") or 0, bool(row.get("is_estimate"))
        )
        ago = duration(1000 * (row.get("seconds") or 0))  # the time since the last skip
        text += f" because it was late; it caught up {ago} ago"
        # The leader lists only some schedules, so each row repeats the number of all that have
        # skipped ticks.
        schedule_count = row.get("count") or 0
        if schedule_count > len(rows):
            text += f"; {schedule_count:,} schedules have skipped ticks"
        yield Finding(
            "ticks_skipped",
            text,
            stuckschedules.SKIPPED_ADVICE,
            wrong=False,  # only a note, not a fault
            address=now.leader.address,
        )
