"""The one-line texts for results of jobs, subscriptions and schedules. describe.py selects them by
operation, and states the rules."""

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
    """Return the arguments of an ACK_WITH."""
    (message_id, delivery), result, failed = jobs.decode_ack_with(command)
    return f"{message_id}:{delivery} {'failed' if failed else 'result'} {describe_bytes(result)}"


def subscribe(command: bytes) -> str:
    """Return the arguments of a SUBSCRIBE."""
    queue, topic, subscribed = topics.decode_subscribe(command)
    return f"{describe_name(queue)} to {describe_name(topic)}" + ("" if subscribed else " remove")


def list_subscriptions(command: bytes) -> str:
    """Return the arguments of a SUBSCRIPTIONS."""
    prefix, by_queue, after, limit = topics.decode_subscriptions(command)
    return ("by queue " if by_queue else "") + _page_request(prefix, after, limit)


def subscription_page(payload: bytes) -> str:
    """Return the result of a SUBSCRIPTIONS."""
    more, pairs = topics.decode_subscriptions_result(payload)
    return describe_list((f"({_pair(pair)})" for pair in pairs), len(pairs)) + _more(more)


def schedule(command: bytes, readable: bool = False) -> str:
    """Return the arguments of a SCHEDULE."""
    found = schedules.decode_schedule(command)
    if not found.rule:
        return f"{_pair(found[:2])} remove"
    return f"{describe_schedule(found, readable)} {describe_bytes(found.message)}"


def list_schedules(command: bytes) -> str:
    """Return the arguments of a SCHEDULES."""
    return _page_request(*schedules.decode_schedules(command))


def get_schedule(command: bytes) -> str:
    """Return the arguments of a SCHEDULE_GET."""
    return _pair(schedules.decode_schedule_get(command))


def schedule_page(payload: bytes) -> str:
    """Return the result of a SCHEDULES or SCHEDULE_GET, without messages."""
    more, rows = schedules.decode_schedules_result(payload)
    return describe_list((f"({describe_schedule(row)})" for row in rows), len(rows)) + _more(more)


def describe_schedule(row: schedules.Schedule, readable: bool = False) -> str:
    """Return the fields of a schedule that are set, without its message."""
    return (
        f"{_pair(row[:2])} {describe_bytes(row.rule)}"
        + describe_option("zone", row.zone)
        + describe_option("group", row.group)
        + describe_option("priority", row.priority)
        + (f" ttl {describe_time(row.ttl_ms, readable)}" if row.ttl_ms else "")
        + describe_option("version", row.version)
        + describe_option("last", row.last_s)
        + describe_option("next", row.next_s)
        + describe_option("offset", row.offset_s)
    )


def tick(command: bytes, readable: bool = False) -> str:
    """Return the arguments of a TICK."""
    found = schedules.decode_tick(command)
    if readable:
        return (
            f"{_pair(found[:2])} at Unix time {found.next_s}"
            if found.next_s
            else f"{_pair(found[:2])} planned for Unix time {found.following_s}"
        )
    return (
        f"{_pair(found[:2])} version {found.version} next {found.next_s} following "
        f"{found.following_s}" + describe_option("offset", found.offset_s)
    )


def _pair(pair: Cursor) -> str:
    return " ".join(map(describe_name, pair))


def _page_request(prefix: bytes, after: Cursor, limit: int) -> str:
    return (
        (f"prefix {describe_name(prefix)} " if prefix else "")
        + (f"after {_pair(after)} " if after != START else "")
        + f"limit {limit}"
    )


def _more(more: bool) -> str:
    return " and more" if more else ""
