"""The findings of `why` about schedules.

Only the leader knows its clock, its zones and why a tick was refused, so it names the stuck
schedules in its statistics. Older nodes do not, and a token with a prefix cannot read statistics.

A *tick* is one due time of a schedule. `now` is the polled cluster, and `now.server` the address at
which its leader was asked. `before`, an earlier poll, is not needed here.
"""

from collections import Counter
from collections.abc import Iterator

from raftnet.report.clusterview import ClusterView, Finding
from raftnet.report.statusview import duration
from raftnet.wire import stuckschedules
from raftnet.wire.stuckschedules import DELAYS, TABLE, TEXTS, Problem


def stuck_schedules(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report the schedules that are late, whose next tick the leader cannot compute, or whose next
    tick is too far ahead. The leader's table has a row for each, with its `problem`."""
    if now.leader is None or now.server not in now.look.statistics:
        return
    rows = now.look.statistics[now.server].rows(TABLE)
    named_count = Counter(row.get("problem") for row in rows.values())
    for problem in Problem:
        for title, row in rows.items():
            if row.get("problem") != problem:
                continue
            cause, advice = TEXTS[problem]
            span = duration(1000 * (row.get("seconds") or 0))
            if problem in DELAYS:  # a problem that can end by itself, such as a full queue
                kind = "late"
                state = f"is {span} late"
            else:
                kind = problem.name.lower()
                state = "is stuck"
            if problem is Problem.TOO_FAR_AHEAD:
                cause += f" ({span} from the leader's time)"
            count = row.get("count") or 0  # including the schedules that the leader does not name
            if count > named_count[problem]:
                cause += f"; {count:,} schedules have this problem"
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
        ago = duration(1000 * (row.get("seconds") or 0))
        text += f" because it was late; it caught up {ago} ago"
        count = row.get("count") or 0  # including the schedules that the leader does not name
        if count > len(rows):
            text += f"; {count:,} schedules have skipped ticks"
        yield Finding(
            "ticks_skipped",
            text,
            stuckschedules.SKIPPED_ADVICE,
            wrong=False,
            address=now.leader.address,
        )
