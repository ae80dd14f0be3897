"""A queue's groups, limits, subscriptions and schedules, for the dashboard."""

import asyncio
import time
from collections.abc import Mapping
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

_SHOWN = 100  # subscribers, topics or schedules of one queue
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
    """Return these parts of a queue's details. `numbers` are the leader's statistics. They tell
    whether the cluster has any subscriptions or schedules, so that no listing is read in vain.
    `idle_s` is the time since the last log entry."""
    subscribers, topics, schedules = await asyncio.gather(
        client.subscriptions(topic=name, local=leader) if description.subscribers else _nothing(),
        client.subscriptions(queue=name, local=leader)
        if numbers.get("subscriptions")
        else _nothing(),
        client.schedules(name, leader) if numbers.get("schedules") else _nothing(),
    )
    limits: dict[int, int | bytes] = {
        setting: value
        for setting, value in description.settings.items()
        if setting in _LIMITS and value != SETTING_DEFAULTS[setting]
    }
    schedules.sort(key=lambda schedule: schedule.next or 0)  # the late ones are always shown
    late_max_s = numbers.get("schedule_late_ms", 0) / 1000
    return {
        "behind": description.behind,
        "groups": description.groups,
        "limits": [f"{option} {value!s}" for option, value in setting_rows(limits, name, True)],
        "bound": _bound(description, idle_s),
        "subscribers": _links([queue for _, queue in subscribers]),
        "topics": _links([topic for topic, _ in topics]),
        "schedules": {
            "count": len(schedules),
            "first": [
                schedule_row(schedule, late_max_s)
                for schedule in sorted(schedules[:_SHOWN], key=attrgetter("name"))
            ],
        },
    }


async def _nothing() -> list:
    return []


def _bound(description: Description, idle_s: float) -> str | None:
    """Return the limit that holds back ready messages. The description is as of the last log entry,
    so a rate may have allowed the next delivery since then."""
    if description.bound == Bound.PAUSED:  # the view has a notice of its own for this
        return None
    if description.bound == Bound.RATE:
        interval_s = DAY_S / int(description.settings[Setting.RATE_PER_DAY])
        if idle_s > interval_s + 1:  # idle_s is only an estimate
            return None
    return bound_option(description.bound) if description.bound else None


def _links(names: list[str]) -> Object:
    return {
        "count": len(names),
        "first": [
            {"name": printable(name), "path": quote_from_bytes(name, "")}
            for name in map(to_bytes, names[:_SHOWN])
        ],
    }


def lateness_s(schedule: Schedule, late_max_s: float) -> int | None:
    """Return the delay of a late tick. This machine's clock may be ahead of the leader's, so it is
    capped at the longest one that the leader reports."""
    late_s = min(time.time() - schedule.next, late_max_s) if schedule.next else 0
    return round(late_s) if late_s > _LATE_S else None


def schedule_row(schedule: Schedule, late_max_s: float) -> Object:
    """Return a schedule's row."""
    return {
        field: printable(to_bytes(getattr(schedule, field))) for field in ("name", "rule", "zone")
    } | {"last": schedule.last, "next": schedule.next, "late": lateness_s(schedule, late_max_s)}
