"""Operations on keys and values.

A read with an address in `local` is answered by that node, and may be stale. With None, it is
linearizable.
"""

from itertools import repeat

from raftnet.client.calls.cluster import read_log
from raftnet.client.calls.operation import Command, Items, ItemSteps, Question, Steps, read
from raftnet.client.calls.state import CallerState
from raftnet.client.calls.transactions import ABSENT, key_condition
from raftnet.client.core.routes import Routes
from raftnet.client.values.checks import (
    check_count,
    key_name,
    message_data,
    milliseconds,
    short_text,
)
from raftnet.client.values.messages import KeyItem, KeyPage, ListedKey
from raftnet.client.values.times import Time
from raftnet.errors import ErrorCode, MalformedError, RefusedError
from raftnet.raft.entry import EntryKind
from raftnet.wire import kvcommands, requests
from raftnet.wire.auth import Role
from raftnet.wire.commands import Status, batch_stamp
from raftnet.wire.frames import Kind
from raftnet.wire.kvcommands import Condition, ConditionKind
from raftnet.wire.slots import INDEX_BITS, INDEX_MASK

KeyRow = tuple[
    bytes, int, bytes
]  # key, version and value: a ListedKey without names, which is faster
Page = tuple[bool, list[KeyRow]]  # whether more keys follow, and the keys

KEYS_PAGE = 1_000
_LOG_PAGE = 100  # the log entries that `time_left_ms` reads; the first one would be enough


def get(key: str | bytes, local: str | None) -> Question[KeyItem | None]:
    """Read a key. The result is None if it is absent."""
    return read(kvcommands.encode_kv_get(key_name(key)), _read_item, local)


def put(
    key: str | bytes, value: str | bytes, ttl_s: Time, condition: Condition | dict
) -> Command[int]:
    """Set a key and return its new version. `condition` is a Condition, or a dict such as
    `{"version": 7}`."""
    name = key_name(key)
    if condition.__class__ is not Condition:
        condition = key_condition(condition, name)
    command = kvcommands.encode_kv_put(
        name, message_data(value, "value"), milliseconds(ttl_s, "ttl_s"), condition
    )
    return Command(command, _read_version)


def cas(key: str | bytes, old: str | bytes | None, new: str | bytes, ttl_s: Time) -> Command[int]:
    """Set a key if its value is `old` (None: if it is absent), and return its new version."""
    condition = ABSENT
    if old is not None:
        condition = Condition(ConditionKind.EQUALS, _value_of(old, "old"))
    return put(key, _value_of(new, "new"), ttl_s, condition)


def _value_of(value: str | bytes, parameter: str) -> bytes:
    """Return a value as bytes. If it is invalid, the error begins with the name of its
    parameter."""
    try:
        return message_data(value, "value")
    except MalformedError as error:
        raise MalformedError(f"{parameter}: {error}") from error


def delete(key: str | bytes, condition: Condition | dict) -> Command[int | None]:
    """Delete a key. Returns the version of the deletion, or None if the key was absent."""
    name = key_name(key)
    return Command(kvcommands.encode_kv_delete(name, key_condition(condition, name)), _read_deleted)


def pages(prefix: str | bytes, local: str | None) -> ItemSteps:
    """Yield Items of ListedKey for all keys with the prefix, page by page.

    The caller's `read_index` stays that of the first page, even if the caller reads something else
    between two items. A watch from a later index would miss changes to the keys of earlier pages.
    """
    caller, (has_more, items) = yield from _with_caller(page(prefix, b"", KEYS_PAGE, local))
    first_index = caller.read_index
    while items:
        yield Items(_listed_keys(items))
        caller.read_index = first_index
        if not has_more:
            return
        after, _, _ = items[-1]
        caller, (has_more, items) = yield from _with_caller(page(prefix, after, KEYS_PAGE, local))
        caller.read_index = first_index


def next_page(
    prefix: str | bytes, after: str | bytes, limit: int, local: str | None
) -> Steps[KeyPage]:
    """Read a page for a program that does its own paging. If the page continues the caller's
    previous one, `read_index` stays that of the listing's first page, as in `pages`."""
    prefix = short_text(prefix, "prefix")
    after = short_text(after, "after")
    caller, (has_more, items) = yield from _with_caller(page(prefix, after, limit, local))
    if caller.open_listing is not None:
        position, first_index = caller.open_listing
        if position == (prefix, after):
            caller.read_index = first_index
    if has_more and items:
        last_key, _, _ = items[-1]
        caller.open_listing = (prefix, last_key), caller.read_index
    return KeyPage(has_more, _listed_keys(items))


def _listed_keys(rows: list[KeyRow]) -> list[ListedKey]:
    # ListedKey._make would cost a call of a Python function for each key.
    return list(map(tuple.__new__, repeat(ListedKey), rows))


def _with_caller(question: Question[Page]) -> Steps[tuple[CallerState, Page]]:
    """Return the state of the thread or task that has read the page, and the page."""
    callers = []

    def read_reply(caller: CallerState, body: bytes) -> Page:
        callers.append(caller)
        return question.read(caller, body)

    found = yield question._replace(read=read_reply)
    return callers[0], found


def page(prefix: str | bytes, after: str | bytes, limit: int, local: str | None) -> Question[Page]:
    """Return whether more follow, and up to `limit` items after the key `after`."""
    return read(
        kvcommands.encode_kv_list(
            short_text(prefix, "prefix"), short_text(after, "after"), check_count(limit, "limit")
        ),
        _read_page,
        local,
    )


def time_left_ms(
    key: str | bytes, expires_ms: int, index: int, wait_s: float, routes: Routes
) -> Steps[int | None]:
    """Return the milliseconds until a key expires, or None if it never does or that is unknown.

    `expires_ms` is the key's expiry by the cluster's clock, and `index` is from the read that
    returned it. That clock advances only with new log entries. So this first adds a harmless entry,
    a GET that is sent as a command, and then reads a page of the log after `index`. The last
    timestamp on that page counts as the current time. A token that is read-only or limited to a
    prefix may not send these requests. `wait_s` is added to each time limit.
    """
    name = key_name(key)
    grant = routes.home.grant  # the token's rights, as the client's first cluster reported them
    # A read's index has the shard's number minus one in its high bits, and a log index below them.
    nodes = routes.nodes_of((index >> INDEX_BITS) + 1)
    log_index = index & INDEX_MASK
    if not expires_ms or grant.prefix or grant.role == Role.READ:
        return None
    try:
        yield Command(kvcommands.encode_kv_get(name), lambda status, _: status, wait_s, nodes=nodes)
        _, _, entries = yield Question(
            Kind.LOG,
            requests.encode_log(False, log_index + 1, _LOG_PAGE),  # False: not a local read
            Kind.LOG_REPLY,
            read_log,
            wait_s=wait_s,
            nodes=nodes,
        )
    except RefusedError as error:
        # FORBIDDEN: if the key came from a local read, `grant` may not have been known yet.
        # MOVED: the key is now on another shard.
        if error.code not in (ErrorCode.FORBIDDEN, ErrorCode.MOVED):
            raise
        return None
    stamps = [batch_stamp(entry.payload) for entry in entries if entry.kind == EntryKind.BATCH]
    if not stamps:
        return None
    return max(expires_ms - stamps[-1], 0)


def _read_item(status: int, payload: bytes) -> KeyItem | None:
    if status != Status.OK:
        return None
    return KeyItem(*kvcommands.decode_kv_get_result(payload))


def _read_version(_: int, payload: bytes) -> int:
    return kvcommands.decode_version_result(payload)


def _read_deleted(status: int, payload: bytes) -> int | None:
    if status != Status.OK:
        return None
    return kvcommands.decode_version_result(payload)


def _read_page(status: int, payload: bytes) -> Page:
    """Return whether more keys follow, and the rows (key, version, value)."""
    if status != Status.OK:
        return False, []
    return kvcommands.decode_kv_list_result(payload)
