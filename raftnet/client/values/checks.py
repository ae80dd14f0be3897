"""Checks of a call's arguments, and their conversion to what commands carry.

Texts are UTF-8 both ways, and what is no UTF-8 comes through all the same (surrogateescape). Times
are given in any form of times.py, and travel as milliseconds.
"""

from collections.abc import Iterable

from raftnet.client.values.options import Delay, Tag, tag_text
from raftnet.client.values.statuses import LIMIT_MEANING
from raftnet.client.values.times import FORMS, to_seconds
from raftnet.errors import ErrorCode, MalformedError, RefusedError
from raftnet.input.quoting import shown
from raftnet.limits import MachineConfig, WireConfig
from raftnet.wire import requests
from raftnet.wire.commands import Status

_LIMITS = WireConfig()
_MACHINE = MachineConfig()
_BYTES_MAX = _LIMITS.message_bytes_max
COUNT_MAX = 0xFFFFFFFF
U64_MAX = 0xFFFF_FFFF_FFFF_FFFF
REASON_BYTES_MAX = _LIMITS.queue_name_bytes_max
_CUT = b"..."
_SECONDS_MAX = 1e12             # the machine's own limits are far below
_ZERO_TYPES = (float, int)


def queue_name(name: str, parameter: str = "") -> bytes:
    """A queue's name as bytes, 1 to 255; raises MalformedError, which begins with `parameter`."""
    if not isinstance(name, str):
        raise _named(parameter, f"a queue name must be a string, not {shown(name)}")
    data = to_bytes(name)
    if not 1 <= len(data) <= _LIMITS.queue_name_bytes_max:
        raise _named(parameter, f"a queue name must be 1 to {_LIMITS.queue_name_bytes_max} bytes "
                     f"long, not {len(data)}")
    return data


def _named(parameter: str, text: str) -> MalformedError:
    return MalformedError(f"{parameter}: {text}" if parameter else text)


def to_bytes(text: str) -> bytes:
    """UTF-8; what surrogateescape made of other bytes becomes those bytes again.

    Raises MalformedError for other lone surrogates, which stand for no bytes.
    """
    try:
        return text.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError as error:
        raise MalformedError(f"the string cannot be encoded as UTF-8: {error}") from error


def message_data(message: str | bytes, noun: str = "message") -> bytes:
    """A message or a value as bytes, at most 1 MiB; raises RefusedError (TOO_LARGE) or
    MalformedError."""
    if type(message) is bytes and len(message) <= _BYTES_MAX:
        return message
    if isinstance(message, str):
        message = to_bytes(message)
    elif not isinstance(message, (bytes, bytearray, memoryview)):
        raise MalformedError(f"a {noun} must be str or bytes, not {type(message).__name__}; use "
                             "json.dumps() or json= for lists, dicts and numbers")
    if len(message) > _LIMITS.message_bytes_max:
        raise RefusedError(ErrorCode.TOO_LARGE, f"the {noun} is too large: {len(message)} bytes "
                           f"(maximum: {_LIMITS.message_bytes_max})",
                           status=Status.LIMIT, limit="message_bytes_max")
    return bytes(message)


def key_name(key: str | bytes) -> bytes:
    """A key as bytes, 1 to 255; raises MalformedError."""
    if not isinstance(key, (str, bytes)):
        raise MalformedError(f"a key must be a string, not {shown(key)}")
    data = key if isinstance(key, bytes) else to_bytes(key)
    if not 1 <= len(data) <= _LIMITS.queue_name_bytes_max:
        raise MalformedError(f"a key must be 1 to {_LIMITS.queue_name_bytes_max} bytes long, not "
                             f"{len(data)}")
    return data


def short_text(text: str | bytes, what: str) -> bytes:
    """A consumer, a reason, a deduplication id or a prefix as bytes, 0 to 255; raises
    MalformedError."""
    data = text if isinstance(text, bytes) else to_bytes(text) if isinstance(text, str) else None
    if data is None or len(data) > _LIMITS.queue_name_bytes_max:
        raise MalformedError(f"{what}: expected a string of at most {_LIMITS.queue_name_bytes_max} "
                             "bytes")
    return data


def short_name(name: str | bytes, what: str) -> bytes:
    """Return the name of a group or schedule as 1 to 255 bytes. Raises MalformedError."""
    data = to_bytes(name) if isinstance(name, str) else name
    if not isinstance(data, bytes):
        raise MalformedError(f"{what} must be a string, not {type(name).__name__}")
    if not 1 <= len(data) <= _LIMITS.queue_name_bytes_max:
        raise MalformedError(f"{what} must be 1 to {_LIMITS.queue_name_bytes_max} bytes long, not "
                             f"{len(data)}")
    return data


def group_name(group: Tag | None) -> bytes:
    """Return a group as bytes, which are empty for None. Raises MalformedError."""
    return b"" if group is None else short_name(tag_text(group, "a group"), "a group")


def reason_text(text: str | bytes, bytes_max: int = REASON_BYTES_MAX) -> bytes:
    """Encode the reason of a nack or reject. A longer one is cut between two characters, and ends
    in dots. Raises MalformedError if it is not a string."""
    if not isinstance(text, (str, bytes)):
        raise MalformedError(f"reason must be a string, not {shown(text)}")
    data = text if isinstance(text, bytes) else to_bytes(text)
    if len(data) <= bytes_max:
        return data
    end = bytes_max - len(_CUT)
    for at in range(end, end - 4, -1):
        if data[at] & 0xC0 != 0x80:         # the first byte of a character, or no UTF-8
            end = at
            break
    return data[:end] + _CUT


def milliseconds(time: Delay, what: str) -> int:
    """A time as whole milliseconds, at least 1 where there is anything; raises MalformedError."""
    if not time and type(time) in _ZERO_TYPES:        # by far the most
        return 0
    seconds = to_seconds(time, what)
    if isinstance(seconds, bool) or not 0 <= seconds <= _SECONDS_MAX:       # refuses nan too
        raise MalformedError(f"{what} must be {FORMS}, not {shown(time)}")
    return max(round(seconds * 1000), 1) if seconds else 0


def bounded_milliseconds(time: Delay, what: str, limit: str) -> int:
    """`milliseconds`, within the limit of that name in LIMIT_MEANING; raises MalformedError."""
    found = milliseconds(time, what)
    # every delay and time to live may be 0, a lease not
    if found > getattr(_MACHINE, limit) or not found and limit == "lease_ms_max":
        raise MalformedError(f"{what} {to_seconds(time, what):.15g}: {LIMIT_MEANING[limit]}")
    return found


def check_count(count: int, what: str = "count") -> int:
    """A number of messages asked for, at least 1; raises MalformedError."""
    if not isinstance(count, int) or isinstance(count, bool) or not 1 <= count <= COUNT_MAX:
        raise MalformedError(f"{what} must be an integer of at least 1, not {shown(count)}")
    return count


def bounded_count(count: int, limit: str, what: str = "count") -> int:
    """`check_count`, within the limit of that name in LIMIT_MEANING; raises MalformedError."""
    if check_count(count, what) > getattr(_MACHINE, limit):
        raise MalformedError(f"{what} {shown(count)}: {LIMIT_MEANING[limit]}")
    return count


def check_receipt_count(count: int) -> None:
    """Raises MalformedError for more receipts than one command may have."""
    if count > _MACHINE.receipts_per_command_max:
        raise MalformedError(f"{count} receipts: {LIMIT_MEANING['receipts_per_command_max']}")


def check_request_bytes(command_bytes: int, qualifier: str = "") -> None:
    """Raises RefusedError (TOO_LARGE) for a command that does not fit a request."""
    bytes_max = _LIMITS.request_bytes_max - requests.REQUEST_HEAD_BYTES
    if command_bytes > bytes_max:
        raise RefusedError(ErrorCode.TOO_LARGE, f"the request is too large: {qualifier}"
                           f"{command_bytes} bytes (maximum: {bytes_max})", status=Status.LIMIT,
                           limit="request_bytes_max")


def check_ids(ids: Iterable[int] | int) -> list[int]:
    """The ids of messages, each once; raises MalformedError."""
    is_text = isinstance(ids, (str, bytes, bytearray, memoryview))
    found = list(ids) if isinstance(ids, Iterable) and not is_text else [ids]
    for message_id in found:
        if not isinstance(message_id, int) or isinstance(message_id, bool) \
                or not 1 <= message_id <= U64_MAX:
            raise MalformedError("a message id must be a positive integer, as returned by enqueue "
                                 f"and inspect, not {shown(message_id)}")
    return list(dict.fromkeys(found))
