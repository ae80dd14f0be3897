"""Reads the lines of an export file as checked records. Every fault is a MalformedError that names
its line.

The file is read in blocks, so its length does not affect memory. JSON objects are parsed as tuples
of (name, value) pairs, because a dict would hide a name that occurs twice.
"""

import base64
import json
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from raftnet.cli.exports.records import (
    FORMAT,
    TEXT,
    End,
    Fields,
    Header,
    Key,
    Messages,
    QueueSettings,
    Record,
    Subscription,
    base64_name,
)
from raftnet.client.calls import schedules
from raftnet.client.calls.transactions import check_priority
from raftnet.client.values import checks
from raftnet.client.values.settings import normalized, setting_values
from raftnet.errors import MalformedError, RefusedError
from raftnet.input.bounded import limit_text
from raftnet.input.jsonbounds import parse_json
from raftnet.input.plaintext import Options, clean_blocks, is_blank
from raftnet.input.quoting import field_names, repeated_name, shown_json
from raftnet.limits import MIB
from raftnet.wire.restores import RestoreOptions
from raftnet.wire.schedules import Schedule

LINE_BYTES_MAX = 8 * MIB  # the largest message fits even if each byte is written as an escape
_LEVELS_MAX = 20  # a record has two, but a more precise error names the field of a deeper value
_ENCODING_OPTIONS = Options(encoding="--encoding, such as utf-16 or cp1252", raw='"base64"')
_ONE_PER_LINE = "write one JSON object on each line, as jq -c does"

type Numbered = tuple[int, Record]  # a record, after the number of its first line


def read_records(blocks: Iterable[bytes | None], encoding: str) -> Iterator[Numbered | None]:
    """Yield the records of a file. A None among the blocks means that no input is available yet,
    and is passed through."""
    reader = _Reader()
    unfinished: list[bytes] = []  # the pieces of a line whose end has yet to come
    unfinished_bytes = 0
    for block in clean_blocks(blocks, encoding, _ENCODING_OPTIONS):
        if block is None:
            yield None
            continue
        *lines, rest = block.split(b"\n")
        if lines:
            lines[0] = b"".join((*unfinished, lines[0]))
            unfinished, unfinished_bytes = [], 0
            yield from reader.records_of(lines)
        unfinished.append(rest)
        unfinished_bytes += len(rest)
        if unfinished_bytes > LINE_BYTES_MAX:
            raise MalformedError(
                f"line {reader.line + 1} is longer than {limit_text(LINE_BYTES_MAX)}: "
                f"{_ONE_PER_LINE}"
            )
    yield from reader.finish(b"".join(unfinished))


class _Reader:
    """Converts the lines of one file, and checks the order of its records."""

    def __init__(self) -> None:
        self.line = 0  # the number of the line that was read last
        self._has_records = self._has_header = self._has_end = False
        # The previous message's fields except its id and body, and their meaning.
        self._option_fields: Fields | None = None
        self._options = RestoreOptions(b"")

    def records_of(self, lines: list[bytes]) -> list[Numbered]:
        """Return the records of the next lines."""
        records: list[Numbered] = []
        run = None  # the newest record, if that has messages
        first_line = self.line + 1
        try:
            for self.line, pairs in _parsed(lines, first_line):
                fields = _object(_parse_line(pairs) if type(pairs) is bytes else pairs)
                kind = fields.pop("type", None)
                if kind != "message" or self._has_end:
                    records.append((self.line, self._record(kind, fields)))
                    run = None
                    continue
                self._has_records = True
                former_id = fields.pop("id", None)
                body = _body(fields)
                if fields != self._option_fields:
                    self._options = _message_options(dict(fields))
                    self._option_fields = fields
                    run = None
                if run is None:
                    run = Messages(self._options, [], former_id)
                    records.append((self.line, run))
                run.bodies.append(body)
        except (MalformedError, RefusedError) as error:
            raise MalformedError(f"line {self.line}: {error}") from error
        self.line = first_line + len(lines) - 1
        return records

    def finish(self, last_line: bytes) -> list[Numbered]:
        """Return the record of the text after the last line feed, and check the file's end."""
        is_open = self._has_header and not self._has_end
        truncated = MalformedError(
            f"the export is truncated at line {self.line + 1}, because its last line is not "
            '{"type":"end"}: copy the whole file, or export again'
        )
        try:
            records = self.records_of([last_line])
        except MalformedError as error:
            if is_open:
                raise truncated from error
            raise
        if self._has_header and not self._has_end:
            raise truncated
        if not self._has_records:
            raise MalformedError("the input is empty: check the command that has written it")
        return records

    def _record(self, kind: object, fields: Fields) -> Record:
        if self._has_end:
            raise MalformedError(
                "the export has ended before this line: import each file by itself"
            )
        if not isinstance(kind, str) or kind not in _READERS:
            raise MalformedError(
                f'"type" must be one of message, {", ".join(_READERS)}, not {shown_json(kind)}'
            )
        record = _READERS[kind](fields)
        _check_no_more(fields)
        if isinstance(record, Header):
            if self._has_records:
                raise MalformedError("another export begins here: import each file by itself")
            self._has_header = True
        self._has_end = isinstance(record, End)
        self._has_records = True
        return record


# --- JSON


def _parsed(lines: list[bytes], first_line: int) -> Iterable[tuple[int, Any]]:
    """Return the number and the JSON value of each line that is not blank.

    All lines are parsed at once, which is several times as fast. If that fails, the lines are
    returned as bytes, so that `_parse_line` finds the faulty one.
    """
    try:
        values = _parse(b"[%b]" % b"\n,".join(lines))
        if len(values) == len(lines):
            return enumerate(values, first_line)
    except ValueError:
        pass
    return [(number, line) for number, line in enumerate(lines, first_line) if not is_blank(line)]


def _parse(text: bytes) -> Any:
    return parse_json(text.decode(), levels_max=_LEVELS_MAX, object_pairs_hook=tuple)


def _parse_line(line: bytes) -> object:
    try:
        return _parse(line)
    except json.JSONDecodeError as error:
        raise MalformedError(
            f"invalid JSON at column {error.colno} ({error.msg}): {_ONE_PER_LINE}"
        ) from error
    except ValueError as error:
        raise MalformedError(f"invalid JSON: {error}") from error


def _object(pairs: Any) -> Fields:
    """Return a parsed JSON object as a dict."""
    if type(pairs) is not tuple:
        raise MalformedError(f"expected a JSON object, not {shown_json(pairs)}")
    fields = dict(pairs)
    if len(fields) < len(pairs):
        raise MalformedError(f"{shown_json(repeated_name(list(pairs)))} appears twice")
    return fields


# --- fields; each function removes the field that it reads, and takes null for an absent field


def _optional_bytes(fields: Fields, name: str) -> bytes | None:
    """Return the bytes in the field `name`, or in its form with base64."""
    text = fields.pop(name, None)
    encoded = fields.pop(base64_name(name), None)
    if encoded is None:
        if text is None:
            return None
        if not isinstance(text, str):
            raise MalformedError(f'"{name}" must be a string: in jq, convert it with tostring')
        return checks.to_bytes(text)
    if text is not None:
        raise MalformedError(f'"{name}" and "{base64_name(name)}" are both given: remove one')
    try:
        return base64.b64decode(encoded, validate=True)
    except (TypeError, ValueError) as error:
        raise MalformedError(f'"{base64_name(name)}" is not a string in base64') from error


def _bytes(fields: Fields, name: str) -> bytes:
    data = _optional_bytes(fields, name)
    if data is None:
        raise MalformedError(f'the field "{name}" is missing')
    return data


def _name(fields: Fields, name: str) -> bytes:
    return checks.short_name(_bytes(fields, name), f'"{name}"')


def _optional_name(fields: Fields, name: str) -> bytes:
    return checks.short_text(_optional_bytes(fields, name) or b"", f'"{name}"')


def _body(fields: Fields) -> bytes:
    return checks.message_data(_bytes(fields, TEXT), TEXT)


def _value(fields: Fields, name: str, default: Any) -> Any:
    value = fields.pop(name, None)
    return default if value is None else value


def _time_ms(fields: Fields, name: str, limit: str = "ttl_ms_max") -> int:
    return checks.bounded_milliseconds(_value(fields, name, 0), f'"{name}"', limit)


def _check_no_more(fields: Fields) -> None:
    if fields:
        raise MalformedError(f"unknown field {field_names(fields)}: remove or rename it")


# --- records


def _message_options(fields: Fields) -> RestoreOptions:
    options = RestoreOptions(
        queue=_name(fields, "queue"),
        origin=_optional_name(fields, "origin"),
        reason=checks.reason_text(_optional_bytes(fields, "reason") or b""),
        group=_optional_name(fields, "group"),
        delivered=_value(fields, "delivered", False),
        priority=check_priority(_value(fields, "priority", 0)),
        delay_ms=_time_ms(fields, "delay", "delay_ms_max"),
        ttl_ms=_time_ms(fields, "ttl"),
        keep_ms=_time_ms(fields, "keep"),
    )
    _check_no_more(fields)
    if not isinstance(options.delivered, bool):
        raise MalformedError(f'"delivered" must be true or false, not {options.delivered!r:.80}')
    if options.reason and not options.origin:
        raise MalformedError('only a dead letter has a "reason": add its "origin"')
    return options


def _header(fields: Fields) -> Header:
    version = fields.pop("format", None)
    if version != FORMAT:
        raise MalformedError(
            f'"format" must be the number {FORMAT}, not {shown_json(version)}: if a later version '
            "has written the file, upgrade raftnet"
        )
    fields.pop("time", None)
    return Header(_name(fields, "source").decode(errors="surrogateescape"))


def _key(fields: Fields) -> Key:
    return Key(_name(fields, "key"), _body(fields), _time_ms(fields, "ttl"))


def _queue_settings(fields: Fields) -> QueueSettings:
    queue = _name(fields, "queue")
    if "settings" not in fields:
        raise MalformedError('the field "settings" is missing')
    return QueueSettings(queue, setting_values(normalized(_object(fields.pop("settings")))))


def _subscription(fields: Fields) -> Subscription:
    return Subscription(_name(fields, "topic"), _name(fields, "queue"))


def _schedule(fields: Fields) -> Schedule:
    return schedules.checked(
        _name(fields, "queue"),
        _name(fields, "name"),
        _body(fields),
        every_s=fields.pop("every", None),
        cron=fields.pop("cron", None),
        zone=fields.pop("zone", None),
        group=_optional_name(fields, "group") or None,
        priority=_value(fields, "priority", 0),
        ttl_s=_value(fields, "ttl", 0),
    )


_READERS: dict[str, Callable[[Fields], Record]] = {
    "key": _key,
    "queue": _queue_settings,
    "subscription": _subscription,
    "schedule": _schedule,
    "export": _header,
    "end": lambda _: End(),
}
