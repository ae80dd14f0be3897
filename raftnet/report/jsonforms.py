"""Converts results to the JSON that `mqclient --json` prints and `raftnet web` returns.

Bytes become a string. If they are not UTF-8, the string has \\xNN for the invalid bytes, and a
second field has all bytes in base64. Times are in seconds or milliseconds, as their names say.

`now_ms` is the cluster's replicated time, the clock of all timestamps of messages and leases. A
lease's `delivery` identifies it, while `deliveries` counts the attempts of its message.
"""

import base64
import codecs
from collections.abc import Iterable
from typing import Any

from raftnet.client.calls.schedules import Schedule
from raftnet.client.values import watchevents
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.messages import (
    Enqueued,
    IdOutcomes,
    Message,
    Purged,
    QueueSize,
)
from raftnet.client.values.receipts import (
    AsyncLeasedMessage,
    LeasedMessage,
    format_receipt,
)
from raftnet.limits import WireConfig
from raftnet.wire.kvcommands import KvItem
from raftnet.wire.listings import Listed
from raftnet.wire.queuecommands import Expired, Overflow, Setting
from raftnet.wire.queueresults import (
    Bound,
    Description,
    Event,
    Inspected,
    LeaseUnderWay,
    Outcome,
    Reason,
)
from raftnet.wire.text.describevalues import describe_number

Object = dict[str, Any]
Leased = LeasedMessage | AsyncLeasedMessage
# The settings whose values are shown by name.
_NAMED: dict[int, type[Overflow | Expired]] = {
    int(Setting.OVERFLOW): Overflow,
    int(Setting.EXPIRED): Expired,
}
_DEAD = b".dead"  # (protocol.md, Leases)
_ABSENT = KvItem(0, 0, b"")  # stands for a missing key
_PIECE_BYTES = 64 * 1024  # decoded at once; other threads are blocked meanwhile


def printable(data: bytes) -> str:
    """Decode UTF-8, writing invalid bytes as \\xNN."""
    if len(data) <= _PIECE_BYTES:
        return data.decode("utf-8", "backslashreplace")
    # Other threads cannot run during one call of the decoder, so decode large data in pieces.
    pieces = (data[at : at + _PIECE_BYTES] for at in range(0, len(data), _PIECE_BYTES))
    return "".join(codecs.iterdecode(pieces, "utf-8", "backslashreplace"))


def text_object(name: str, data: bytes) -> Object:
    """Return the bytes as a field `name`. If they are not UTF-8, add the exact bytes in the field
    NAME_base64, which is called just `base64` if `name` is "text"."""
    fields = {name: printable(data)}
    if to_bytes(fields[name]) != data:  # invalid bytes were replaced by escapes
        base64_name = f"{name}_base64"
        if name == "text":
            base64_name = "base64"
        fields[base64_name] = base64.b64encode(data).decode()
    return fields


# --- messages


def message_object(message: Message) -> Object:
    """Convert a message that was dequeued or peeked at."""
    return {"id": message.id} | text_object("text", message.data)


def leased_object(message: Leased) -> Object:
    """Convert a leased message."""
    sent = message.sent  # when it was enqueued, in seconds since 1970
    if sent is not None:
        sent = round(sent, 3)
    return (
        message_object(message)
        | {"receipt": message.receipt, "deliveries": message.deliveries, "sent": sent}
        | group_object(message.group)
    )


def subscription_object(pair: tuple[str, str]) -> Object:
    """Convert a pair (topic, queue) from Client.subscriptions."""
    topic, queue = pair
    return text_object("topic", to_bytes(topic)) | text_object("queue", to_bytes(queue))


def schedule_object(found: Schedule) -> Object:
    """Convert the schedule `found`. `next` and `last` are the times of its next and previous run,
    in seconds since 1970, or None."""
    texts: Object = {}
    for field in ("queue", "name", "rule", "zone"):
        texts |= text_object(field, to_bytes(getattr(found, field)))
    return (
        texts
        | {
            "next": found.next,
            "last": found.last,
            "priority": found.priority,
            "ttl_ms": round(found.ttl_s * 1000),
        }
        | group_object(found.group)
    )


def group_object(group: str | bytes | None) -> Object:
    """Return the field `group`, or no field if there is no group."""
    if not group:
        return {}
    if isinstance(group, str):
        group = to_bytes(group)
    return text_object("group", group)


def enqueued_object(ids: list[int], duplicates: list[int]) -> Object:
    """Return the message ids, and the positions of the duplicates among them."""
    if duplicates:
        return {"ids": ids, "duplicates": duplicates}
    return {"ids": ids}


def receipt_objects(receipts: Iterable[str], outcomes: Iterable[Outcome]) -> list[Object]:
    """Return the outcome for each receipt."""
    return [
        {"receipt": receipt, "outcome": outcome.name.lower()}
        for receipt, outcome in zip(receipts, outcomes, strict=True)
    ]


# --- queues


def listed_object(name: str, count: int) -> Object:
    """Convert a row of the queue list: the name and the number of ready messages."""
    return {"queue": printable(to_bytes(name)), "messages": count}


def description_object(name: str, found: Description) -> Object:
    """Convert a queue's counts and settings."""
    numbers = found._asdict()
    settings = numbers.pop("settings")
    bound_name = None
    if found.bound:  # an enum that says which kind of limit is holding back ready messages
        bound_name = describe_number(Bound, found.bound)
    # `behind`, `groups`, `subscribers` and `bound` are plain attributes, which `_asdict` omits.
    return (
        {"queue": printable(to_bytes(name))}
        | numbers
        | {
            "behind": found.behind,  # the messages that wait for their turn in a group
            "groups": found.groups,
            "subscribers": found.subscribers,
            "bound": bound_name,
            "settings": settings_object(settings, name),
        }
    )


def settings_object(settings: dict[int, int | bytes], queue: str) -> Object:
    """Return a queue's settings by name instead of by number. `dead_letter` names the queue that
    gets its dead letters, even if that is the default. It is None if there is no such queue."""
    by_name: Object = {}
    for setting, value in sorted(settings.items()):
        shown: object = value
        if isinstance(value, bytes):  # only DEAD_LETTER is bytes
            dead_letter = value or default_dead_letter(to_bytes(queue))
            if dead_letter:
                shown = printable(dead_letter)
            else:
                shown = None
        elif setting in _NAMED:
            shown = _NAMED[setting](value).name.lower()
        elif setting == Setting.PAUSED:
            shown = bool(value)
        by_name[Setting(setting).name.lower()] = shown
    return by_name


def default_dead_letter(queue: bytes) -> bytes:
    """Return the dead-letter queue to use if none is configured. An empty name means that there is
    none, and dead letters stay in their queue."""
    if queue.endswith(_DEAD) or len(queue) + len(_DEAD) > WireConfig().queue_name_bytes_max:
        return b""
    return queue + _DEAD


def lease_object(lease: LeaseUnderWay, now_ms: int) -> Object:
    """Convert an active lease."""
    return {
        "receipt": format_receipt(lease.id, lease.delivery),
        "ends_in_ms": max(lease.deadline_ms - now_ms, 0),
        "taken_ms_ago": now_ms - lease.taken_ms,
        "deliveries": lease.deliveries,
    } | text_object("consumer", lease.consumer)


def inspected_object(message: Inspected, now_ms: int) -> Object:
    """Convert a message with its metadata and history."""
    from raftnet.report.tasknames import task_object  # most commands do not need it

    expires_in_ms = None
    if message.expires_ms:
        expires_in_ms = max(message.expires_ms - now_ms, 0)
    sent_ms_ago = None
    if message.sent_ms:
        sent_ms_ago = now_ms - message.sent_ms
    return {
        "id": message.id,
        "priority": message.priority,
        "deliveries": message.deliveries,
        "expires_in_ms": expires_in_ms,
        "sent_ms_ago": sent_ms_ago,
        **history_object(message, now_ms),
        **_state_object(message, now_ms),
        **group_object(message.group),
        **task_object(message.message),
        **text_object("text", message.message),
    }


def history_object(message: Inspected, now_ms: int) -> Object:
    """Return the fields `origin` and `history`. `origin` is the queue that a dead letter came from,
    and None for other messages. `history` lists events such as failed attempts."""
    origin = None
    if message.origin:
        origin = printable(message.origin)
    history = []
    for event in message.history:
        taken_ms_ago = None
        if event.taken_ms:
            taken_ms_ago = now_ms - event.taken_ms
        history.append(
            {
                "reason": reason_name(event),
                "ms_ago": now_ms - event.ended_ms,
                "taken_ms_ago": taken_ms_ago,
                "index": event.index,
                "deliveries": event.deliveries,
                "consumer": printable(event.consumer),
                "text": printable(event.text),
            }
        )
    return {"origin": origin, "history": history}


def _state_object(message: Inspected, now_ms: int) -> Object:
    """Return the fields about a message's state. Only a `Listed` message, which comes from a
    listing by state, id or text, has them. For any other the result is empty."""
    if not isinstance(message, Listed):
        return {}
    lease = None
    if message.delivery:  # 0 unless the message is leased
        lease = lease_object(
            LeaseUnderWay(
                message.id,
                message.delivery,
                message.due_ms,
                message.taken_ms,
                message.deliveries,
                message.consumer,
            ),
            now_ms,
        )
    due_in_ms = None
    if message.state == "delayed":
        due_in_ms = max(message.due_ms - now_ms, 0)
    return {
        "state": message.state,
        "retrying": message.retrying,
        "waiting": message.waiting,
        "lease": lease,
        "due_in_ms": due_in_ms,
    }


def id_outcome_objects(outcomes: IdOutcomes) -> list[Object]:
    """Return the outcome of a cancel or promote for each message id."""
    return [{"id": message_id, "outcome": outcome} for message_id, outcome in outcomes.items()]


def reason_name(event: Event) -> str:
    """Return the name of an event's reason, or "reason N" if this version does not know it."""
    try:
        return Reason(event.reason).name.lower()
    except ValueError:
        return f"reason {event.reason}"


# --- keys


def key_object(key: bytes, version: int, value: bytes) -> Object:
    """Convert a key with its version and value."""
    return text_object("key", key) | {"version": version} | text_object("value", value)


def item_object(key: bytes, found: KvItem | None, left_ms: int | None, index: int | None) -> Object:
    """Convert a key with its expiry, as of log entry `index`. `found` is None if the key is absent.
    `left_ms` is its remaining time to live, if known."""
    item = found or _ABSENT
    fields = key_object(key, item.version, item.value)
    if not found:
        fields["value"] = None
    left_s = None
    if left_ms is not None:
        left_s = left_ms / 1000
    return fields | {"expires_ms": item.expires_ms or None, "expires_in_s": left_s, "index": index}


def watched_object(event: watchevents.WatchEvent) -> Object:
    """Convert an event of a watch: a key was put or deleted, a queue's size has changed (SIZE),
    changes were missed (GONE), or a listing is complete (SYNCED)."""
    fields: Object = {"index": event.index, "type": event.type}
    if event.type == watchevents.SIZE:
        ready = event.version  # a size event uses this field for the ready messages
        leased, delayed, size_bytes = event.sizes
        return (
            fields
            | text_object("queue", event.name)
            | {"ready": ready, "leased": leased, "delayed": delayed, "bytes": size_bytes}
        )
    fields |= text_object("key", event.name)
    if event.type not in (watchevents.GONE, watchevents.SYNCED):
        fields["version"] = event.version
    if event.type == watchevents.PUT:
        fields |= text_object("value", event.value)
    if event.listed:  # part of a listing of the current keys, not a change
        fields["listed"] = True
    return fields


# --- transactions


def outcome_object(outcome: Any) -> Object:
    """Convert the result of one operation of a transaction. Only the result's type tells which kind
    of operation it was."""
    if isinstance(outcome, QueueSize):
        return {"size": outcome.messages, "bytes": outcome.bytes}
    if isinstance(outcome, KvItem):
        return {"version": outcome.version} | text_object("value", outcome.value)
    if outcome is None:
        return {"absent": True}
    if isinstance(outcome, bool):  # configure; a bool is also an int, so test it first
        return {"configured": outcome}
    if isinstance(outcome, IdOutcomes):  # cancel or promote: a word for each message id
        return {"outcomes": list(outcome.values())}
    if isinstance(outcome, Purged):  # purge; a subclass of int too
        return {"removed": int(outcome), "left": outcome.left}
    if isinstance(outcome, int):  # an operation on a key
        return {"version": outcome}
    if isinstance(outcome, tuple):  # an operation on leases, such as ack: a code for each lease
        return {"outcomes": [Outcome(code).name.lower() for code in outcome]}
    if isinstance(outcome, Enqueued):  # an enqueue with options, such as deduplication
        return {"ids": outcome, "duplicates": outcome.duplicates}
    if outcome and isinstance(outcome[0], int):  # any other enqueue: a plain list of ids
        return {"ids": outcome}
    messages = []  # the remaining operations return a list of messages
    for message in outcome:
        if isinstance(message, Leased):
            messages.append(leased_object(message))
        else:
            messages.append(message_object(message))
    return {"messages": messages}
