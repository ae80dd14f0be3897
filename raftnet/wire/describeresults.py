"""The one-line text form of the results of commands. Rules: as in describe.py."""

from raftnet.errors import MalformedError
from raftnet.wire import commands, kvcommands, queueresults, transactions
from raftnet.wire.commands import Operation, Status
from raftnet.wire.describe import (MESSAGE_BYTES_SHOWN, MESSAGES_SHOWN, describe_bytes,
                                   describe_list, describe_name, describe_number,
                                   describe_settings)
from raftnet.wire.queueresults import Description, Event, Inspected, Leased, Outcome, Reason

_TEXTS = (Status.LIMIT, Status.FULL, Status.IN_USE)     # their payload is text


def describe_status(status: int) -> str:
    """The status's name, also where it is newer than this program."""
    try:
        return Status(status).name
    except ValueError:
        return f"STATUS_{status}"


def describe_result(status: int, payload: bytes, operation: int | None = None) -> str:
    """A result; `operation` tells how its payload is laid out, without it that is shown in hex."""
    name = describe_status(status)
    if not payload:
        return name
    if status in _TEXTS:
        return f"{name} {describe_bytes(payload)}"
    reader = _READERS.get(status, {}).get(operation, _hex)
    try:
        return f"{name} {reader(payload)}".rstrip()
    except MalformedError as error:
        return f"{name} malformed: {error}"


def _hex(payload: bytes) -> str:
    rest = f"... ({len(payload)} bytes)" if len(payload) > MESSAGE_BYTES_SHOWN else ""
    return payload[:MESSAGE_BYTES_SHOWN].hex() + rest


# --- of queues


def _enqueued(payload: bytes) -> str:
    return f"id {commands.decode_enqueue_result(payload)}"


def _messages(payload: bytes) -> str:
    found = commands.decode_messages(payload)
    return describe_list((f"{message_id}:{describe_bytes(data)}" for message_id, data in found),
                         len(found))


def _size(payload: bytes) -> str:
    messages, size_bytes = commands.decode_size_result(payload)
    return f"{messages} messages {size_bytes} bytes"


def _queues(payload: bytes) -> str:
    found = commands.decode_queue_list(payload)
    return describe_list((f"{describe_name(name)}:{size}" for name, size in found), len(found))


def _enqueued_with(payload: bytes) -> str:
    found = queueresults.decode_enqueue_with_result(payload)
    return "ids " + describe_list(
        (f"{message_id} (duplicate)" if duplicate else str(message_id)
         for message_id, duplicate in found), len(found))


def _leased(payload: bytes) -> str:
    return _deliveries(queueresults.decode_lease_result(payload))


def _leased_with(payload: bytes) -> str:
    now_ms, found = queueresults.decode_lease_with_result(payload)
    return f"at {now_ms} ms {_deliveries(found)}"


def _deliveries(found: list[Leased]) -> str:
    return describe_list(
        (f"{leased.id}:{leased.delivery}"
         + (f" (delivery {leased.deliveries})" if leased.deliveries > 1 else "")
         + (f" (sent {leased.sent_ms} ms)" if leased.sent_ms else "")
         + f" {describe_bytes(leased.message)}" for leased in found), len(found))


def _outcomes(payload: bytes) -> str:
    found = queueresults.decode_outcomes_result(payload)
    return describe_list((describe_number(Outcome, outcome) for outcome in found), len(found))


def _purged(payload: bytes) -> str:
    removed, left = queueresults.decode_moved_result(payload)
    return f"{removed} removed {left} left"


def _redriven(payload: bytes) -> str:
    moved, left = queueresults.decode_moved_result(payload)
    return f"{moved} moved {left} left"


def _redriven_with(payload: bytes) -> str:
    moved, left, following = queueresults.decode_redrive_with_result(payload)
    return f"{moved} moved {left} left{' and more to look at' if following else ''}"


def _description(payload: bytes) -> str:
    return _described(queueresults.decode_describe_result(payload))


def _description_with(payload: bytes) -> str:
    return _described(queueresults.decode_describe_with_result(payload))


def _described(found: Description) -> str:
    return (f"{'' if found.configured else 'not '}configured ready {found.ready} bytes "
            f"{found.ready_bytes} delayed {found.delayed} leased {found.leased} waiting "
            f"{found.waiting} held bytes {found.held_bytes} dedup ids {found.dedup_ids} "
            f"{describe_settings(found.settings)}")


def _leases(payload: bytes) -> str:
    now_ms, found = queueresults.decode_leases_result(payload)
    return f"at {now_ms} ms " + describe_list(
        (f"{lease.id}:{lease.delivery} (taken {lease.taken_ms} ms until {lease.deadline_ms} ms "
         f"delivery {lease.deliveries}"
         + (f" by {describe_name(lease.consumer)}" if lease.consumer else "") + ")"
         for lease in found), len(found))


def describe_event(event: Event) -> str:
    """One step of a message's history."""
    return (f"{describe_number(Reason, event.reason)} at {event.ended_ms} ms in entry {event.index}"
            + (f" taken {event.taken_ms} ms delivery {event.deliveries}" if event.taken_ms else "")
            + (f" by {describe_name(event.consumer)}" if event.consumer else "")
            + (f" {describe_bytes(event.text)}" if event.text else ""))


def _inspected(payload: bytes) -> str:
    return _messages_at(*queueresults.decode_inspect_result(payload))


def _inspected_with(payload: bytes) -> str:
    return _messages_at(*queueresults.decode_inspect_with_result(payload))


def _messages_at(now_ms: int, found: list[Inspected]) -> str:
    return f"at {now_ms} ms " + describe_list(map(_inspected_message, found), len(found))


def _inspected_message(message: Inspected) -> str:
    text = f"{message.id}:{describe_bytes(message.message)} (priority {message.priority}"
    text += f" deliveries {message.deliveries}" if message.deliveries else ""
    text += f" expires {message.expires_ms} ms" if message.expires_ms else ""
    text += f" sent {message.sent_ms} ms" if message.sent_ms else ""
    text += f" from {describe_name(message.origin)}" if message.origin else ""
    return text + "".join(f", {describe_event(event)}" for event in message.history) + ")"


# --- of keys


def _value(payload: bytes) -> str:
    item = kvcommands.decode_kv_get_result(payload)
    return (f"version {item.version} {describe_bytes(item.value)}"
            + (f" expires {item.expires_ms} ms" if item.expires_ms else ""))


def _version(payload: bytes) -> str:
    return f"version {kvcommands.decode_version_result(payload)}"


def _keys(payload: bytes) -> str:
    more, items = kvcommands.decode_kv_list_result(payload)
    shown = (f"{describe_name(key)}={describe_bytes(value)} (version {version})"
             for key, version, value in items)
    return describe_list(shown, len(items)) + (" and more keys" if more else "")


def _found_instead(payload: bytes) -> str:
    version, value = kvcommands.decode_kv_conflict(payload)
    return f"version {version} {describe_bytes(value)}" if version else "absent"


# --- of lists


def _executed(payload: bytes) -> str:
    results = commands.decode_execute_result(payload)
    shown = [describe_result(*result) for result in results[:MESSAGES_SHOWN]]
    return f"[{'; '.join(shown)}{'; ...' if len(results) > len(shown) else ''}]"


def _failing_condition(payload: bytes) -> str:
    return f"condition {transactions.decode_conflict_result(payload)}"


def _aborted(payload: bytes) -> str:
    position, status, inner = transactions.decode_aborted_result(payload)
    operation = Operation.KV_PUT if status == Status.CONFLICT else Operation.ACK
    return f"command {position}: {describe_result(status, inner, operation)}"


_READERS = {
    Status.OK: {
        Operation.ENQUEUE: _enqueued,
        Operation.DEQUEUE: _messages,
        Operation.EXECUTE: _executed,
        Operation.PEEK: _messages,
        Operation.SIZE: _size,
        Operation.QUEUES: _queues,
        Operation.TRANSACT: _executed,
        Operation.ENQUEUE_WITH: _enqueued_with,
        Operation.LEASE: _leased,
        Operation.ACK: _outcomes,
        Operation.NACK: _outcomes,
        Operation.EXTEND: _outcomes,
        Operation.PURGE: _purged,
        Operation.REDRIVE: _redriven,
        Operation.PURGE_WITH: _purged,
        Operation.REDRIVE_WITH: _redriven_with,
        Operation.DESCRIBE: _description,
        Operation.DESCRIBE_WITH: _description_with,
        Operation.LEASES: _leases,
        Operation.INSPECT: _inspected,
        Operation.LEASE_WITH: _leased_with,
        Operation.INSPECT_WITH: _inspected_with,
        Operation.KV_GET: _value,
        Operation.KV_PUT: _version,
        Operation.KV_DELETE: _version,
        Operation.KV_LIST: _keys,
    },
    Status.CONFLICT: {Operation.KV_PUT: _found_instead, Operation.KV_DELETE: _found_instead,
                      Operation.TRANSACT: _failing_condition},
    Status.ABORTED: {Operation.EXECUTE: _aborted, Operation.TRANSACT: _aborted},
    Status.STALE: {operation: _outcomes
                   for operation in (Operation.ACK, Operation.NACK, Operation.EXTEND)},
}
