"""Query parameters that several routes share. Their values are parsed like mqclient's options, with
the limits of the library.

A *limit* is given by its name, such as "lease_ms_max". That is a field of MachineConfig, which has
the maximum, and a key of LIMIT_MEANING, which has the text for errors. A *schema* is the JSON
Schema of a value, for /openapi.json.
"""

from collections.abc import Callable
from typing import Any

from raftnet.client.calls.transactions import check_priority
from raftnet.client.values.checks import U64_MAX, short_text
from raftnet.client.values.statuses import LIMIT_MEANING
from raftnet.config import MachineConfig
from raftnet.errors import ErrorCode, MalformedError, RefusedError
from raftnet.input.messageuuids import id_in_uuid
from raftnet.input.quantities import read_time, read_whole
from raftnet.web.api.routes import Parameter, Schema
from raftnet.wire.commands import Status

_LIMITS = MachineConfig()
_TRUE = ("", "1", "true", "yes", "on")
_FALSE = ("0", "false", "no", "off")
_TEXT_MAX = 255  # the most bytes in a short text, such as a name


def _limit_error(text: str, limit: str) -> RefusedError:
    """Return the error for a value `text` that is outside the limit with this name."""
    one_line = " ".join(text.split())
    return RefusedError(
        ErrorCode.TOO_LARGE,
        f"{one_line:.50}: {LIMIT_MEANING[limit]}",
        status=Status.LIMIT,
        limit=limit,
    )


def time(limit: str) -> Callable[[str], float]:
    """Return a parser that converts a time such as 10, 0.5, 10s or 5m to seconds. It refuses a
    time above the named limit, which is in milliseconds."""
    longest_s = getattr(_LIMITS, limit) / 1000
    allows_zero = limit != "lease_ms_max"  # only the duration of a lease must be above 0

    def read(text: str) -> float:
        time_s = read_time(text, _ignore_warning)
        if (time_s or allows_zero) and time_s <= longest_s:
            return time_s
        raise _limit_error(text, limit)

    return read


def _ignore_warning(_: str) -> None:
    """Drop the parser's warning that a number such as 1.125 might mean 1125. The warning is for
    people, and HTTP requests come from programs."""


def seconds(limit: str) -> Schema:
    """Return the schema of a time in seconds, up to the named limit. The parser also accepts units,
    as in 5m."""
    longest_s = getattr(_LIMITS, limit) / 1000
    if limit == "lease_ms_max":  # a lease cannot be 0
        return {"type": "number", "exclusiveMinimum": 0, "maximum": longest_s}
    return {"type": "number", "minimum": 0, "maximum": longest_s}


def number(limit: str) -> Callable[[str], int]:
    """Return a parser for a count from 1 to the named limit."""
    maximum = getattr(_LIMITS, limit)

    def read(text: str) -> int:
        count = read_whole(text)
        if count is None:
            raise MalformedError(f"expected a whole number, got {text[:50]!r}")
        if not 1 <= count <= maximum:
            raise _limit_error(text, limit)
        return count

    return read


def numbers(limit: str) -> Schema:
    """Return the schema of a count from 1 to the named limit."""
    return {"type": "integer", "minimum": 1, "maximum": getattr(_LIMITS, limit)}


def positive(most: int) -> Callable[[str], int]:
    """Return a parser for a whole number from 1 to `most`."""

    def read(text: str) -> int:
        value = read_whole(text)
        if value is None or not 1 <= value <= most:
            raise MalformedError(f"expected a whole number from 1 to {most}, got {text[:50]!a}")
        return value

    return read


def read_id(text: str) -> int:
    """Parse a message id: either a UUID that contains it, as SQS shows it, or a plain number."""
    return id_in_uuid(text) or positive(U64_MAX)(text)  # `id_in_uuid` returns 0 for other texts


def _read_ids(text: str) -> list[int]:
    return [read_id(part) for part in text.split(",")]


def flag(text: str) -> bool:
    """Parse a boolean: `?lines`, `?lines=1` and `?lines=true` are all true."""
    word = text.strip().lower()
    if word not in (*_TRUE, *_FALSE):
        raise MalformedError(f"expected true or false, got {text[:50]!r}")
    return word in _TRUE


def _read_priority(text: str) -> int:
    priority = read_whole(text)
    if priority is None:  # not a number: pass the text on, to get the library's usual error
        return check_priority(text)  # type: ignore[arg-type]
    return check_priority(priority)


def short(text: str) -> bytes:
    """Return the bytes of a text, after checking that there are at most 255."""
    return short_text(text, "too long")


def read_name(text: str) -> str:
    """Check that a text has 1 to 255 bytes, and return it."""
    encoded = short(text)  # raises if the text is too long
    if not encoded:
        raise MalformedError(
            f"the value is empty: pass 1 to {_TEXT_MAX} bytes, or omit the parameter"
        )
    return text


SHORT: dict[str, Any] = {"type": "string", "maxLength": _TEXT_MAX}
NAME: Schema = SHORT | {"minLength": 1}

PRIORITY = Parameter(
    "priority",
    _read_priority,
    "priority from 0 to 7; higher priorities are delivered first",
    {"type": "integer", "minimum": 0, "maximum": _LIMITS.priorities - 1},
)
DELAY = Parameter(
    "delay",
    time("delay_ms_max"),
    "time before the message can be delivered",
    seconds("delay_ms_max"),
)
TTL = Parameter(
    "ttl",
    time("ttl_ms_max"),
    "time to live, after which the message or key expires",
    seconds("ttl_ms_max"),
)
GROUP = Parameter(
    "group", read_name, "the message's group; a group's messages are delivered in order", NAME
)
QUEUE = Parameter("queue", read_name, "only the rows of this queue", NAME)
WAIT = Parameter(
    "wait",
    time("wait_ms_max"),
    "maximum time to wait for a message, or for the key to appear or change",
    seconds("wait_ms_max"),
)
COUNT = Parameter(
    "count",
    number("dequeue_count_max"),
    "maximum number of messages; if above 1, the response is a JSON list",
    numbers("dequeue_count_max"),
)
SECONDS = Parameter(
    "seconds",
    time("lease_ms_max"),
    "duration of the lease (default: 30 s)",
    seconds("lease_ms_max"),
)
IDS = Parameter(
    "ids",
    _read_ids,
    "message ids, such as `3,17`",
    {"type": "string", "pattern": "^[1-9][0-9]{0,17}(,[1-9][0-9]{0,17}){0,9}$"},
)
PREFIX = Parameter("prefix", short, "only names that start with this prefix", SHORT)
AFTER = Parameter("after", short, "only names that sort after this name", SHORT)
LIMIT = Parameter(
    "limit", number("list_count_max"), "maximum number of results", numbers("list_count_max")
)
