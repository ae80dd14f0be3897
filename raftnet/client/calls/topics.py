"""Subscriptions, and the paging that their listing shares with that of schedules."""

from collections.abc import Callable
from typing import Any

from raftnet.client.calls.queues import read_changed
from raftnet.client.calls.steps import Command, Steps, read
from raftnet.client.values.checks import queue_name
from raftnet.wire import topics
from raftnet.wire.pages import ROWS_MAX, Cursor

_FILTERED_ROWS = 128  # a page may end with rows of other names


def subscribe(queue: bytes, topic: str, subscribed: bool) -> Command[bool]:
    """Add or remove a subscription, and return whether that changed anything."""
    return Command(
        topics.encode_subscribe(queue, queue_name(topic, "topic"), subscribed), read_changed
    )


def subscriptions(
    topic: str | None, queue: str | None, local: str | None
) -> Steps[list[tuple[str, str]]]:
    """Return the sorted pairs (topic, queue). None matches any name."""
    if topic is not None:
        queue_name(topic, "topic")
    by_queue = topic is None and queue is not None
    wanted = None if queue is None else queue_name(queue)
    rows = yield from read_pages(
        lambda after, limit: topics.encode_subscriptions(b"", by_queue, after, limit),
        topics.decode_subscriptions_result,
        queue if by_queue else topic,
        local,
    )
    pairs = [row[::-1] for row in rows] if by_queue else rows
    return [
        (as_text(first), as_text(second)) for first, second in pairs if wanted in (None, second)
    ]


def read_pages(
    encode: Callable[[Cursor, int], bytes],
    decode: Callable[[bytes], tuple[bool, list]],
    only: str | None,
    local: str | None,
) -> Steps[list[Any]]:
    """Return the rows of a listing, which start with two names. With `only`, return just the rows
    whose first name is that one."""
    first = b"" if only is None else queue_name(only)
    rows: list[Any] = []
    after = first, b""
    while True:
        more, page = yield read(
            encode(after, _FILTERED_ROWS if first else ROWS_MAX),
            lambda _, payload: decode(payload),
            local,
        )._replace(about=first)
        rows += [row for row in page if not first or row[0] == first]
        if not more or first and page[-1][0] != first:
            return rows
        after = page[-1][:2]


def as_text(name: bytes) -> str:
    """Decode a name so that passing it to a call sends the same bytes."""
    return name.decode("utf-8", "surrogateescape")
