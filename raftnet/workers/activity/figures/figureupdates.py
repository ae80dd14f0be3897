"""Updates of a pool's figures (stored-formats.md, Figures).

*Figures* are the statistics that a worker pool publishes in a key for each of its queues. Large
figures have two keys. The *totals* are a value as in poolfigures.py, and are written seldom. The
*update* has the running jobs, and the attempts that have ended since those totals.
"""

import struct
import zlib
from typing import NamedTuple

from raftnet.limits import WireConfig
from raftnet.workers.activity.figures.poolfigures import Record, TaskFigures, decode

_MARK = b"update"
_HEADER = struct.Struct(">6s8sI")  # the mark, the pool's id, and the CRC-32 of the totals
_DOCUMENT_BYTES_MAX = 2 * WireConfig().message_bytes_max


class StoredValue(NamedTuple):
    """A key of a pool, and the time since it was written."""

    key: bytes
    value: bytes
    age_s: float


def header_of(key: bytes, totals: bytes) -> bytes:
    """Return the bytes with which each update of these totals begins. `key` is the key of the
    totals. The checksum lets a reader tell which totals an update belongs to."""
    pool_id = key.rpartition(b"/")[2]
    return _HEADER.pack(_MARK, pool_id, zlib.crc32(totals))


def encode_update(header: bytes, document: bytes) -> bytes:
    """Return the value of an update: the result of `header_of`, and the compressed JSON."""
    return header + zlib.compress(document)


def decode_records(values: list[StoredValue]) -> list[Record]:
    """Return a record for each pool among the keys of one queue: its totals, with their update
    applied. An update that belongs to other totals is ignored."""
    # An update begins with a header that identifies its totals. Index the updates by that header.
    updates = {
        stored.value[: _HEADER.size]: stored for stored in values if stored.value.startswith(_MARK)
    }
    records = []
    for stored in values:
        record = decode(stored.key, stored.value, stored.age_s)
        if record is None:  # not totals: an update, or a value that no pool has written
            continue
        expected_header = header_of(stored.key, stored.value)  # computed from the totals
        update = updates.get(expected_header)
        if update is not None:
            changes = decode(stored.key, _document_in(update.value), update.age_s)
            if changes is not None:
                record = _updated(record, changes)
        records.append(record)
    return records


def _document_in(update: bytes) -> bytes:
    """Return an update's JSON. It is incomplete if the value is damaged or too large."""
    try:
        return zlib.decompressobj().decompress(update[_HEADER.size :], _DOCUMENT_BYTES_MAX)
    except zlib.error:
        return b""


def _updated(totals: Record, changes: Record) -> Record:
    """Return the totals with an update applied. The update's counts are added, and its other fields
    replace those of the totals. The tasks of `totals` are changed in place."""
    for task, changed in changes.tasks.items():
        figures = totals.tasks.setdefault(task, TaskFigures())
        figures.add(changed)
        # `recent` is the histogram of recent durations. An update usually leaves it empty, and its
        # new durations are then added. Once old attempts have dropped out, it has the whole
        # histogram.
        if changed.recent:
            figures.recent = changed.recent
        else:
            figures.recent = figures.recent + changed.durations
        figures.reasons = changed.reasons
        figures.blocks_ticks = changed.blocks_ticks  # whether a failed job holds up a schedule
        figures.failed_ids = changed.failed_ids
        figures.states = changed.states
    pool_info = changes.pool  # the pool's current state and running jobs
    return Record(totals.queue, pool_info, totals.tasks)
