"""The one-line texts for cancelling, promoting and listing messages. describe.py selects them by
operation, and states the rules."""

from raftnet.wire import listings, messagecommands
from raftnet.wire.listings import ALL_EVENTS, ALL_STATES, WHOLE_BODY, Position, State
from raftnet.wire.text.describevalues import (
    describe_bytes,
    describe_list,
    describe_name,
    describe_option,
    describe_time,
)


def ids(command: bytes) -> str:
    """Return the arguments of a CANCEL_MESSAGES or PROMOTE."""
    queue, found = messagecommands.decode_ids(command)
    return f"{describe_name(queue)} ids {describe_list(map(str, found), len(found))}"


def promote_with(command: bytes, readable: bool = False) -> str:
    """Return the arguments of a PROMOTE_WITH."""
    _, _, delay = messagecommands.decode_promote_with(command)
    start = " since enqueue" if delay.since_enqueue else ""
    return f"{ids(command)} delay {describe_time(delay.delay_ms, readable)}{start}"


def outcomes(payload: bytes) -> str:
    """Return the result of a CANCEL_MESSAGES or PROMOTE."""
    found = messagecommands.decode_id_outcomes(payload)
    return describe_list((outcome.name.lower() for outcome in found), len(found))


def list_messages(command: bytes) -> str:
    """Return the arguments of a LIST_MESSAGES."""
    query = listings.decode_list_messages(command)
    states = ",".join(state.name.lower() for state in State if state & query.states)
    is_all = query.states == ALL_STATES or all(state & query.states for state in State)
    return (
        describe_name(query.queue)
        + ("" if is_all else f" {states}")
        + describe_option("id", query.id)
        + describe_option("find", query.find)
        + _position("after", query.after)
        + ("" if query.body_bytes_max == WHOLE_BODY else f" bytes {query.body_bytes_max}")
        + ("" if query.events_max == ALL_EVENTS else f" events {query.events_max}")
        + f" limit {query.limit}"
    )


def page(payload: bytes) -> str:
    """Return the result of a LIST_MESSAGES."""
    found = listings.decode_page(payload)
    return describe_list(
        (f"{each.id}:{describe_bytes(each.message)} ({each.state})" for each in found.messages),
        len(found.messages),
    ) + _position("and more after", found.following)


def waiters(payload: bytes) -> str:
    """Return the result of a WAITERS."""
    total, found = listings.decode_waiters_result(payload)
    return f"{total} waiting " + describe_list(
        (describe_name(each.consumer) if each.consumer else "-" for each in found), len(found)
    )


def _position(title: str, position: Position) -> str:
    if not position.state:
        return ""
    return (
        f" {title} {State(position.state).name.lower()} {position.number} {position.place}"
        + describe_option("group", position.group)
    )
