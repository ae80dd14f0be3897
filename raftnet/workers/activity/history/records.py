"""The history of finished jobs, as it is stored (stored-formats.md, History).

A *record* describes one finished job. A *batch* is the value of one key: a header, and many records
as compressed JSON. The batches of a queue are numbered like the bytes of an endless file, so the
*offset* of a batch is the size of all batches before it.

Any client may have written the keys, so nothing that is read from them is trusted.
"""

import json
import re
import struct
import zlib
from collections.abc import Sequence
from typing import Any, NamedTuple

from raftnet.client.values.storedsteps import Entries
from raftnet.client.values.timelines import UNREADABLE, excerpt, timeline
from raftnet.input.jsonbounds import parse_json
from raftnet.wire.reservedkeys import HISTORY

MESSAGE_BYTES = 300  # a record has this much of the start of its message
SIZE_DEFAULT = 16 * 2**20  # of a queue's history
SIZE_MIN = 2**20
STEPS_MAX = 500  # a record has the newest steps of its workflow

_FORMAT = 1
_HEADER = struct.Struct(">B5Q")  # the format, and the fields of Header
_KEY_BYTES = 400  # the memory that a node needs for a key, beside its value
_TEXT_BYTES_MAX = 2**21  # of a batch's JSON; pools write far less
_OFFSET_MAX = 16**12 - 1
_NAME = re.compile(HISTORY.name_pattern.encode())
_TIME_MAX_S = 1e11
_encode_json = json.JSONEncoder(
    ensure_ascii=False, check_circular=False, separators=(",", ":")
).encode


class Step(NamedTuple):
    """A step or wait of a finished workflow. The times are None if its worker has stored none."""

    kind: str
    name: str
    state: str  # "done", "timed out", or "unfinished" for a wait that was still open
    started: float | None  # a Unix time
    seconds: float | None
    children: int  # of a gather


class Record(NamedTuple):
    """A finished job. Times are by the pool's clock, and those of events are Unix times."""

    id: int
    task: str  # empty if the pool runs a plain function
    message: str  # the start of the message; bytes that are not UTF-8 are lone surrogates
    size: int  # of the whole message
    group: str
    outcome: str  # "done", "failed", "cancelled" or "skipped"
    reason: str  # why it has failed
    attempts: int
    pool: str
    sent_ms: int  # when it was enqueued; 0 if the nodes did not say
    ended_ms: int
    duration_us: int  # of the last attempt, or of a workflow's last run
    steps: Sequence[Step] = ()
    steps_omitted: int = 0


_RECORD_TYPES = (int, str, str, int, str, str, str, int, str, int, int, int, list, int)


class Header(NamedTuple):
    """The facts about a batch that can be read without decompressing it."""

    first_ms: int  # when its first job ended
    last_ms: int
    lowest_id: int
    highest_id: int
    kept_ms: int  # the time to live of its key


class Batch(NamedTuple):
    """One key of a history, with its offset, and the key's version and value."""

    offset: int
    version: int
    value: bytes

    @classmethod
    def of(cls, name: bytes, version: int, value: bytes) -> Batch | None:
        """Return the batch in a key whose last part is `name`, or None if no batch has such a
        name."""
        if not _NAME.fullmatch(name):
            return None
        offset = _OFFSET_MAX - int(name, 16)  # names count down, so that the newest is listed first
        return cls(offset, version, value)

    @property
    def end(self) -> int:
        """The offset of the next batch."""
        return self.offset + size_of(self.value)

    @property
    def header(self) -> Header | None:
        """The batch's header, or None if the value is damaged or has the format of a later
        release."""
        if len(self.value) < _HEADER.size or self.value[0] != _FORMAT:
            return None
        _format, *fields = _HEADER.unpack_from(self.value)
        header = Header(*fields)
        if not header.first_ms <= header.last_ms <= 1000 * _TIME_MAX_S:
            return None
        return header


def key_of(queue: str, offset: int) -> str:
    """Return the key of a batch. The names count down, so that a listing starts with the newest."""
    return HISTORY.key(queue, f"{_OFFSET_MAX - offset:012x}")


def size_of(value: bytes) -> int:
    """Return the bytes that a batch with this value counts towards the size of its history: the
    value, and a node's memory for its key."""
    return len(value) + _KEY_BYTES


def encode_batch(records: list[Record], kept_ms: int) -> bytes:
    """Return the value of a batch with these records."""
    ids = [record.id for record in records]
    ends_ms = [record.ended_ms for record in records]
    header = Header(min(ends_ms), max(ends_ms), min(ids), max(ids), kept_ms)
    return _HEADER.pack(_FORMAT, *header) + zlib.compress(as_stored(records), level=1)


def as_stored(value: object) -> bytes:
    """Return a value as the JSON that batches contain."""
    return _encode_json(value).encode("utf-8", "surrogatepass")


def text_of(value: bytes) -> bytes:
    """Return the JSON in the value of a batch, or b"" if it cannot be decompressed."""
    try:
        return zlib.decompressobj().decompress(value[_HEADER.size :], _TEXT_BYTES_MAX)
    except zlib.error:
        return b""


def decode_records(text: bytes) -> list[Record]:
    """Return the records in the JSON of a batch, or an empty list if it is damaged."""
    try:
        return [_decode_record(fields) for fields in parse_json(text)]
    except UNREADABLE:
        return []


def _decode_record(fields: list[Any]) -> Record:
    """Return the Record for a JSON array. Raises one of UNREADABLE if any field is invalid."""
    record = Record(*fields)
    if tuple(map(type, record)) != _RECORD_TYPES:
        raise ValueError("a field has the wrong type")
    numbers = (record.id, record.size, record.attempts, record.steps_omitted, record.duration_us)
    if min(numbers) < 0 or max(numbers) >= 2**64:
        raise ValueError("a number is out of range")
    _checked_time(record.sent_ms / 1000)
    _checked_time(record.ended_ms / 1000)
    if record.steps:
        return record._replace(steps=[_decode_step(Step(*step)) for step in record.steps])
    return record


def _decode_step(step: Step) -> Step:
    """Return a stored step with its texts shortened and its numbers checked."""
    return Step(
        excerpt(step.kind),
        excerpt(step.name),
        excerpt(step.state),
        _checked_time(step.started),
        _checked_time(step.seconds),
        int(step.children),
    )


def _checked_time(seconds: float | None) -> float | None:
    if seconds is not None and not 0 <= seconds <= _TIME_MAX_S:
        raise ValueError("a time is out of range")
    return seconds


def _without_results(entries: Entries) -> Entries:
    """Return a copy of a workflow's stored state without the results of its steps. A history does
    not show them, and formatting large ones for the timeline is slow."""
    copy = dict(entries)
    for name in copy:
        if name.startswith("step "):
            copy[name] = [None]  # a step's entry is a list that begins with its result
    return copy


def steps_of(entries: Entries, now: float) -> list[Step]:
    """Return the steps of a workflow that has ended, from its stored state `entries`. Returns an
    empty list if that state is damaged."""
    try:
        # The history shows no results. `now` tells whether a sleep was still unfinished.
        rows = timeline(_without_results(entries), now).values()
    except UNREADABLE:
        return []
    steps = []
    for row in rows:
        state = row["state"]
        if state == "waiting":
            state = "unfinished"
        children = row.get("count", 0)  # only a "gather", a wait for child jobs, has a count
        steps.append(
            Step(row["kind"], row["name"], state, row["started"], row["seconds"], children)
        )
    return steps
