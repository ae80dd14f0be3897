"""Results as JSON: the forms that `mqclient --json` prints, and that `raftnet web` answers.

Rules: bytes become a text. Where they are no UTF-8, that text has \\xNN for some, and another
member has all of them in base64. Times are in seconds or milliseconds, as their names say.
"""

import base64
import codecs
from collections.abc import Iterable
from typing import Any

from raftnet.client import watching
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.messages import Enqueued, Message, Purged, QueueSize
from raftnet.client.values.receipts import (
    AsyncLeasedMessage,
    LeasedMessage,
    format_receipt,
)
from raftnet.config import WireConfig
from raftnet.wire.kvcommands import KvItem
from raftnet.wire.queuecommands import Expired, Overflow, Setting
from raftnet.wire.queueresults import (
    Description,
    Event,
    Inspected,
    LeaseUnderWay,
    Outcome,
    Reason,
)

Object = dict[str, Any]
Leased = LeasedMessage | AsyncLeasedMessage
_NAMED: dict[int, type[Overflow] | type[Expired]] = {
    int(Setting.OVERFLOW): Overflow, int(Setting.EXPIRED): Expired}
_DEAD = b".dead"            # (protocol.md, Leases)
_ABSENT = KvItem(0, 0, b"")     # of no key
_PIECE_BYTES = 64 * 1024        # made a text at once: other threads wait meanwhile


def printable(data: bytes) -> str:
    """UTF-8, with \\xNN for bytes that are none."""
    if len(data) <= _PIECE_BYTES:
        return data.decode("utf-8", "backslashreplace")
    pieces = (data[at:at + _PIECE_BYTES] for at in range(0, len(data), _PIECE_BYTES))
    return "".join(codecs.iterdecode(pieces, "utf-8", "backslashreplace"))


def text_object(name: str, data: bytes) -> Object:
    """Bytes under that name; where they are no UTF-8, in base64 under another too."""
    found = {name: printable(data)}
    if to_bytes(found[name]) != data:
        other = "base64" if name == "text" else f"{name}_base64"
        found[other] = base64.b64encode(data).decode()
    return found


# --- messages


def message_object(message: Message) -> Object:
    """One that was taken for good, or is only looked at."""
    return {"id": message.id} | text_object("text", message.data)


def leased_object(message: Leased) -> Object:
    """One that was taken under a lease."""
    return message_object(message) | {
        "receipt": message.receipt, "deliveries": message.deliveries,
        "sent": None if message.sent is None else round(message.sent, 3)}


def enqueued_object(ids: list[int], duplicates: list[int]) -> Object:
    """The ids of messages, and the places of those that were there before."""
    return {"ids": ids} | ({"duplicates": duplicates} if duplicates else {})


def receipt_objects(receipts: Iterable[str], outcomes: Iterable[Outcome]) -> list[Object]:
    """What became of each receipt."""
    return [{"receipt": receipt, "outcome": outcome.name.lower()}
            for receipt, outcome in zip(receipts, outcomes, strict=True)]


# --- queues


def listed_object(name: str, count: int) -> Object:
    """A queue in a list, with the number of its ready messages."""
    return {"queue": printable(to_bytes(name)), "messages": count}


def description_object(name: str, found: Description) -> Object:
    """What a queue holds, and its settings."""
    numbers = found._asdict()
    settings = numbers.pop("settings")
    return {"queue": printable(to_bytes(name))} | numbers | {
        "settings": settings_object(settings, name)}


def settings_object(settings: dict[int, int | bytes], queue: str) -> Object:
    """By the names of Setting; of the dead-letter queue the name that holds, or None."""
    found: Object = {}
    for setting, value in sorted(settings.items()):
        told: object = value
        if isinstance(value, bytes):        # of DEAD_LETTER
            name = value or default_dead_letter(to_bytes(queue))
            told = printable(name) if name else None
        elif setting in _NAMED:
            told = _NAMED[setting](value).name.lower()
        found[Setting(setting).name.lower()] = told
    return found


def default_dead_letter(queue: bytes) -> bytes:
    """Where the dead letters of a queue go that was told of no place; empty: there is none, and
    they stay."""
    if queue.endswith(_DEAD) or len(queue) + len(_DEAD) > WireConfig().queue_name_bytes_max:
        return b""
    return queue + _DEAD


def lease_object(lease: LeaseUnderWay, now_ms: int) -> Object:
    """A delivery under way."""
    return {"receipt": format_receipt(lease.id, lease.delivery),
            "ends_in_ms": max(lease.deadline_ms - now_ms, 0),
            "taken_ms_ago": now_ms - lease.taken_ms,
            "deliveries": lease.deliveries} | text_object("consumer", lease.consumer)


def inspected_object(message: Inspected, now_ms: int) -> Object:
    """A message with what is known of it."""
    return {"id": message.id, "priority": message.priority, "deliveries": message.deliveries,
            "expires_in_ms": max(message.expires_ms - now_ms, 0) if message.expires_ms else None,
            "sent_ms_ago": now_ms - message.sent_ms if message.sent_ms else None,
            "origin": printable(message.origin) if message.origin else None,
            "history": [{"reason": reason_name(event), "ms_ago": now_ms - event.ended_ms,
                         "taken_ms_ago": now_ms - event.taken_ms if event.taken_ms else None,
                         "index": event.index, "deliveries": event.deliveries,
                         "consumer": printable(event.consumer), "text": printable(event.text)}
                        for event in message.history]} | text_object("text", message.message)


def reason_name(event: Event) -> str:
    """Why it came back, also where that is newer than this program."""
    try:
        return Reason(event.reason).name.lower()
    except ValueError:
        return f"reason {event.reason}"


# --- keys


def key_object(key: bytes, version: int, value: bytes) -> Object:
    """A key with its value."""
    return text_object("key", key) | {"version": version} | text_object("value", value)


def item_object(key: bytes, found: KvItem | None, left_ms: int | None, index: int | None) -> Object:
    """The same with all that is known of it, as of that entry of the log. None: it is absent.
    `left_ms`: how long it stays, where that is known."""
    item = found or _ABSENT
    return key_object(key, item.version, item.value) | ({} if found else {"value": None}) | {
        "expires_ms": item.expires_ms or None,
        "expires_in_s": None if left_ms is None else left_ms / 1000, "index": index}


def watched_object(event: watching.Event) -> Object:
    """What a watch tells."""
    found: Object = {"index": event.index, "type": event.type}
    if event.type == watching.SIZE:
        leased, delayed, size_bytes = event.sizes
        return found | text_object("queue", event.name) | {
            "ready": event.version, "leased": leased, "delayed": delayed, "bytes": size_bytes}
    found |= text_object("key", event.name)
    if event.type != watching.GONE:
        found["version"] = event.version
    if event.type == watching.PUT:
        found |= text_object("value", event.value)
    return found | ({"listed": True} if event.listed else {})


# --- lists


def outcome_object(outcome: Any) -> Object:
    """One result of an execute."""
    if isinstance(outcome, QueueSize):
        return {"size": outcome.messages, "bytes": outcome.bytes}
    if isinstance(outcome, KvItem):
        return {"version": outcome.version} | text_object("value", outcome.value)
    if outcome is None:
        return {"absent": True}
    if isinstance(outcome, Purged):
        return {"removed": int(outcome), "left": outcome.left}
    if isinstance(outcome, int):
        return {"version": outcome}
    if isinstance(outcome, tuple):
        return {"outcomes": [Outcome(one).name.lower() for one in outcome]}
    if isinstance(outcome, Enqueued):
        return {"ids": outcome, "duplicates": outcome.duplicates}
    if outcome and isinstance(outcome[0], int):
        return {"ids": outcome}
    return {"messages": [leased_object(message) if isinstance(message, Leased)
                         else message_object(message) for message in outcome]}
