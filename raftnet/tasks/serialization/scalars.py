"""The JSON forms of single values: numbers, times, paths and bytes (docs/tasks/values.md).

raftnet writes one form for each class. A *foreign* form is one that programs in other languages
write, and that raftnet only reads.
"""

import base64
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

from raftnet.input.jsonbounds import parse_json


class Form(NamedTuple):
    """How the instances of a class are written and read."""

    write: Callable[[Any], Any]
    read: Callable[[Any], Any]
    json_types: Any = str  # the classes of the JSON that `read` takes, for isinstance
    expected: str = "a string"  # describes that JSON in errors; may be empty
    # A function that reads the foreign forms, or None. It may raise any exception.
    read_foreign: Any = None
    # Further classes whose instances `write` takes by the extended rules, for isinstance.
    similar: Any = ()


# --- numbers


class JsonNumber(float):
    """A JSON number whose digits a float would change, such as 19.90. It prints as it was sent."""

    text: str

    def __repr__(self) -> str:
        return self.text


def loads(text: str | bytes) -> Any:
    """Parse JSON, and keep the digits of its numbers. Raises ValueError."""
    return parse_json(text, parse_float=parse_float)


def parse_float(text: str) -> float:
    """Return a float, or a JsonNumber if a float would change the digits.

    A JSON decoder needs this function if its numbers may later become a Decimal or an int.
    """
    value = float(text)
    if repr(value) == text:
        return value
    number = JsonNumber(value)
    number.text = text
    return number


def has_json_number(data: Any) -> bool:
    """Return whether parsed JSON contains a JsonNumber, whose digits `json.dumps` would change."""
    all_parts = [data]
    for part in all_parts:  # the list grows during the loop
        kind = type(part)
        if kind is dict:
            all_parts += part.values()
        elif kind is list:
            all_parts += part
        elif kind is JsonNumber:
            return True
    return False


def whole_number(data: Any) -> int:
    """Return the int for a number such as 2.0 or 1e+21. Raises ValueError or ArithmeticError."""
    # A huge exponent must not reach int(). is_integer() refuses 1e999999, which is infinite as a
    # float, and is_zero() catches 0e999999.
    if isinstance(data, float) and data.is_integer():
        exact = Decimal(str(data))  # the digits as they were sent, which a float may round
        if exact.is_zero():
            return 0
        if exact == exact.to_integral_value():
            return int(exact)
    raise ValueError("it is not a whole number")


# --- dates and times


def _write_date(value: date) -> str:
    if isinstance(value, datetime):
        raise TypeError("a date has no time of day, so pass value.date()")
    return date.isoformat(value)


def _write_with_zone(value: datetime | time) -> str:
    """Return ISO 8601, with the name of the zone in brackets as in RFC 9557."""
    zone_name = getattr(value.tzinfo, "key", None)
    if zone_name:
        return f"{value.isoformat()}[{zone_name}]"
    if isinstance(value, time) and value.tzinfo and value.utcoffset() is None:
        raise ValueError("its zone has no name, so use a ZoneInfo")
    return value.isoformat()


def _read_datetime(data: str) -> datetime:
    """Read ISO 8601 with an optional zone name, as in "2030-01-31T07:30+01:00[Europe/Berlin]"."""
    text, _, zone_name = data.removesuffix("]").partition("[")
    if len(text) <= len("2030-01-31"):
        raise ValueError("it has no time of day")
    value = datetime.fromisoformat(text)
    if zone_name:
        return in_zone(value, zone_name)
    return value


def _read_time(data: str) -> time:
    """Read ISO 8601 with an optional zone name, as in "07:30:00[Europe/Berlin]"."""
    text, _, zone_name = data.removesuffix("]").partition("[")
    if text[2:3] != ":":  # fromisoformat reads the month "2030-01" as 20:30 with an offset
        raise ValueError("it does not start with HH:MM")
    value = time.fromisoformat(text)
    if zone_name:
        return in_zone(value, zone_name)
    return value


def in_zone(value: Any, zone_name: str) -> Any:
    """Return a datetime or time in the named zone.

    A value with no offset, or with the zone's offset, keeps its clock time. A datetime with another
    offset is converted, and stays the same instant. A time with another offset cannot be converted
    without a date, and raises AttributeError.
    """
    same_clock_time = value.replace(tzinfo=ZoneInfo(zone_name))
    if value.utcoffset() in (None, same_clock_time.utcoffset()):
        return same_clock_time
    return value.astimezone(same_clock_time.tzinfo)


def _read_time_array(kind: type, data: Any, *, fields_min: int, fields_max: int) -> Any:
    """Read a date, time or datetime from an array as Jackson writes it: [2030, 1, 31, 7, 30].

    Jackson is a JSON library for Java. It may add a fraction of a second after the last field, in
    nanoseconds or in milliseconds. A fraction from 1 to 999 could be either, so it is refused.
    """
    fields = data[:fields_max]
    fraction = data[fields_max:]  # empty, or one number
    is_well_formed = len(data) >= fields_min and all(type(number) is int for number in data)
    if not is_well_formed or any(0 < number < 1000 for number in fraction):
        raise ValueError("its meaning is not certain")
    microseconds = [nanoseconds // 1000 for nanoseconds in fraction]
    return kind(*fields, *microseconds)


# --- durations

_MICROSECONDS_PER_SECOND = 10**6
# The part of ISO 8601 that the basic rules read. The groups are the sign, days, hours, minutes and
# seconds. Each (?=.) requires that something follows the letter before it.
_DURATION = re.compile(r"(-?)P(?=.)(?:(\d+)D)?(?:T(?=.)(?:(\d+)H)?(?:(\d+)M)?(?:([\d.]+)S)?)?")

# The groups of both foreign patterns are the sign, weeks, days, hours, minutes and seconds.
_SECONDS_PER_UNIT = (604_800, 86_400, 3600, 60, 1)
_AMOUNT = r"([-+]?\d{1,20}(?:[.,]\d{1,20})?)"
_ISO_DURATION = (
    rf"([-+]?)P(?=.)(?:0Y)?(?:0M)?(?:{_AMOUNT}W)?(?:{_AMOUNT}D)?"
    rf"(?:T(?=.)(?:{_AMOUNT}H)?(?:{_AMOUNT}M)?(?:{_AMOUNT}S)?)?"
)
# .NET's TimeSpan, such as "1.00:01:30". Its group for the weeks is always empty.
_TIME_SPAN = r"(-?)()(?:(\d{1,9})\.)?(\d{1,9}):([0-5]\d):([0-5]\d(?:\.\d{1,20})?)"


def _write_timedelta(value: timedelta) -> str:
    """Return an ISO 8601 duration in seconds, such as "PT90S" or "-PT0.5S"."""
    total_microseconds = timedelta.__floordiv__(value, timedelta.resolution)
    seconds, microseconds = divmod(abs(total_microseconds), _MICROSECONDS_PER_SECOND)
    sign = "-" if total_microseconds < 0 else ""
    fraction = f".{microseconds:06}".rstrip(".0")  # empty for whole seconds
    return f"{sign}PT{seconds}{fraction}S"


def _read_timedelta(data: Any) -> timedelta:
    """Read a number of seconds, or a simple ISO 8601 duration such as "PT90S" or "-P1DT2H30M"."""
    if type(data) in (int, float, JsonNumber):
        return timedelta(seconds=data)
    match = _DURATION.fullmatch(data)
    if not match:
        raise ValueError("it is not a duration of a fixed length")
    sign, days, hours, minutes, seconds = match.groups(default="0")
    whole_seconds, _, fraction = seconds.partition(".")
    microseconds = fraction[:6].ljust(6, "0")
    milliseconds = 0
    # Positional arguments are faster than keywords.
    value = timedelta(
        int(days), int(whole_seconds), int(microseconds), milliseconds, int(minutes), int(hours)
    )
    if sign:
        return -value
    return value


def _read_foreign_timedelta(data: str) -> timedelta:
    """Read further ISO 8601 durations, such as "P1W" or "PT-1M-30S", or a TimeSpan of .NET."""
    match = re.fullmatch(_ISO_DURATION, data) or re.fullmatch(_TIME_SPAN, data)
    if not match:
        raise ValueError("it is not a duration of a fixed length")
    sign, *amounts = match.groups()
    seconds: Fraction | int = 0
    for amount, unit_seconds in zip(amounts, _SECONDS_PER_UNIT, strict=True):
        if amount:
            seconds += Fraction(amount.replace(",", ".")) * unit_seconds
    microseconds = int(seconds * _MICROSECONDS_PER_SECOND)
    if sign == "-":
        microseconds = -microseconds
    return timedelta(microseconds=microseconds)


# --- bytes


def _read_foreign_bytes(data: Any) -> bytes:
    """Read null, an array of bytes, a Buffer of Node.js, or a variant of base64."""
    if data is None:  # Go's nil slice
        return b""
    if type(data) is dict and data.keys() == {"type", "data"} and data["type"] == "Buffer":
        data = data["data"]
    if type(data) is list and all(type(byte) is int and -128 <= byte < 256 for byte in data):
        return bytes(byte % 256 for byte in data)  # Java's bytes have a sign
    return _read_foreign_base64(data)


def _read_foreign_base64(data: str) -> bytes:
    """Read base64 that may be wrapped into lines, unpadded or URL-safe."""
    text = data.replace("\r", "").replace("\n", "")
    padding = "=" * (-len(text) % 4)
    standard = text.replace("-", "+").replace("_", "/")
    value = base64.b64decode(standard + padding, validate=True)
    # The decoder also accepts texts that no encoder writes, so check by encoding the value again.
    unpadded = text.rstrip("=").encode()
    for altchars in (b"+/", b"-_"):
        if unpadded == base64.b64encode(value, altchars).rstrip(b"="):
            return value
    raise ValueError("no encoder writes this, so it is probably plain text")


# --- the forms by class

# The classes that the basic rules know. `values.add_handle` adds to them.
FORMS: dict[type, Form] = {
    UUID: Form(
        write=UUID.__str__, read=UUID, expected="a string of 32 hex digits, with or without hyphens"
    ),
    Path: Form(write=PurePath.as_posix, read=Path),
    Decimal: Form(
        write=Decimal.__str__,
        read=lambda data: Decimal(str(data)),
        json_types=str | int | float,
        expected='a number, or a string such as "19.90"',
    ),
    datetime: Form(
        write=_write_with_zone,
        read=_read_datetime,
        expected='a string such as "2030-01-31T07:30:00Z"',
        read_foreign=partial(_read_time_array, datetime, fields_min=5, fields_max=6),
    ),
    date: Form(
        write=_write_date,
        read=date.fromisoformat,
        expected='a string such as "2030-01-31"',
        read_foreign=partial(_read_time_array, date, fields_min=3, fields_max=3),
    ),
    timedelta: Form(
        write=_write_timedelta,
        read=_read_timedelta,
        json_types=str | int | float,
        expected='seconds, or an ISO 8601 duration such as "PT90S"',
        read_foreign=_read_foreign_timedelta,
    ),
    bytes: Form(
        write=lambda value: base64.b64encode(value).decode(),
        read=lambda data: base64.b64decode(data, validate=True),
        expected="a base64 string",
        read_foreign=_read_foreign_bytes,
        similar=bytearray | memoryview,
    ),
}


def extended_form(kind: type) -> Form | None:
    """Return the form of a class that only the extended rules know, or None."""
    if kind is time:
        return Form(
            write=_write_with_zone,
            read=_read_time,
            expected='a string such as "07:30:00"',
            read_foreign=partial(_read_time_array, time, fields_min=2, fields_max=3),
        )
    if issubclass(kind, PurePath):
        return Form(write=PurePath.as_posix, read=kind)
    if kind is ZoneInfo or kind.__module__ == "ipaddress":
        return Form(write=str, read=kind)
    return None
