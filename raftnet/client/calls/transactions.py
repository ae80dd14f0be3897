"""Transactions as commands, and their results as values. client/transactions.py has the forms."""

from collections.abc import Callable, Sequence
from functools import partial

from raftnet.client.values.checks import (U64_MAX, bounded_count, bounded_milliseconds,
                                          check_ids, check_receipt_count, check_request_bytes,
                                          group_name, key_name, message_data, queue_name,
                                          reason_text, short_text)
from raftnet.client.values.messages import (Enqueued, KeyItem, Message, Purged, QueueSize,
                                            read_id_outcomes, read_ids, read_messages)
from raftnet.client.values.newdelays import new_delay
from raftnet.client.values.options import Tag, tag_text
from raftnet.client.values.payloads import json_data, json_list
from raftnet.client.values.receipts import Receipts, parse_receipt, parse_receipts, read_leased
from raftnet.client.values.results import as_json, check_size
from raftnet.client.values.settings import normalized, setting_values
from raftnet.client.values.statuses import check_status
from raftnet.errors import MalformedError, RefusedError
from raftnet.input.dicts import DICTS
from raftnet.input.quoting import field_names, shown, shown_json
from raftnet.limits import MachineConfig
from raftnet.wire import (commands, jobs, kvcommands, messagecommands, queuecommands, queueresults,
                          transactions)
from raftnet.wire.commands import Status
from raftnet.wire.kvcommands import Condition, ConditionKind
from raftnet.wire.queueresults import Outcome
from raftnet.wire.transactions import (KeyCondition, LeasedCondition, QueueCondition,
                                       TransactCondition)

ABSENT = Condition(ConditionKind.ABSENT)
_MACHINE = MachineConfig()
_PRIORITY_MAX = _MACHINE.priorities - 1
# The least that one item of a field's list adds to a command.
_ITEM_BYTES_MIN = {"messages": 4, "json": 3, "dedup": 1, "ids": 8,
                   "ack": 16, "nack": 16, "release": 16, "reject": 16, "extend": 16}
Reader = Callable[[int, bytes], object]     # (status, payload) -> the operation's outcome


def encode_list(operations: list[dict], when: list[dict] | None = None,
                newest: bool = False) -> tuple[bytes, list[Reader]]:
    """(command, what decode_outcomes needs): an EXECUTE, or with `when` a TRANSACT; raises
    MalformedError naming the place. `newest`: with the newest forms of the operations."""
    if not isinstance(operations, list) or not operations:
        raise MalformedError("a transaction must be a list of at least one operation")
    if when is not None and not isinstance(when, list):
        raise MalformedError('"when" must be a list of conditions')
    _check_counts(operations, when or [])
    conditions = [_placed("condition", place, _condition, condition)
                  for place, condition in enumerate(when or [], 1)]
    found = [_placed("operation", place, _operation, operation)
             for place, operation in enumerate(operations, 1)]
    pieces = [queuecommands.newest_form(piece) if newest else piece for piece, _ in found]
    command = (commands.encode_execute(pieces) if when is None
               else transactions.encode_transact(conditions, pieces))
    check_request_bytes(len(command))
    return command, [reader for _, reader in found]


def _check_counts(operations: list, when: list) -> None:
    """Raise RefusedError if there are too many items to fit, before any of them is encoded."""
    for items, limit in ((when, "conditions_max"), (operations, "execute_operations_max")):
        if len(items) > getattr(_MACHINE, limit):
            check_status(Status.LIMIT, limit.encode())      # the error that a node would cause
    check_request_bytes(sum(_ITEM_BYTES_MIN.get(name, 0) * len(value)
                            for operation in operations if isinstance(operation, DICTS)
                            for name, value in operation.items() if isinstance(value, list)),
                        "at least ")


class JsonObject(dict):
    """An object of a JSON document. `twice`: a key that stands in it more than once, or None; who
    takes the last one of them drops what the others ask for."""

    twice: str | None = None


def check_twice(value: dict) -> None:
    if isinstance(value, JsonObject) and value.twice is not None:
        raise MalformedError(f"{shown_json(value.twice)} appears twice in the same object")


def decode_outcomes(payload: bytes, readers: list[Reader]) -> list:
    """A value for each operation: see the functions below.

    Raises RefusedError for an operation that failed, MalformedError.
    """
    results = commands.decode_execute_result(payload)
    if len(results) != len(readers):
        raise MalformedError(f"the reply has {len(results)} results for {len(readers)} operations")
    outcomes = []
    for (status, result), reader in zip(results, readers):
        check_status(status, result)
        outcomes.append(reader(status, result))
    return outcomes


def _placed(noun: str, place: int, function, value: object):
    try:
        if not isinstance(value, DICTS):
            raise MalformedError(f"expected an object, got {shown(value)}")
        check_twice(value)
        return function(value)
    except MalformedError as error:
        raise MalformedError(f"{noun} {place}: {error}") from error
    except RefusedError as error:
        raise RefusedError(error.code, f"{noun} {place}: {error}", status=error.status,
                           limit=error.limit) from error


# --- operations: each gives (command, how to read its result)


def _operation(operation: dict) -> tuple[bytes, Reader]:
    verbs = [key for key in operation if key in _VERBS]
    if len(verbs) != 1:
        raise MalformedError(f"expected exactly one of these fields: {', '.join(_VERBS)}")
    verb = verbs[0]
    encode, optional, needed = _VERBS[verb]
    strange = set(operation) - {verb} - set(optional) - set(needed)
    if strange:
        known = ", ".join((*needed, *optional)) or "none"
        names = field_names(strange)
        raise MalformedError(f"{verb} does not accept {names} (allowed fields: {known})")
    for name in needed:
        if name not in operation:
            raise MalformedError(f'{verb} requires the field "{name}"')
    rest = {name: value for name, value in operation.items() if name != verb}
    return encode(operation[verb], **rest)


def _enqueue(queue, messages=None, priority=0, delay=0, ttl=0, dedup=None, json=...,
             group=None, keep=0) -> tuple[bytes, Reader]:
    if json is not ...:
        messages = json_list(messages, json)
    if not isinstance(messages, list) or not messages:
        raise MalformedError('"messages" must be a list of at least one string')
    data = [message_data(message) for message in messages]
    if isinstance(keep, (str, list, DICTS)):    # an empty one must not mean "no job"
        bounded_milliseconds(keep, "keep", "ttl_ms_max")
    is_send = group is not None or keep
    if not priority and not delay and not ttl and dedup is None and not is_send:
        count = len(data)       # the reader must not keep the messages in memory
        return (commands.encode_enqueue(queue_name(queue), data),
                lambda _, result: list(read_ids(result, count)))
    arguments = (queue_name(queue), data, check_priority(priority),
                 bounded_milliseconds(delay, "delay", "delay_ms_max"),
                 bounded_milliseconds(ttl, "ttl", "ttl_ms_max"), check_dedup_ids(dedup, len(data)))
    read = partial(read_enqueued, len(data))
    if not is_send:
        return queuecommands.encode_enqueue_with(*arguments), read
    keep_ms = bounded_milliseconds(keep or 0, "keep", "ttl_ms_max")
    return jobs.encode_send(jobs.Send(*arguments, group_name(group), keep_ms)), read


def check_priority(priority: int) -> int:
    """A priority, from 0 on; raises MalformedError."""
    if not isinstance(priority, int) or isinstance(priority, bool) \
            or not 0 <= priority <= _PRIORITY_MAX:
        raise MalformedError(f"priority must be an integer from 0 to {_PRIORITY_MAX}, not "
                             f"{shown(priority)}")
    return priority


def check_dedup_ids(dedup: Sequence | None, count: int) -> list[bytes] | None:
    """An id for each of `count` messages; raises MalformedError."""
    if dedup is None:
        return None
    if not isinstance(dedup, (list, tuple, range)) or len(dedup) != count:
        raise MalformedError('"dedup" must be a list with one id per message ("" for no id)')
    return list(map(check_dedup_id, dedup))


def check_dedup_id(tag: Tag) -> bytes:
    """Return a deduplication id as bytes. Raises MalformedError."""
    return short_text(tag_text(tag, "dedup"), "dedup")


def read_enqueued(count: int, _: int, result: bytes) -> Enqueued:
    """Decode the result of an ENQUEUE_WITH or SEND of `count` messages."""
    found = Enqueued(queueresults.decode_enqueue_with_result(result))
    if len(found) != count:
        raise MalformedError(f"the reply has {len(found)} ids for {count} messages")
    return found


def _dequeue(queue, count=1) -> tuple[bytes, Reader]:
    return (commands.encode_dequeue(queue_name(queue), bounded_count(count, "dequeue_count_max")),
            read_messages)


def _peek(queue, count=1) -> tuple[bytes, Reader]:
    return (commands.encode_peek(queue_name(queue), bounded_count(count, "dequeue_count_max")),
            read_messages)


def _size(queue) -> tuple[bytes, Reader]:
    return (commands.encode_size(queue_name(queue)),
            lambda _, result: QueueSize(*commands.decode_size_result(result)))


def _lease(queue, seconds, count=1, consumer="") -> tuple[bytes, Reader]:
    return (queuecommands.encode_lease(
        queue_name(queue), bounded_milliseconds(seconds, "seconds", "lease_ms_max"),
        bounded_count(count, "dequeue_count_max"), 0, short_text(consumer, "consumer")),
        read_leased)


def _ack(receipts, result=None) -> tuple[bytes, Reader]:
    if result is not None:
        return encode_ack_with(receipts, result), partial(_read_outcomes, 1)
    return _by_receipts(queuecommands.encode_ack, receipts)


def encode_ack_with(receipts: Receipts, result: object) -> bytes:
    """Return the ack of one job, with its result. Bytes are sent as they are, and anything else as
    JSON. Raises MalformedError, or RefusedError if the result is too large."""
    found = _receipts(receipts)
    if len(found) != 1:
        raise MalformedError(f"a result belongs to one receipt, not {len(found)}: acknowledge each "
                             "job separately")
    is_raw = isinstance(result, (bytes, bytearray, memoryview))
    return jobs.encode_ack_with(found[0], check_size(bytes(result)) if is_raw else as_json(result))


def _nack(receipts, delay="backoff", reason="") -> tuple[bytes, Reader]:
    delay_ms = None if delay == "backoff" else bounded_milliseconds(delay, "delay", "delay_ms_max")
    return _by_receipts(queuecommands.encode_nack, receipts, delay_ms, reason_text(reason))


def _release(receipts, delay=0) -> tuple[bytes, Reader]:
    delay_ms = bounded_milliseconds(delay, "delay", "delay_ms_max")
    return _by_receipts(queuecommands.encode_release, receipts, delay_ms)


def _reject(receipts, reason="") -> tuple[bytes, Reader]:
    return _by_receipts(queuecommands.encode_reject, receipts, reason_text(reason))


def _extend(receipts, seconds) -> tuple[bytes, Reader]:
    lease_ms = bounded_milliseconds(seconds, "seconds", "lease_ms_max")
    return _by_receipts(queuecommands.encode_extend, receipts, lease_ms)


def _by_receipts(encode: Callable[..., bytes], receipts: Receipts,
                 *arguments: object) -> tuple[bytes, Reader]:
    found = _receipts(receipts)
    return encode(found, *arguments), partial(_read_outcomes, len(found))


def _receipts(receipts) -> list[tuple[int, int]]:
    if not isinstance(receipts, (str, tuple, list, Message)):
        raise MalformedError('expected a receipt "ID:DELIVERY" or a list of receipts, got '
                             f"{shown(receipts)}")
    found = parse_receipts(receipts)
    check_receipt_count(len(found))
    return found


def _read_outcomes(count: int, _: int, result: bytes) -> tuple[Outcome, ...]:
    found = queueresults.decode_outcomes_result(result)
    if len(found) != count:
        raise MalformedError(f"the reply has {len(found)} outcomes for {count} receipts")
    return tuple(map(Outcome, found))


def _put(key, value=None, ttl=0, json=...) -> tuple[bytes, Reader]:
    if json is not ...:
        value = json_data(value, json)
    if value is None:
        raise MalformedError('put requires either "value" (a string) or "json"')
    ttl_ms = bounded_milliseconds(ttl, "ttl", "ttl_ms_max")
    return (kvcommands.encode_kv_put(key_name(key), message_data(value, "value"), ttl_ms),
            lambda _, result: kvcommands.decode_version_result(result))


def _get(key) -> tuple[bytes, Reader]:
    return (kvcommands.encode_kv_get(key_name(key)), lambda status, result:
            KeyItem(*kvcommands.decode_kv_get_result(result)) if status == Status.OK else None)


def _delete(key) -> tuple[bytes, Reader]:
    return (kvcommands.encode_kv_delete(key_name(key)), lambda status, result:
            kvcommands.decode_version_result(result) if status == Status.OK else None)


def _purge(queue, limit=None, leased=False) -> tuple[bytes, Reader]:
    limit = MachineConfig().purge_count_max if limit is None else limit
    if not isinstance(leased, bool):
        raise MalformedError(f'"leased" must be true or false, not {shown(leased)}')
    arguments = queue_name(queue), bounded_count(limit, "purge_count_max", "limit")
    return (queuecommands.encode_purge_with(*arguments, True) if leased
            else queuecommands.encode_purge(*arguments)), _read_purged


def _read_purged(_: int, result: bytes) -> Purged:
    return Purged(*queueresults.decode_purge_result(result))


def _configure(queue, settings) -> tuple[bytes, Reader]:
    if not isinstance(settings, DICTS):
        raise MalformedError('"settings" must be an object such as {"max_messages": 1000}, not '
                             f"{shown(settings)}")
    check_twice(settings)
    name, values = queue_name(queue), setting_values(normalized(settings))
    return queuecommands.encode_configure(name, values), lambda status, _: status == Status.OK


def _by_id(encode, done: str, queue, ids) -> tuple[bytes, Reader]:
    found = [ids] if isinstance(ids, int) else ids
    if not isinstance(found, (list, tuple, range)) or not check_ids(found):
        raise MalformedError('"ids" must be a list of at least one message id')
    found = list(found)         # with any duplicates, because an error names an id's position
    return encode(queue_name(queue), found), partial(read_id_outcomes, found, done)


def _cancel(queue, ids) -> tuple[bytes, Reader]:
    return _by_id(messagecommands.encode_cancel_messages, "cancelled", queue, ids)


def _promote(queue, ids, delay=0) -> tuple[bytes, Reader]:
    encode = partial(messagecommands.encode_promote, delay=new_delay(delay))
    return _by_id(encode, "promoted", queue, ids)


# verb -> what encodes it, what it may have beside it, what it must have
_VERBS = {
    "enqueue": (_enqueue, ("messages", "json", "priority", "delay", "ttl", "dedup", "group",
                           "keep"), ()),
    "dequeue": (_dequeue, ("count",), ()),
    "lease": (_lease, ("count", "consumer"), ("seconds",)),
    "ack": (_ack, ("result",), ()),
    "nack": (_nack, ("delay", "reason"), ()),
    "release": (_release, ("delay",), ()),
    "reject": (_reject, ("reason",), ()),
    "extend": (_extend, (), ("seconds",)),
    "put": (_put, ("value", "json", "ttl"), ()),
    "get": (_get, (), ()),
    "delete": (_delete, (), ()),
    "peek": (_peek, ("count",), ()),
    "size": (_size, (), ()),
    "purge": (_purge, ("limit", "leased"), ()),
    "configure": (_configure, (), ("settings",)),
    "cancel": (_cancel, (), ("ids",)),
    "promote": (_promote, ("delay",), ("ids",)),
}


# --- conditions


def _condition(condition: dict) -> TransactCondition:
    rest = dict(condition)
    if "kv" in rest:
        return KeyCondition(key_name(rest.pop("kv")), _key_condition(rest))
    if "queue" in rest:
        return _queue_condition(queue_name(rest.pop("queue")), rest)
    if "leased" in rest:
        receipt = rest.pop("leased")
        _no_more(rest)
        return LeasedCondition(*parse_receipt(receipt))
    raise MalformedError("expected one of these fields: kv, queue, leased")


def key_condition(condition: dict | Condition, key: bytes) -> Condition:
    """That of a put or a delete, as a dict like those above: it is about that key, so "kv" may be
    left out. Raises MalformedError."""
    if isinstance(condition, Condition):
        return condition
    if not isinstance(condition, DICTS):
        raise MalformedError("condition must be a dict such as {'equals': 'blue'}, not "
                             f"{shown(condition)}")
    rest = dict(condition)
    if key_name(rest.pop("kv", key)) != key:
        raise MalformedError("the condition refers to a different key: use `execute` for "
                             "conditions on other keys")
    return _key_condition(rest)


def _key_condition(rest: dict) -> Condition:
    tests = [name for name in ("equals", "absent", "present", "version") if name in rest]
    if len(tests) != 1 or len(rest) != 1:
        raise MalformedError("a condition on a key requires exactly one of these fields: equals, "
                             "absent, present, version")
    (test,) = tests
    value = rest[test]
    if test == "equals":
        return Condition(ConditionKind.EQUALS, message_data(value, "value"))
    if test == "version":
        version = _number("version", value)     # no key has 0, which is shown where it is absent
        return Condition(ConditionKind.VERSION, version) if version else ABSENT
    if value is not True:
        raise MalformedError(f'"{test}" must be true or omitted')
    return ABSENT if test == "absent" else Condition(ConditionKind.PRESENT)


def _queue_condition(queue: bytes, rest: dict) -> QueueCondition:
    if not rest:
        raise MalformedError("a condition on a queue requires at_least or at_most")
    least = _number("at_least", rest.pop("at_least", 0))
    most = _number("at_most", rest.pop("at_most", U64_MAX))
    _no_more(rest)
    return QueueCondition(queue, least, most)


def _number(name: str, value: object) -> int:
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value <= U64_MAX:
        raise MalformedError(f'"{name}" must be a non-negative integer, not {shown(value)}')
    return value


def _no_more(rest: dict) -> None:
    if rest:
        raise MalformedError(f"unexpected field {field_names(rest)}")
