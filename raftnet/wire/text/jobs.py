"""The one-line texts that show the commands for jobs, subscriptions and schedules in the log.

describe.py selects them by operation. The default form is for scripts, and the `readable` form is
for people. `describe_option` returns " NAME VALUE", or "" if the value is empty or 0. A *tick* is
one of the times at which a schedule enqueues its message.
"""

from raftnet.wire import jobs, schedules, topics
from raftnet.wire.pages import START, Cursor
from raftnet.wire.text.describevalues import (
    describe_bytes,
    describe_list,
    describe_name,
    describe_option,
    describe_time,
)


def ack_with(command: bytes) -> str:
    """Describe the arguments of an ACK_WITH."""
    (message_id, delivery), result, failed = jobs.decode_ack_with(command)
    if failed:
        return f"{message_id}:{delivery} failed {describe_bytes(result)}"
    return f"{message_id}:{delivery} result {describe_bytes(result)}"


def subscribe(command: bytes) -> str:
    """Describe the arguments of a SUBSCRIBE."""
    queue, topic, subscribed = topics.decode_subscribe(command)
    text = f"{describe_name(queue)} to {describe_name(topic)}"
    if not subscribed:
        text += " remove"
    return text


def list_subscriptions(command: bytes) -> str:
    """Describe the arguments of a SUBSCRIPTIONS."""
    prefix, by_queue, after, limit = topics.decode_subscriptions(command)
    text = _describe_page_request(prefix, after, limit)
    if by_queue:
        return "by queue " + text
    return text


def subscription_page(payload: bytes) -> str:
    """Describe the result of a SUBSCRIPTIONS."""
    more, pairs = topics.decode_subscriptions_result(payload)
    pair_texts = (f"({_describe_names(pair)})" for pair in pairs)
    return describe_list(pair_texts, len(pairs)) + _more_suffix(more)


def schedule(command: bytes, readable: bool = False) -> str:
    """Describe the arguments of a SCHEDULE."""
    definition = schedules.decode_schedule(command)
    if not definition.rule:  # a command without a rule removes the schedule
        return f"{_describe_names((definition.queue, definition.name))} remove"
    return f"{describe_schedule(definition, readable)} {describe_bytes(definition.message)}"


def list_schedules(command: bytes) -> str:
    """Describe the arguments of a SCHEDULES."""
    prefix, after, limit = schedules.decode_schedules(command)
    return _describe_page_request(prefix, after, limit)


def get_schedule(command: bytes) -> str:
    """Describe the arguments of a SCHEDULE_GET."""
    return _describe_names(schedules.decode_schedule_get(command))


def schedule_page(payload: bytes) -> str:
    """Describe the result of a SCHEDULES or SCHEDULE_GET, without messages."""
    more, rows = schedules.decode_schedules_result(payload)
    row_texts = (f"({describe_schedule(row)})" for row in rows)
    return describe_list(row_texts, len(rows)) + _more_suffix(more)


def describe_schedule(row: schedules.Schedule, readable: bool = False) -> str:
    """Describe the fields of a schedule that are set, without its message."""
    ttl = ""
    if row.ttl_ms:
        ttl = f" ttl {describe_time(row.ttl_ms, readable)}"
    return (
        f"{_describe_names((row.queue, row.name))} {describe_bytes(row.rule)}"
        + describe_option("zone", row.zone)
        + describe_option("group", row.group)
        + describe_option("priority", row.priority)
        + ttl
        + describe_option("version", row.version)
        + describe_option("last", row.last_s)
        + describe_option("next", row.next_s)
        + describe_option("offset", row.offset_s)
    )


def tick(command: bytes, readable: bool = False) -> str:
    """Describe the arguments of a TICK, which enqueues a schedule's message.

    `next_s` is the time of this tick, and `following_s` that of the one after it. If `next_s` is 0,
    the command enqueues nothing, and only plans the following tick.
    """
    queue, name, version, next_s, following_s, offset_s = schedules.decode_tick(command)
    names = _describe_names((queue, name))
    if not readable:
        offset = describe_option("offset", offset_s)
        return f"{names} version {version} next {next_s} following {following_s}{offset}"
    if next_s:
        return f"{names} at Unix time {next_s}"
    return f"{names} planned for Unix time {following_s}"


def _describe_names(pair: Cursor) -> str:
    return " ".join(map(describe_name, pair))


def _describe_page_request(prefix: bytes, after: Cursor, limit: int) -> str:
    """Describe the arguments that SUBSCRIPTIONS and SCHEDULES have in common."""
    text = ""
    if prefix:
        text += f"prefix {describe_name(prefix)} "
    if after != START:  # this is not the first page
        text += f"after {_describe_names(after)} "
    return text + f"limit {limit}"


def _more_suffix(more: bool) -> str:
    """Return the end of a page's text, which says whether further rows follow the page."""
    if more:
        return " and more"
    return ""
