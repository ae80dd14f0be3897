"""Operations on single messages: listing, searching, cancelling and promoting them."""

import re
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import TypedDict

from raftnet.client.calls.queues import send_piece
from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import (
    Question,
    Steps,
    needing_version,
    needing_version_4,
    read,
)
from raftnet.client.values.checks import (
    U64_MAX,
    check_count,
    check_ids,
    group_name,
    short_text,
)
from raftnet.client.values.messages import IdOutcomes, MessagePage, read_id_outcomes
from raftnet.client.values.newdelays import new_delay
from raftnet.client.values.options import Delay
from raftnet.config import MachineConfig
from raftnet.errors import ErrorCode, MalformedError, RefusedError
from raftnet.input.quoting import shown
from raftnet.wire import listings, messagecommands
from raftnet.wire.commands import Status
from raftnet.wire.listings import (
    ALL_EVENTS,
    ALL_STATES,
    DELAYED,
    START,
    WHOLE_BODY,
    Page,
    Position,
    Query,
    State,
    Waiter,
)

STATES = {
    "ready": State.READY,
    "delayed": DELAYED | State.WAITING,
    "leased": State.LEASED,
    "behind": State.BEHIND,
    "scheduled": State.SCHEDULED,
    "retrying": State.RETRYING,
    "waiting": State.WAITING,
    "all": sum(State),
}
_LIMITS = MachineConfig()
_CURSOR = re.compile(
    r"(ready|delayed|leased|behind)\.([0-9]{1,20})\.([0-9]{1,20})"
    r"(?:\.((?:[0-9a-f]{2}){1,255}))?"
)
_CURSOR_STATES = {
    "ready": State.READY,
    "delayed": State.SCHEDULED,
    "leased": State.LEASED,
    "behind": State.BEHIND,
}


# --- listing


class ListingOptions(TypedDict, total=False):
    """The keyword arguments of Queue.inspect, for type checkers."""

    state: str | None
    id: int | None
    find: str | bytes | None
    after: str | int | None
    preview: int | None
    requests_max: int | None
    group: str | bytes | None


def listing(
    queue: bytes,
    limit: int,
    local: str | None,
    state: str | None,
    id: int | None,
    find: str | bytes | None,
    after: str | int | None,
    preview: int | None,
    requests_max: int | None,
    group: str | bytes | None = None,
) -> Steps[tuple[int, MessagePage]]:
    """Return the replicated time and up to `limit` messages. Queue.inspect has the arguments."""
    if state is not None and (not isinstance(state, str) or state not in STATES):
        raise MalformedError(f"state must be one of {', '.join(STATES)}, not {shown(state)}")
    if id is not None and after is not None:
        raise MalformedError("id selects one message, so it cannot be combined with after")
    check_count(limit, "limit")
    query = Query(
        queue,
        STATES[state or "all"],
        0 if id is None else check_ids([id])[0],
        short_text(b"" if find is None else find, "find"),
        START,
        WHOLE_BODY if preview is None else check_count(preview, "preview"),
        ALL_EVENTS if preview is None else 1,
    )
    requests = U64_MAX if requests_max is None else check_count(requests_max, "requests_max")
    if after is not None:
        query = query._replace(after=(yield from _position(query, after, local, state)))
    if state is None and id is None and find is None and group is None:
        query = query._replace(states=STATES[_state_name(query.after)])
    name = b"" if group is None else group_name(group)
    is_whole = query.after == START and not (query.id or query.find or name)
    found = MessagePage()
    for _ in range(requests):
        query = query._replace(limit=min(limit - len(found), _LIMITS.shown_count_max))
        page = yield from _page_of_group(query, name, local) if name else _page(query, local)
        found += page.messages
        found.waiting, found.counts = (
            page.waiting,
            page.counts._replace(
                scheduled=page.counts.scheduled + page.waiting,
                retrying=page.counts.retrying - page.waiting,
            ),
        )
        # Do not search all delayed messages for more retries than there are.
        total = sum(count for name, count in found.by_state.items() if STATES[name] & query.states)
        is_last = page.following == START or is_whole and total == len(found) == len(page.messages)
        found.after = None if is_last else cursor_of(page.following)
        if is_last or len(found) == limit:
            break
        query = query._replace(after=page.following)
    return page.now_ms, found


def _page(query: Query, local: str | None) -> Steps[Page]:
    return needing_version_4(
        read_page(query, local), "selecting messages by state, id or text needs"
    )


def _page_of_group(query: Query, group: bytes, local: str | None) -> Steps[Page]:
    """Filter a page, because nodes cannot select a group. The messages that are behind are in the
    order of their groups, so those of other groups are skipped."""
    page = yield from _page(query._replace(limit=_LIMITS.shown_count_max), local)
    found, following = [each for each in page.messages if each.group == group], page.following
    if len(found) > query.limit:
        following = found[query.limit - 1].position
    elif following.state == State.BEHIND and following.group != group:
        following = Position(State.BEHIND, group=group) if following.group < group else START
    return page._replace(messages=found[: query.limit], following=following)


def read_page(query: Query, local: str | None = None, wait_s: float = 0.0) -> Steps[Page]:
    """Return a page that tells waiting messages from retrying ones, if the cluster can."""

    def question(states: int) -> Question[Page]:
        return read(
            listings.encode_list_messages(query._replace(states=states)),
            lambda _, data: listings.decode_page(data),
            local,
        )._replace(wait_s=wait_s)

    try:
        return (yield question(query.states | listings.TELL_WAITING))
    except RefusedError as error:
        if error.status != Status.MALFORMED:
            raise
        if query.states == State.WAITING:
            raise RefusedError(
                ErrorCode.BAD_REQUEST,
                "the state 'waiting' needs state version 5: "
                "upgrade raftnet on all nodes, or select 'retrying'",
            ) from error
    return (yield question(query.states & ALL_STATES))


def _state_name(position: Position) -> str:
    return next((name for name in _CURSOR_STATES if STATES[name] & position.state), "ready")


def cursor_of(position: Position) -> str:
    """Return the text that continues a listing after this position."""
    return f"{_state_name(position)}.{position.number}.{position.place}" + (
        f".{position.group.hex()}" if position.group else ""
    )


def _position(
    query: Query, after: str | int, local: str | None, state: str | None
) -> Steps[Position]:
    """Return the position for a cursor or a message id, and check that it fits the query."""
    if isinstance(after, str) and re.fullmatch("[0-9]{1,20}", after):
        after = int(after)
    if isinstance(after, int) and not isinstance(after, bool) and 0 < after <= U64_MAX:
        page = yield from _page(Query(query.queue, STATES["all"], after, body_bytes_max=0), local)
        if not page.messages:
            raise MalformedError(
                f"after: the queue has no message {after}; pass the cursor of the "
                "previous page instead, which stays valid when a message is gone"
            )
        position = page.messages[0].position
        if state is None and position.state != State.READY:
            # It may have been ready on the previous page; then all ready messages would be skipped.
            raise MalformedError(
                f"after: message {after} is {page.messages[0].state}; select that "
                "state, or pass the cursor of the previous page"
            )
    else:
        match = _CURSOR.fullmatch(after) if isinstance(after, str) else None
        if match is None or max(int(match[2]), int(match[3])) > U64_MAX:
            raise MalformedError(
                f"after must be a message id or the cursor of the previous page, not {shown(after)}"
            )
        position = Position(
            _CURSOR_STATES[match[1]], int(match[2]), int(match[3]), bytes.fromhex(match[4] or "")
        )
    name = _state_name(position)
    if not STATES[name] & query.states:
        raise MalformedError(
            f"after: {after} is among the {name} messages, which this listing "
            "does not include; use the cursor of the listing's previous page"
        )
    return position


def waiters(queue: bytes, limit: int, local: str | None) -> Steps[list[Waiter]]:
    """Return the waiting dequeues and leases, in the order in which they are served."""
    command = listings.encode_waiters(queue, check_count(limit, "limit"))
    return needing_version_4(
        read(command, lambda _, data: listings.decode_waiters_result(data)[1], local),
        "listing waiting consumers needs",
    )


# --- changing


def cancel(caller: CallerState, queue: bytes, ids: Iterable[int] | int) -> Steps[IdOutcomes]:
    """Remove the messages that are not leased."""
    return _change(
        caller,
        partial(messagecommands.encode_cancel_messages, queue),
        check_ids(ids),
        "cancelled",
        "cancel needs",
    )


def promote(
    caller: CallerState, queue: bytes, ids: Iterable[int] | int, delay: Delay = 0
) -> Steps[IdOutcomes]:
    """Make delayed messages ready, now or after this delay."""
    encode = partial(messagecommands.encode_promote, queue, delay=new_delay(delay))
    if delay:
        return _change(
            caller, encode, check_ids(ids), "promoted", "promote with a delay needs", version=6
        )
    return _change(caller, encode, check_ids(ids), "promoted", "promote needs")


def _change(
    caller: CallerState,
    encode: Callable[[Sequence[int]], bytes],
    ids: list[int],
    done: str,
    subject: str,
    version: int = 4,
) -> Steps[IdOutcomes]:
    found = IdOutcomes()
    for at in range(0, len(ids), _LIMITS.ids_per_command_max):
        some = ids[at : at + _LIMITS.ids_per_command_max]
        found |= yield from needing_version(
            version,
            send_piece(caller, encode(some), partial(read_id_outcomes, some, done), at, at > 0),
            subject,
        )
    return found
