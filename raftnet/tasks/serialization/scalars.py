"""The JSON forms of single values: numbers, times, paths and bytes (docs/values.md)."""

import base64
import json
import re
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from functools import partial
from pathlib import Path, PurePath
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

_DURATION = re.compile(r"(-?)P(?=.)(?:(\d+)D)?(?:T(?=.)(?:(\d+)H)?(?:(\d+)M)?(?:([\d.]+)S)?)?")
# ISO 8601, and .NET's TimeSpan. The groups are the sign, weeks, days, hours, minutes and seconds.
_OTHER_DURATIONS = (
    r"([-+]?)P(?=.)(?:0Y)?(?:0M)?(?:#W)?(?:#D)?(?:T(?=.)(?:#H)?(?:#M)?(?:#S)?)?".replace(
        "#", r"([-+]?\d{1,20}(?:[.,]\d{1,20})?)"),
    r"(-?)()(?:(\d{1,9})\.)?(\d{1,9}):([0-5]\d):([0-5]\d(?:\.\d{1,20})?)")


class Number(float):
    """A JSON number whose digits a float would change, such as 19.90. It prints as it was sent."""

    text: str

    def __repr__(self) -> str:
        return self.text


def parse_float(text: str) -> float:
    """The `parse_float` of a JSON decoder whose numbers may become a Decimal or an int."""
    if repr(value := float(text)) != text:
        value = Number(value)
        value.text = text
    return value


def loads(text: str | bytes) -> Any:
    """Parse JSON, and keep the digits of its numbers."""
    return json.loads(text, parse_float=parse_float)


def has_number(data: Any) -> bool:
    """Return whether writing this parsed JSON again would change the digits of a number."""
    left = [data]
    for each in left:
        left += each.values() if type(each) is dict else each if type(each) is list else ()
    return Number in map(type, left)


def whole_number(data: Any) -> int:
    """Read a number such as 2.0 or 1e+21. Raises ValueError or ArithmeticError."""
    if isinstance(data, float) and data.is_integer():       # so its exponent is small
        exact = Decimal(str(data))
        if exact == exact.to_integral_value():
            return int(exact or 0)
    raise ValueError("it is not a whole number")


def _write_date(value: date) -> str:
    if isinstance(value, datetime):
        raise TypeError("a date has no time of day, so pass value.date()")
    return date.isoformat(value)


def _write_zoned(value: datetime | time) -> str:
    zone = getattr(value.tzinfo, "key", None)       # the suffix of RFC 9557
    if isinstance(value, time) and value.tzinfo and not zone and value.utcoffset() is None:
        raise ValueError("its zone has no name, so use a ZoneInfo")
    return value.isoformat() + (f"[{zone}]" if zone else "")


def in_zone(value: Any, name: str) -> Any:
    """Give a datetime or time this zone. It keeps its clock time, unless its offset disagrees."""
    local = value.replace(tzinfo=ZoneInfo(name))
    return local if value.utcoffset() in (None, local.utcoffset()) else value.astimezone(
        local.tzinfo)


def _read_datetime(data: str) -> datetime:
    text, _, name = data.removesuffix("]").partition("[")
    if len(text) <= len("2030-01-31"):
        raise ValueError("it has no time of day")
    return in_zone(datetime.fromisoformat(text), name) if name else datetime.fromisoformat(text)


def _read_time(data: str) -> time:
    text, _, name = data.removesuffix("]").partition("[")
    if text[2:3] != ":":        # fromisoformat reads the month "2030-01" as 20:30 with an offset
        raise ValueError("it does not start with HH:MM")
    return in_zone(time.fromisoformat(text), name) if name else time.fromisoformat(text)


def _from_array(kind: type, least: int, most: int, data: Any) -> Any:
    """Read Jackson's [2030, 1, 31, 7, 30]. After `most` numbers, it may add a fraction, which is in
    nanoseconds or in milliseconds."""
    fraction = data[most:]
    if len(data) < least or set(map(type, data)) != {int} or any(0 < n < 1000 for n in fraction):
        raise ValueError("its meaning is not certain")
    return kind(*data[:most], *(nanoseconds // 1000 for nanoseconds in fraction))


def _write_timedelta(value: timedelta) -> str:
    total = timedelta.__floordiv__(value, timedelta.resolution)
    seconds, micros = divmod(abs(total), 10 ** 6)
    return f"{'-' * (total < 0)}PT{seconds}{f'.{micros:06}'.rstrip('.0')}S"


def _read_timedelta(data: Any) -> timedelta:
    if type(data) in (int, float, Number):
        return timedelta(seconds=data)
    if not (match := _DURATION.fullmatch(data)):
        raise ValueError("it is not a duration of a fixed length")
    sign, days, hours, minutes, seconds = match.groups("0")
    whole, _, fraction = seconds.partition(".")
    value = timedelta(int(days), int(whole), int(f"{fraction:0<6.6}"), 0, int(minutes), int(hours))
    return -value if sign else value


def _other_timedelta(data: str) -> timedelta:
    (match,) = filter(None, (re.fullmatch(pattern, data) for pattern in _OTHER_DURATIONS))
    sign, *amounts = match.groups()
    seconds = sum(Fraction(amount.replace(",", ".")) * unit for amount, unit
                  in zip(amounts, (604_800, 86_400, 3600, 60, 1), strict=True) if amount)
    return timedelta(microseconds=int(seconds * 10 ** 6) * (-1 if sign == "-" else 1))


def _other_bytes(data: Any) -> bytes:
    if data is None:        # Go's nil slice
        return b""
    if type(data) is dict and data.keys() == {"type", "data"} and data["type"] == "Buffer":
        data = data["data"]
    if type(data) is list and all(type(each) is int and -128 <= each < 256 for each in data):
        return bytes(each % 256 for each in data)       # Java's bytes have a sign
    text = data.replace("\r", "").replace("\n", "")
    value = base64.b64decode(text + "=" * (-len(text) % 4), b"-_", validate=True)
    if text.rstrip("=").encode() not in (
            base64.b64encode(value, letters).rstrip(b"=") for letters in (b"+/", b"-_")):
        raise ValueError("no encoder writes this, so it is probably plain text")
    return value


class Form(NamedTuple):
    """How a class is written and read. `read` gets JSON of the types `json_types`, which `expected`
    describes for errors. `read_other` reads the forms of other languages, or raises any exception.
    `write` also accepts instances of `similar`."""

    write: Callable[[Any], Any]
    read: Callable[[Any], Any]
    json_types: Any = str
    expected: str = "a string"
    read_other: Any = None
    similar: Any = ()


FORMS: dict[type, Form] = {
    UUID: Form(UUID.__str__, UUID, str, "a string of 32 hex digits, with or without hyphens"),
    Path: Form(PurePath.as_posix, Path),
    Decimal: Form(Decimal.__str__, lambda data: Decimal(str(data)), str | int | float,
                  'a number, or a string such as "19.90"'),
    datetime: Form(_write_zoned, _read_datetime, str, 'a string such as "2030-01-31T07:30:00Z"',
                   partial(_from_array, datetime, 5, 6)),
    date: Form(_write_date, date.fromisoformat, str, 'a string such as "2030-01-31"',
               partial(_from_array, date, 3, 3)),
    timedelta: Form(_write_timedelta, _read_timedelta, str | int | float,
                    'seconds, or an ISO 8601 duration such as "PT90S"', _other_timedelta),
    bytes: Form(lambda value: base64.b64encode(value).decode(),
                lambda data: base64.b64decode(data, validate=True), str, "a base64 string",
                _other_bytes, bytearray | memoryview)}


def extended_form(kind: type) -> Form | None:
    """Return the form of a class that the basic rules do not know, if it has one."""
    if kind is time:
        return Form(_write_zoned, _read_time, str, 'a string such as "07:30:00"',
                    partial(_from_array, time, 2, 3))
    if issubclass(kind, PurePath):
        return Form(PurePath.as_posix, kind)
    return Form(str, kind) if kind is ZoneInfo or kind.__module__ == "ipaddress" else None
