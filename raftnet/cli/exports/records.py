"""The records of an export file, and their lines. parsing.py reads the lines back.

Each line is a JSON object. Bytes are written as a string if they are UTF-8, and otherwise in
base64, under another name. An option that has its default value is left out.
"""

import base64
import json
from collections.abc import Iterable
from json.encoder import encode_basestring, encode_basestring_ascii
from typing import Any, NamedTuple

from raftnet.client.values.settings import Settings
from raftnet.input.timetable import parse_rule
from raftnet.wire.queuecommands import Setting
from raftnet.wire.restores import RestoreOptions
from raftnet.wire.schedules import Schedule

FORMAT = 1
TEXT = "text"  # the field for a message's body or a key's value

type Fields = dict[str, Any]


class Header(NamedTuple):
    """The first record of an export. `source` names the cluster or system that it is from."""

    source: str
    time: str = ""


class Key(NamedTuple):
    """A key with its value, and its remaining time to live, or 0."""

    name: bytes
    value: bytes
    ttl_ms: int


class QueueSettings(NamedTuple):
    """Settings of a queue, by the numbers of Setting."""

    queue: bytes
    values: dict[int, int | bytes]


class Messages(NamedTuple):
    """Consecutive messages with the same options."""

    options: RestoreOptions
    bodies: list[bytes]
    first_id: object = None  # the former id of the first message, if the file has it


class Subscription(NamedTuple):
    """A queue that gets a copy of each message of a topic."""

    topic: bytes
    queue: bytes


class End(NamedTuple):
    """The last record of an export, which shows that the file is complete."""


type Record = Header | Key | QueueSettings | Messages | Subscription | Schedule | End


def base64_name(name: str) -> str:
    """Return the name of the field that replaces the field `name` if the bytes are not UTF-8."""
    if name == TEXT:
        return "base64"
    return f"{name}_base64"


class Lines:
    """Formats records. With `ascii_only`, which a terminal needs, all other characters are escaped.
    A line includes its line feed."""

    def __init__(self, ascii_only: bool) -> None:
        self._encode = json.JSONEncoder(ensure_ascii=ascii_only, separators=(",", ":")).encode
        self._quote = encode_basestring_ascii if ascii_only else encode_basestring

    def of(self, record: Header | Key | QueueSettings | Subscription | Schedule | End) -> str:
        """Return the line of any record except a message."""
        return self._encode(_fields_of(record)) + "\n"

    def of_messages(
        self, options: RestoreOptions, ids: Iterable[int], bodies: Iterable[bytes]
    ) -> list[str]:
        """Return a line for each of these messages, which share their options."""
        start = self._encode({"type": "message", **_bytes(queue=options.queue)})[:-1]
        option_fields = _message_options(options)
        end = "}\n"
        if option_fields:
            end = f",{self._encode(option_fields)[1:]}\n"
        quote = self._quote
        lines = []
        for id, body in zip(ids, bodies, strict=True):
            try:
                lines.append(f'{start},"id":{id},"text":{quote(body.decode())}{end}')
            except UnicodeDecodeError:
                lines.append(f'{start},"id":{id},"base64":"{_base64(body)}"{end}')
        return lines


def _fields_of(record: Header | Key | QueueSettings | Subscription | Schedule | End) -> Fields:
    match record:
        case Header(source, time):
            return {"type": "export", "format": FORMAT, "source": source, "time": time}
        case Key(name, value, ttl_ms):
            return {"type": "key", **_bytes(key=name, text=value), **_seconds(ttl=ttl_ms)}
        case QueueSettings(queue, values):
            return {"type": "queue", **_bytes(queue=queue), "settings": _named_settings(values)}
        case Subscription(topic, queue):
            return {"type": "subscription", **_bytes(topic=topic, queue=queue)}
        case Schedule():
            return _schedule_fields(record)
        case End():
            return {"type": "end"}


def _message_options(options: RestoreOptions) -> Fields:
    fields: Fields = {}
    if options.priority:
        fields["priority"] = options.priority
    if options.group:
        fields |= _bytes(group=options.group)
    fields |= _seconds(delay=options.delay_ms, ttl=options.ttl_ms, keep=options.keep_ms)
    if options.delivered:
        fields["delivered"] = True
    if options.origin:
        fields |= _bytes(origin=options.origin, reason=options.reason)
    return fields


def _named_settings(values: dict[int, int | bytes]) -> Fields:
    named = Settings(values).by_name()
    per_day = values[Setting.RATE_PER_DAY]
    if per_day:  # a rate per second would be rounded
        named["rate"] = f"{per_day!r}/d"
    return named


def _schedule_fields(schedule: Schedule) -> Fields:
    fields: Fields = {"type": "schedule", **_bytes(queue=schedule.queue, name=schedule.name)}
    rule = schedule.rule.decode(errors="surrogateescape")
    interval_s = parse_rule(rule)
    if isinstance(interval_s, int):
        fields["every"] = interval_s
    else:
        fields |= {"cron": rule, "zone": schedule.zone.decode(errors="surrogateescape")}
    options = RestoreOptions(
        schedule.queue, group=schedule.group, priority=schedule.priority, ttl_ms=schedule.ttl_ms
    )
    return fields | _bytes(text=schedule.message) | _message_options(options)


def _bytes(**values: bytes) -> Fields:
    """Return a field for each of these values, as text or in base64."""
    fields = {}
    for name, data in values.items():
        try:
            fields[name] = data.decode()
        except UnicodeDecodeError:
            fields[base64_name(name)] = _base64(data)
    return fields


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _seconds(**times_ms: int) -> Fields:
    """Return a field in seconds for each of these times that is not 0."""
    return {name: time_ms / 1000 for name, time_ms in times_ms.items() if time_ms}
