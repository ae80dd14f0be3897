"""A queue's groups, limits, subscriptions and schedules, for the dashboard.

A *tick* is one due time of a schedule. `leader` is the address of the node whose state is read.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping
from operator import attrgetter
from urllib.parse import quote_from_bytes

from raftnet.client import Schedule
from raftnet.client.aio.client import AsyncClient
from raftnet.client.values.checks import to_bytes
from raftnet.input.rates import DAY_S
from raftnet.report.jsonforms import Object, printable
from raftnet.report.textrows import bound_option, setting_rows
from raftnet.wire.queuecommands import SETTING_DEFAULTS, Setting
from raftnet.wire.queueresults import Bound, Description

_SHOWN = 100  # the most subscribers, topics or schedules that a queue's view shows
_LATE_S = 5  # an election can delay a tick this long
_LIMITS = (Setting.GROUP_LIMIT, Setting.LEASED_MAX, Setting.RATE_PER_DAY)


async def jobs_object(
    client: AsyncClient,
    name: str,
    description: Description,
    leader: str,
    numbers: Mapping[str, int],
    idle_s: float = 0.0,
) -> Object:
    """Return the data about a queue's job features: groups, limits, subscriptions and schedules.

    `numbers` are the leader's statistics. They tell whether the cluster has any subscriptions or
    schedules, so that no listing is read in vain. `idle_s` is the time since the last log entry.
    After a long enough idle time, a rate limit no longer holds messages back."""
    subscribers, topics, schedules = await asyncio.gather(
        _list_if(description.subscribers, lambda: client.subscriptions(topic=name, local=leader)),
        _list_if(
            numbers.get("subscriptions"), lambda: client.subscriptions(queue=name, local=leader)
        ),
        _list_if(numbers.get("schedules"), lambda: client.schedules(name, leader)),
    )
    limits: dict[int, int | bytes] = {
        setting: value
        for setting, value in description.settings.items()
        if setting in _LIMITS and value != SETTING_DEFAULTS[setting]
    }
    # Sort by the next tick, so that the late schedules are among those that are shown.
    schedules.sort(key=lambda schedule: schedule.next or 0)
    late_max_s = numbers.get("schedule_late_ms", 0) / 1000  # of the most overdue schedule
    return {
        "behind": description.behind,  # the messages that wait for their turn in a group
        "groups": description.groups,
        "limits": [
            f"{option} {value!s}" for option, value in setting_rows(limits, name, readable=True)
        ],
        "bound": _blocking_limit(description, idle_s),
        "subscribers": _count_and_links([queue for _, queue in subscribers]),
        "topics": _count_and_links([topic for topic, _ in topics]),
        "schedules": {
            "count": len(schedules),
            "first": [
                schedule_row(schedule, late_max_s)
                for schedule in sorted(schedules[:_SHOWN], key=attrgetter("name"))
            ],
        },
    }


def _list_if(count: int | None, read: Callable[[], Awaitable[list]]) -> Awaitable[list]:
    """Return `read()`, or an awaitable empty list if `count` shows that nothing is there."""
    if not count:
        return _nothing()
    return read()


async def _nothing() -> list:
    return []


def _blocking_limit(description: Description, idle_s: float) -> str | None:
    """Return the `configure` option of the limit that is holding back ready messages, or None if no
    limit is. `idle_s` is the time since the last log entry."""
    if description.bound == Bound.PAUSED:  # the view has a notice of its own for this
        return None
    if description.bound == Bound.RATE:
        # The description is as old as the last log entry. If more than the interval between two
        # deliveries has passed since then, the rate limit holds nothing back any longer.
        interval_s = DAY_S / int(description.settings[Setting.RATE_PER_DAY])
        if idle_s > interval_s + 1:  # one more second, because idle_s is only an estimate
            return None
    if not description.bound:
        return None
    return bound_option(description.bound)


def _count_and_links(names: list[str]) -> Object:
    """Return the number of these queue names, and a link for each of the first _SHOWN."""
    return {
        "count": len(names),
        "first": [
            {"name": printable(name), "path": quote_from_bytes(name, "")}
            for name in map(to_bytes, names[:_SHOWN])
        ],
    }


def lateness_s(schedule: Schedule, late_max_s: float) -> int | None:
    """Return by how many seconds a schedule's next tick is overdue, or None if it is not late.

    This machine's clock may be ahead of the leader's, so the result is capped at `late_max_s`, the
    longest delay that the leader reports."""
    if not schedule.next:
        return None
    late_s = min(time.time() - schedule.next, late_max_s)
    if late_s > _LATE_S:
        return round(late_s)
    return None


def schedule_row(schedule: Schedule, late_max_s: float) -> Object:
    """Return a schedule's row. `late_max_s` is the greatest lateness that the leader reports for
    any schedule, and caps the lateness in the row."""
    return {
        "name": printable(to_bytes(schedule.name)),
        "rule": printable(to_bytes(schedule.rule)),
        "zone": printable(to_bytes(schedule.zone)),
        "last": schedule.last,
        "next": schedule.next,
        "late": lateness_s(schedule, late_max_s),
    }
