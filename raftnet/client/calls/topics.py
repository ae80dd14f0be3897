"""Subscriptions, and the paging that their listing shares with that of schedules."""

from collections.abc import Callable
from typing import Any

from raftnet.client.calls.operation import Command, Steps, read
from raftnet.client.calls.queues import read_changed
from raftnet.client.values.checks import queue_name
from raftnet.wire import topics
from raftnet.wire.pages import ROWS_MAX, Cursor

_FILTERED_ROWS = 128  # the page size for one name; a page may end with rows of other names


def subscribe(queue: bytes, topic: str, subscribed: bool) -> Command[bool]:
    """Add or remove a subscription, and return whether that changed anything."""
    return Command(
        topics.encode_subscribe(queue, queue_name(topic, "topic"), subscribed), read_changed
    )


def subscriptions(
    topic: str | None, queue: str | None, local: str | None
) -> Steps[list[tuple[str, str]]]:
    """Return the subscriptions of this queue to this topic, as sorted pairs (topic, queue). None
    matches any name."""
    if topic is not None:
        queue_name(topic, "topic")  # only checks the name
    wanted_queue = None
    if queue is not None:
        wanted_queue = queue_name(queue)
    # A listing by queue has the rows (queue, topic), and otherwise they are (topic, queue).
    by_queue = topic is None and queue is not None
    first_name = topic
    if by_queue:
        first_name = queue
    rows = yield from read_pages(
        lambda after, limit: topics.encode_subscriptions(b"", by_queue, after, limit),  # no prefix
        topics.decode_subscriptions_result,
        only=first_name,
        local=local,
    )
    if by_queue:
        rows = [(row_topic, row_queue) for row_queue, row_topic in rows]
    return [
        (as_text(row_topic), as_text(row_queue))
        for row_topic, row_queue in rows
        if wanted_queue is None or row_queue == wanted_queue
    ]


def read_pages(
    encode: Callable[[Cursor, int], bytes],
    decode: Callable[[bytes], tuple[bool, list]],
    only: str | None,
    local: str | None,
) -> Steps[list[Any]]:
    """Read all pages of a listing whose rows begin with two names, and return the rows.

    `encode(after, limit)` returns the command for one page, and `decode` returns whether more
    follow, and the page's rows. With `only`, return just the rows that have this first name. The
    rows are sorted by their two names, so the listing then starts at that name and stops after it.
    `local` is the address of the node to read from, or None for the leader.
    """
    wanted = b""
    if only is not None:
        wanted = queue_name(only)
    limit = ROWS_MAX
    if wanted:  # use smaller pages, because the rows after the wanted ones are read in vain
        limit = _FILTERED_ROWS
    rows: list[Any] = []
    after = wanted, b""
    while True:
        question = read(encode(after, limit), lambda _, payload: decode(payload), local)
        # If `about` is a name, only the shard that owns this name is asked.
        has_more, page = yield question._replace(about=wanted)
        rows += [row for row in page if not wanted or row[0] == wanted]
        if not has_more:
            return rows
        first_name, second_name = page[-1][:2]
        if wanted and first_name != wanted:  # the listing has passed the wanted rows
            return rows
        after = first_name, second_name


def as_text(name: bytes) -> str:
    """Decode a name so that passing it to a call sends the same bytes."""
    return name.decode("utf-8", "surrogateescape")
