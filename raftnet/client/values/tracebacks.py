"""The keys and values in which worker pools store tracebacks (docs/failures.md).

A *failure* is an exception's type and place, such as `KeyError (jobs.py:5)`. It is a part of the
reason that endings.py writes into a message's history, so a reader finds the key from that text.
Pools and readers of all releases must compute the same key.
"""

import re
from typing import NamedTuple
from zlib import crc32

from raftnet.wire.queueresults import Inspected
from raftnet.wire.reservedkeys import KEY_BYTES_MAX, TRACEBACKS

BYTES_MAX = 8_192
_LAST_FRAME_BYTES = 2_048  # at least so much is kept of the last frame and the exception
_GAP = b"\n  [...]\n"


class Stored(NamedTuple):
    """A key that may have a traceback of this failure."""

    failure: bytes
    key: bytes

    def document(self, value: bytes) -> dict[str, str]:
        """Return the JSON form. Any client may have written the value."""
        fields = {"failure": self.failure, "key": self.key, "text": value[:BYTES_MAX]}
        return {name: data.decode("utf-8", "backslashreplace") for name, data in fields.items()}


def failure_in(reason: bytes) -> bytes:
    """Return a reason without the exception's text, or b"" if it names no file and line."""
    start, bracket, place = reason.rpartition(b" (")
    if not (start and re.search(rb":\d+\)\Z", place)):
        return b""
    return start.partition(b":")[0] + bracket + place


def key_of(queue: bytes, failure: bytes) -> bytes:
    """Return the key of a failure, or b"" if the queue's name leaves no room for it."""
    key = b"%b%b%08x" % (queue, TRACEBACKS.folder_bytes, crc32(failure))
    return key if len(key) <= KEY_BYTES_MAX else b""


def candidates(queue: bytes, message: Inspected) -> list[Stored]:
    """Return where to look for the newest exception of a message in this queue. A dead letter has
    failed in its origin, unless a pool serves the dead-letter queue too."""
    failures = (failure_in(event.text) for event in reversed(message.history))
    if not (failure := next(filter(None, failures), b"")):
        return []
    names = (queue, message.origin) if message.deliveries else (message.origin, queue)
    return [Stored(failure, key) for name in names if name and (key := key_of(name, failure))]


def stored_value(trace: str) -> bytes:
    """Return a traceback as UTF-8 of at most BYTES_MAX. The last frame and the exception are cut
    separately, so that a long exception text cannot displace the frames."""
    frames, mark, rest = trace.encode("utf-8", "backslashreplace").rpartition(b'  File "')
    last = _ends(mark + rest, max(BYTES_MAX - len(frames), _LAST_FRAME_BYTES))
    return _ends(frames, BYTES_MAX - len(last)) + last


def _ends(data: bytes, bytes_max: int) -> bytes:
    """Remove the middle of a text that is too long, at line breaks if there are any nearby."""
    if len(data) <= bytes_max:
        return data
    half = (bytes_max - len(_GAP)) // 2
    head = re.sub(rb"\n.{0,200}\Z", b"", data[:half])
    tail = re.sub(rb"\A.{0,200}\n", b"", data[-half:])
    return (head + _GAP + tail).decode("utf-8", "ignore").encode()  # a character may be split
