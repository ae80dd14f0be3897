"""The text form of each kind of result; describe.py picks one by operation, and has the rules."""

from raftnet.wire import commands, kvcommands, queueresults, tokens, transactions
from raftnet.wire.commands import Status
from raftnet.wire.queueresults import Bound, Description, Event, Inspected, Leased, Outcome, Reason
from raftnet.wire.text.describevalues import (MESSAGE_BYTES_SHOWN, describe_bytes, describe_list,
                                              describe_name, describe_number, describe_option,
                                              describe_rights, describe_settings, describe_tags,
                                              readable_duration)


def describe_status(status: int) -> str:
    """The status's name, also where it is newer than this program."""
    try:
        return Status(status).name
    except ValueError:
        return f"STATUS_{status}"


def in_hex(payload: bytes) -> str:
    rest = f"... ({len(payload)} bytes)" if len(payload) > MESSAGE_BYTES_SHOWN else ""
    return payload[:MESSAGE_BYTES_SHOWN].hex() + rest


# --- of queues


def enqueued(payload: bytes) -> str:
    return f"id {commands.decode_enqueue_result(payload)}"


def message_list(payload: bytes) -> str:
    found = commands.decode_messages(payload)
    return describe_list((f"{message_id}:{describe_bytes(data)}" for message_id, data in found),
                         len(found))


def queue_size(payload: bytes) -> str:
    messages, size_bytes = commands.decode_size_result(payload)
    return f"{messages} messages {size_bytes} bytes"


def queue_list(payload: bytes) -> str:
    found = commands.decode_queue_list(payload)
    return describe_list((f"{describe_name(name)}:{size}" for name, size in found), len(found))


def enqueued_with(payload: bytes) -> str:
    found = queueresults.decode_enqueue_with_result(payload)
    return "ids " + describe_list(
        (f"{message_id} (duplicate)" if duplicate else str(message_id)
         for message_id, duplicate in found), len(found))


def delivered(payload: bytes) -> str:
    return _deliveries(queueresults.decode_lease_result(payload))


def delivered_with(payload: bytes, readable: bool = False) -> str:
    now_ms, found = queueresults.decode_lease_with_result(payload)
    if readable:            # cluster times mean nothing to people
        return _deliveries(found, readable)
    return f"at {now_ms} ms {_deliveries(found)}"


def _deliveries(found: list[Leased], readable: bool = False) -> str:
    return describe_list(
        (f"{leased.id}:{leased.delivery}"
         + (f" (delivery {leased.deliveries})" if leased.deliveries > 1 else "")
         + (f" (sent {leased.sent_ms} ms)" if leased.sent_ms and not readable else "")
         + describe_tags(leased.group, leased.keep_ms, readable)
         + f" {describe_bytes(leased.message)}" for leased in found), len(found))


def outcomes(payload: bytes) -> str:
    found = queueresults.decode_outcomes_result(payload)
    return describe_list((describe_number(Outcome, outcome) for outcome in found), len(found))


def purged(payload: bytes) -> str:
    removed, left = queueresults.decode_moved_result(payload)
    return f"{removed} removed {left} left"


def redriven(payload: bytes) -> str:
    moved, left = queueresults.decode_moved_result(payload)
    return f"{moved} moved {left} left"


def redriven_with(payload: bytes) -> str:
    moved, left, following = queueresults.decode_redrive_with_result(payload)
    return f"{moved} moved {left} left{' and more to look at' if following else ''}"


def description(payload: bytes, readable: bool = False) -> str:
    return _described(queueresults.decode_describe_result(payload), readable)


def description_with(payload: bytes, readable: bool = False) -> str:
    return _described(queueresults.decode_describe_with_result(payload), readable)


def _described(found: Description, readable: bool) -> str:
    return (f"{'' if found.configured else 'not '}configured ready {found.ready} bytes "
            f"{found.ready_bytes} delayed {found.delayed} leased {found.leased} waiting "
            f"{found.waiting} held bytes {found.held_bytes} dedup ids {found.dedup_ids} "
            f"{describe_settings(found.settings, readable)}"
            + describe_option("behind", found.behind) + describe_option("groups", found.groups)
            + describe_option("subscribers", found.subscribers)
            + (f" bound by {describe_number(Bound, found.bound)}" if found.bound else ""))


def lease_list(payload: bytes, readable: bool = False) -> str:
    now_ms, found = queueresults.decode_leases_result(payload)
    if readable:
        return describe_list(
            (f"{lease.id}:{lease.delivery} (expires in "
             f"{readable_duration(max(lease.deadline_ms - now_ms, 0))})" for lease in found),
            len(found))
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


def inspected(payload: bytes, readable: bool = False) -> str:
    return _messages_at(*queueresults.decode_inspect_result(payload), readable)


def inspected_with(payload: bytes, readable: bool = False) -> str:
    return _messages_at(*queueresults.decode_inspect_with_result(payload), readable)


def _messages_at(now_ms: int, found: list[Inspected], readable: bool) -> str:
    if readable:
        return describe_list((f"{each.id}:{describe_bytes(each.message)}" for each in found),
                             len(found))
    return f"at {now_ms} ms " + describe_list(map(_inspected_message, found), len(found))


def _inspected_message(message: Inspected) -> str:
    text = f"{message.id}:{describe_bytes(message.message)} (priority {message.priority}"
    text += describe_tags(message.group, message.keep_ms)
    text += f" deliveries {message.deliveries}" if message.deliveries else ""
    text += f" expires {message.expires_ms} ms" if message.expires_ms else ""
    text += f" sent {message.sent_ms} ms" if message.sent_ms else ""
    text += f" from {describe_name(message.origin)}" if message.origin else ""
    return text + "".join(f", {describe_event(event)}" for event in message.history) + ")"


# --- of keys


def key_value(payload: bytes) -> str:
    item = kvcommands.decode_kv_get_result(payload)
    return (f"version {item.version} {describe_bytes(item.value)}"
            + (f" expires {item.expires_ms} ms" if item.expires_ms else ""))


def key_version(payload: bytes) -> str:
    return f"version {kvcommands.decode_version_result(payload)}"


def key_list(payload: bytes) -> str:
    more, items = kvcommands.decode_kv_list_result(payload)
    shown = (f"{describe_name(key)}={describe_bytes(value)} (version {version})"
             for key, version, value in items)
    return describe_list(shown, len(items)) + (" and more keys" if more else "")


def found_instead(payload: bytes) -> str:
    version, value = kvcommands.decode_kv_conflict(payload)
    return f"version {version} {describe_bytes(value)}" if version else "absent"


def failing_condition(payload: bytes) -> str:
    return f"condition {transactions.decode_conflict_result(payload)}"


# --- of tokens


def token_id(payload: bytes) -> str:
    return f"id {tokens.decode_token_put_result(payload):016x}"


def token_list(payload: bytes) -> str:
    more, rows = tokens.decode_tokens_result(payload)
    return describe_list(map(describe_token, rows), len(rows)) + (
        " and more tokens" if more else "")


def describe_token(row: tokens.TokenRow) -> str:
    """Return a token's name, ID and rights."""
    return f"{row.name} (id {row.id:016x} {describe_rights(row.role, row.prefix, row.expires_ms)})"
