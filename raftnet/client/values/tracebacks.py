"""The keys and values in which worker pools store tracebacks (docs/troubleshooting/jobs.md).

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
        """Return the failure, the key and the traceback in the key's `value`, as texts for JSON.
        Any client may have written the value, so it is cut and decoded leniently."""
        fields = {"failure": self.failure, "key": self.key, "text": value[:BYTES_MAX]}
        return {name: data.decode("utf-8", "backslashreplace") for name, data in fields.items()}


def failure_in(reason: bytes) -> bytes:
    """Return the failure that a reason names, or b"" if it names no file and line.

    For example, b"KeyError: 'name' (jobs.py:5)" becomes b"KeyError (jobs.py:5)".
    """
    exception, bracket, place = reason.rpartition(b" (")
    if not exception or not re.search(rb":\d+\)\Z", place):
        return b""
    exception_type, _, _ = exception.partition(b":")
    return exception_type + bracket + place


def key_of(queue: bytes, failure: bytes) -> bytes:
    """Return the key that stores the traceback of this failure, or b"" if the queue's name is too
    long for such a key."""
    # For example, b"mail" + b"/tracebacks/" + b"1a2b3c4d".
    key = b"%b%b%08x" % (queue, TRACEBACKS.folder_bytes, crc32(failure))
    if len(key) > KEY_BYTES_MAX:
        return b""
    return key


def candidates(queue: bytes, message: Inspected) -> list[Stored]:
    """Return the keys that may hold the traceback of a message's newest exception, the likeliest
    first. The list is empty if its history names no exception.

    A traceback is stored under the queue in which the job failed. The message is now in `queue`. If
    it is a dead letter, it has usually failed in the queue that it came from, its `origin`. But if
    it was delivered from the dead-letter queue too, it may have failed there.
    """
    failure = b""
    for event in reversed(message.history):
        failure = failure_in(event.text)
        if failure:
            break
    if not failure:
        return []

    if message.deliveries:  # it was delivered from this queue
        queues = (queue, message.origin)
    else:
        queues = (message.origin, queue)
    keys = [key_of(name, failure) for name in queues if name]
    return [Stored(failure, key) for key in keys if key]


def stored_value(trace: str) -> bytes:
    """Return a traceback as UTF-8 of at most BYTES_MAX. Its end, from the last frame through the
    exception's text, is shortened apart from the earlier frames. So a long exception text cannot
    displace those."""
    data = trace.encode("utf-8", "backslashreplace")
    earlier_frames, frame_start, remainder = data.rpartition(b'  File "')
    room = max(BYTES_MAX - len(earlier_frames), _LAST_FRAME_BYTES)
    frame_and_exception = _without_middle(frame_start + remainder, room)
    earlier_frames = _without_middle(earlier_frames, BYTES_MAX - len(frame_and_exception))
    return earlier_frames + frame_and_exception


def _without_middle(data: bytes, bytes_max: int) -> bytes:
    """Remove the middle of a text that is too long, at line breaks if there are any nearby."""
    if len(data) <= bytes_max:
        return data
    half = (bytes_max - len(_GAP)) // 2
    # Drop the partial line at each side of the cut, if it has at most 200 bytes.
    head = re.sub(rb"\n.{0,200}\Z", b"", data[:half])
    tail = re.sub(rb"\A.{0,200}\n", b"", data[-half:])
    return (head + _GAP + tail).decode("utf-8", "ignore").encode()  # a character may be split
