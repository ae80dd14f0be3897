"""A queue's groups, limits, subscriptions and schedules, for the dashboard.

A *tick* is one due time of a schedule. `leader` is the address of the node whose state is read.
"""

import asyncio
import time
from bisect import bisect_right
from collections.abc import Callable, Iterable, Mapping
from urllib.parse import unquote_to_bytes

from raftnet.client import Schedule
from raftnet.client.aio.client import AsyncClient
from raftnet.client.values.checks import to_bytes
from raftnet.errors import MalformedError
from raftnet.input.rates import DAY_S
from raftnet.report.jsonforms import Object, default_dead_letter, printable
from raftnet.report.textrows import bound_option, setting_rows
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.routes import Parameter
from raftnet.web.dashboard.queues import link_to, path_of
from raftnet.web.dashboard.routing import page_route, stream_of
from raftnet.web.http.messages import Response
from raftnet.wire.queuecommands import SETTING_DEFAULTS, Setting
from raftnet.wire.queueresults import Bound, Description, DescriptionWith

SHOWN = 25  # subscribers, topics or schedules per page
KINDS = ("subscribers", "topics", "schedules")  # a queue's lists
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

    `numbers` are the leader's statistics. `idle_s` is the time since the last log entry. After a
    long enough idle time, a rate limit no longer holds messages back."""
    has_lists = isinstance(description, DescriptionWith)  # else the cluster is too old for them
    may_have_items = (description.subscribers > 0, has_lists, has_lists)
    first_pages = await asyncio.gather(
        *(
            list_page(client, name, kind, leader, numbers, is_empty=not may_have)
            for kind, may_have in zip(KINDS, may_have_items, strict=True)
        )
    )
    own_settings = _own_settings(name, description)
    limits = {setting: value for setting, value in own_settings.items() if setting in _LIMITS}
    return dict(zip(KINDS, first_pages, strict=True)) | {
        "behind": description.behind,  # the messages that wait for their turn in a group
        "groups": description.groups,
        "own_settings": _setting_texts(own_settings, name),
        "limits": _setting_texts(limits, name),
        "bound": _blocking_limit(description, idle_s),
    }


def _own_settings(name: str, description: Description) -> dict[int, int | bytes]:
    """Return the settings that differ from the queue's defaults."""
    defaults = dict(SETTING_DEFAULTS)
    if not default_dead_letter(to_bytes(name)):
        defaults[Setting.DELIVERY_LIMIT] = 0
    return {
        setting: value
        for setting, value in description.settings.items()
        if value != defaults[setting]
    }


def _setting_texts(settings: dict[int, int | bytes], name: str) -> list[str]:
    texts = []
    for option, value in setting_rows(settings, name, readable=True):
        if isinstance(value, bytes):
            texts.append(f"{option} {printable(value)}")
        else:
            texts.append(f"{option} {value}")
    return texts


async def list_page(
    client: AsyncClient,
    name: str,
    kind: str,
    leader: str,
    numbers: Mapping[str, int],
    after: str = "",
    is_empty: bool = False,
) -> Object:
    """Return a page of one of a queue's lists, sorted by name. `after` is the field "more" of the
    previous page. With `is_empty`, nothing is read."""
    if is_empty:
        return _page_of([], after, link_to)
    if kind == "subscribers":
        pairs = await client.subscriptions(topic=name, local=leader)
        return _page_of([to_bytes(queue) for _, queue in pairs], after, link_to)
    if kind == "topics":
        pairs = await client.subscriptions(queue=name, local=leader)
        return _page_of([to_bytes(topic) for topic, _ in pairs], after, link_to)
    schedules = {to_bytes(each.name): each for each in await client.schedules(name, leader)}
    late_max_s = numbers.get("schedule_late_ms", 0) / 1000  # of the most overdue schedule
    page = _page_of(schedules, after, lambda key: schedule_row(schedules[key], late_max_s))
    late_count = sum(1 for each in schedules.values() if lateness_s(each, late_max_s))
    return page | {"late": late_count}


def _page_of(names: Iterable[bytes], after: str, row_of: Callable[[bytes], Object]) -> Object:
    """Return the rows of the first names after the cursor, which is an escaped name."""
    ordered = sorted(names)
    start = bisect_right(ordered, unquote_to_bytes(to_bytes(after)))
    shown = ordered[start : start + SHOWN]
    cursor = None
    if start + SHOWN < len(ordered):
        cursor = path_of(shown[-1])
    return {"count": len(ordered), "start": start, "items": [*map(row_of, shown)], "more": cursor}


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


async def get_list(call: Call) -> Response:
    """Return a page of a queue's subscribers, topics or schedules."""
    stream = stream_of(call)
    leader = await stream.leader()
    numbers: Mapping[str, int] = {}
    if stream.report and stream.report.leader:
        numbers = stream.report.leader.numbers
    kind = call.given.get("kind", "schedules")
    after = call.given.get("after", "")
    return answers.document(
        await list_page(call.client, call.queue.name, kind, leader, numbers, after)
    )


def _parse_kind(text: str) -> str:
    if text not in KINDS:
        raise MalformedError(f"expected one of {', '.join(KINDS)}, got {text[:50]!a}")
    return text


LIST_ROUTE = page_route(
    "/page/queues/{queue}/lists",
    get_list,
    Parameter("kind", _parse_kind, "the list to return"),
    Parameter("after", str, "the `more` value of the previous page"),
)
