"""The one-line texts that show the commands for cancelling, promoting and listing messages.

describe.py selects them by operation. To *promote* a delayed message is to end or replace its
delay. A *position* is the cursor of a listing, and a *waiter* is a consumer that waits for
messages. `describe_option` returns " NAME VALUE", or "" if the value is empty or 0.
"""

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
    """Describe the arguments of a CANCEL_MESSAGES or PROMOTE."""
    queue, message_ids = messagecommands.decode_ids(command)
    return f"{describe_name(queue)} ids {describe_list(map(str, message_ids), len(message_ids))}"


def promote_with(command: bytes, readable: bool = False) -> str:
    """Describe the arguments of a PROMOTE_WITH."""
    _, _, delay = messagecommands.decode_promote_with(command)
    text = f"{ids(command)} delay {describe_time(delay.delay_ms, readable)}"
    if delay.since_enqueue:
        text += " since enqueue"
    return text


def outcomes(payload: bytes) -> str:
    """Describe the result of a CANCEL_MESSAGES or PROMOTE."""
    id_outcomes = messagecommands.decode_id_outcomes(payload)
    return describe_list((outcome.name.lower() for outcome in id_outcomes), len(id_outcomes))


def list_messages(command: bytes) -> str:
    """Describe the arguments of a LIST_MESSAGES."""
    query = listings.decode_list_messages(command)
    text = describe_name(query.queue)
    selected = [state.name.lower() for state in State if state & query.states]
    # ALL_STATES lacks the bit of the newer state WAITING, but selects those messages too.
    selects_all = query.states == ALL_STATES or len(selected) == len(State)
    if not selects_all:
        text += " " + ",".join(selected)
    text += describe_option("id", query.id)
    text += describe_option("find", query.find)
    text += _describe_position("after", query.after)
    if query.body_bytes_max != WHOLE_BODY:
        text += f" bytes {query.body_bytes_max}"
    if query.events_max != ALL_EVENTS:
        text += f" events {query.events_max}"
    return text + f" limit {query.limit}"


def page(payload: bytes) -> str:
    """Describe the result of a LIST_MESSAGES."""
    result = listings.decode_page(payload)
    row_texts = (f"{row.id}:{describe_bytes(row.message)} ({row.state})" for row in result.messages)
    text = describe_list(row_texts, len(result.messages))
    # `following` is the cursor for the next page. On the last page, this adds nothing.
    return text + _describe_position("and more after", result.following)


def waiters(payload: bytes) -> str:
    """Describe the result of a WAITERS."""
    total, listed = listings.decode_waiters_result(payload)
    return f"{total} waiting " + describe_list(map(_describe_waiter, listed), len(listed))


def _describe_waiter(waiter: listings.Waiter) -> str:
    if waiter.consumer:
        return describe_name(waiter.consumer)
    return "-"


def _describe_position(title: str, position: Position) -> str:
    """Return " TITLE" and a position's fields, or "" for the start or the end of a listing."""
    if not position.state:  # the state is 0 at both ends
        return ""
    state = State(position.state).name.lower()
    group = describe_option("group", position.group)
    # `number` is a priority, a due time or a delivery number, depending on the state. `place`
    # orders the messages that have the same number.
    return f" {title} {state} {position.number} {position.place}{group}"
