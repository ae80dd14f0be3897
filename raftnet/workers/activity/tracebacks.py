"""The keys and values in which worker pools store tracebacks (docs/troubleshooting/jobs.md).

A *failure* is an exception's type and place, such as `KeyError (jobs.py:5)`. It is a part of the
reason that client/values/endings.py writes into a message's history, so a reader finds the key from
that text. Pools and readers of all releases must compute the same key.

All jobs with the same failure share a traceback, so it has frames and exception types, but no
exception texts. Pools of 0.4.0 and earlier have stored the texts too, and a reader removes them.
"""

import re
from typing import NamedTuple
from zlib import crc32

from raftnet.wire.queueresults import Inspected
from raftnet.wire.reservedkeys import KEY_BYTES_MAX, TRACEBACKS

BYTES_MAX = 8_192
_GAP = b"\n  [...]\n"

# The parts of a traceback. The lines inside an exception group begin with a margin.
_MARGIN = rb"(?: +[|+] )?"
_HEADING = (  # a line that the first frame or the type of an exception follows
    rb"(?:Exception Group )?Traceback \(most recent call last\):"
    rb"|The above exception was the direct cause of the following exception:"
    rb"|During handling of the above exception, another exception occurred:"
    rb"| +(?:\+-)?\+-+ (?:\d+|\.\.\.) -+"
)
_FILLER = rb"|  \[Previous line repeated \d+ more times?\]| +\+-+|and \d+ more exceptions?"
_FRAME = rb'  File ".*", line \d+, in \S+'
_TYPE = rb"([\w.<>\x80-\xff]+)(?::.*)?"


class Stored(NamedTuple):
    """A key that may have a traceback of this failure."""

    failure: bytes
    key: bytes

    def document(self, value: bytes) -> dict[str, str]:
        """Return the failure, the key and the traceback in the key's `value`, as texts for JSON.
        Any client may have written the value, so it is cut and decoded leniently."""
        text = _without_texts(value[:BYTES_MAX])
        fields = {"failure": self.failure, "key": self.key, "text": text}
        return {name: data.decode("utf-8", "backslashreplace") for name, data in fields.items()}


def bare_traceback(error: BaseException) -> str:
    """Return a traceback with only the frames and the exception's type. Unlike the module
    `traceback`, this imports nothing, so it also works when no file descriptor is free."""
    lines = ["Traceback (most recent call last):"]
    entry = error.__traceback__
    while entry is not None:
        code = entry.tb_frame.f_code
        lines.append(f'  File "{code.co_filename}", line {entry.tb_lineno}, in {code.co_name}')
        entry = entry.tb_next
    lines.append(type(error).__qualname__)
    return "\n".join(lines) + "\n"


def _without_texts(trace: bytes) -> bytes:
    """Return only the headings, frames and exception types of a formatted traceback."""
    kept = []
    is_before_type = True  # after an exception's type come its text and its notes
    is_in_frame = False
    for line in trace.removesuffix(b"\n").split(b"\n"):
        content = re.sub(rb"\A" + _MARGIN, b"", line)
        if is_in_frame and content.startswith(b"    "):
            kept.append(line)  # source code
            continue
        is_in_frame = bool(re.fullmatch(_FRAME, content))
        if is_in_frame or re.fullmatch(_HEADING, content):
            kept.append(line)
            is_before_type = True
        elif re.fullmatch(_FILLER, content):
            kept.append(line)
        elif line == _GAP.strip(b"\n"):  # the gap may have taken the type
            kept.append(line)
            is_before_type = False
        elif is_before_type and (exception := re.fullmatch(_TYPE, content)):
            kept.append(line.removesuffix(content) + exception[1])
            is_before_type = False
    return b"".join(line + b"\n" for line in kept)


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


def stored_value(frames: str) -> bytes:
    """Return a traceback as UTF-8 of at most BYTES_MAX. The middle of a longer one is removed, at
    line breaks if there are any nearby."""
    data = frames.encode("utf-8", "backslashreplace")
    if len(data) <= BYTES_MAX:
        return data
    half = (BYTES_MAX - len(_GAP)) // 2
    # Drop the partial line at each side of the cut, if it has at most 200 bytes.
    head = re.sub(rb"\n.{0,200}\Z", b"", data[:half])
    tail = re.sub(rb"\A.{0,200}\n", b"", data[-half:])
    return (head + _GAP + tail).decode("utf-8", "ignore").encode()  # a character may be split
