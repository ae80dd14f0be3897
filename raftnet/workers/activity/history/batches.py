"""Adding batches to a queue's history of finished jobs, and trimming it (records.py).

A *batch* is one key with the records of many jobs. Its *offset* is the size of all earlier batches,
and its `end` is the offset of the next batch. The keys sort from the newest batch to the oldest.

All worker pools of a queue append to the same history. Each reads the newest batch, and writes
after it on the condition that no other pool was faster. So the offsets alone tell which batches are
beyond the size limit, whichever pool has written them.
"""

from typing import NamedTuple

from raftnet.client.calls import cluster, keys
from raftnet.client.calls.execute import execute
from raftnet.client.calls.operation import Steps, pause
from raftnet.client.calls.state import CallerState
from raftnet.client.values.checks import queue_name, to_bytes
from raftnet.errors import ErrorCode, RefusedError, StateRefusedError
from raftnet.wire.commands import Status
from raftnet.wire.reservedkeys import HISTORY
from raftnet.wire.slots import slot_of
from raftnet.workers.activity.history.records import (
    Batch,
    decode_records,
    encode_batch,
    key_of,
    size_of,
    text_of,
)

_TRIES_MAX = 30  # the attempts to append, while other pools are faster
_TRIM_COUNT = 200  # batches in one request
_SMALL_BYTES = 4096  # two batches are merged if together they have at most this size
# A batch takes new records only for this fraction of its time to live.
_MERGE_WINDOW_FRACTION = 0.01
# The leader's status has these words while memory or disk space is short, in every release.
_SHORT_OF_ROOM = "enqueues and puts"


class Page(NamedTuple):
    """Some batches of a history, the newest first."""

    batches: list[Batch]
    after: bytes | None  # the key after which more follow; None at the end of the history


def read_page(queue: str, after: str | bytes, limit: int, local: str | None = None) -> Steps[Page]:
    """Return up to `limit` batches after the key `after`. Keys that are not batches are skipped, so
    the page is empty only at the end of the history."""
    prefix = to_bytes(HISTORY.key(queue))
    while True:
        has_more, rows = yield keys.page(prefix, after, limit, local)
        batches = []
        for key, version, value in rows:
            batch = Batch.of(key.removeprefix(prefix), version, value)
            if batch is not None:
                batches.append(batch)
        if not (has_more and rows):
            return Page(batches, None)
        last_key, _, _ = rows[-1]
        if batches:
            return Page(batches, last_key)
        after = last_key


def read_newest(queue: str, local: str | None = None) -> Steps[Batch | None]:
    """Return the newest batch of a queue, or None if it has no history."""
    page = yield from read_page(queue, after=b"", limit=1, local=local)
    if page.batches:
        return page.batches[0]
    return None


def append(
    caller: CallerState, queue: str, values: list[bytes], kept_ms: int, pause_s: float
) -> Steps[None]:
    """Add the encoded batches in `values` to a queue's history, with the time to live `kept_ms`.
    Each time that another pool is faster, wait `pause_s` longer before the next try.

    Raises RefusedError with FULL as soon as the nodes warn that their memory or disk space is
    short. At that level, the nodes themselves would still accept the write.
    """
    # This read also makes the client find the queue's shard, which `_check_room` needs.
    newest = yield from read_newest(queue)
    yield from _check_room(caller, queue)
    tries = 0
    while True:
        try:
            yield from _append_after(caller, queue, newest, values, kept_ms)
            return
        except StateRefusedError as error:
            tries += 1
            if error.status != Status.CONFLICT or tries == _TRIES_MAX:
                raise
        yield pause(tries * pause_s)
        newest = yield from read_newest(queue)


def _check_room(caller: CallerState, queue: str) -> Steps[None]:
    """Raise RefusedError if the leader of the queue's shard warns about memory or disk space."""
    nodes = caller.client_state.routes.owner_of(slot_of(queue_name(queue)))
    leader = yield cluster.leader_status()._replace(nodes=nodes)
    if _SHORT_OF_ROOM in leader.note:  # the note has the leader's warnings, as text
        raise RefusedError(
            ErrorCode.FULL, "the nodes are short of memory or disk space: see `raftnet why`"
        )


def _append_after(
    caller: CallerState, queue: str, newest: Batch | None, new_batches: list[bytes], ttl_ms: int
) -> Steps[None]:
    """Append the encoded `new_batches` to the history, whose last batch is `newest`. A small one
    may be merged into `newest` instead. Raises StateRefusedError with CONFLICT if another pool has
    appended since `newest` was read."""
    offset = 0
    if newest is not None:
        merged = _merged(newest, new_batches, ttl_ms)
        if merged is not None:
            unchanged = {"version": newest.version}
            yield keys.put(key_of(queue, newest.offset), merged, ttl_ms / 1000, unchanged)
            return
        offset = newest.end

    conditions = []
    puts = []
    for value in new_batches:
        key = key_of(queue, offset)
        conditions.append({"kv": key, "absent": True})
        puts.append({"put": key, "value": value, "ttl": ttl_ms / 1000})
        offset += size_of(value)
    yield execute(caller, puts, conditions)


def _merged(newest: Batch, new_batches: list[bytes], ttl_ms: int) -> bytes | None:
    """Return `newest` with the records of the encoded `new_batches` added, or None if those batches
    need keys of their own. `ttl_ms` is the time to live of the new records.

    Without merging, a quiet queue would need a key for each job, and ten times the memory.
    """
    if len(new_batches) > 1 or len(newest.value) + len(new_batches[0]) > _SMALL_BYTES:
        return None
    if newest.header is None or newest.header.kept_ms != ttl_ms:
        return None
    earlier = decode_records(text_of(newest.value))
    later = decode_records(text_of(new_batches[0]))
    if not (earlier and later):  # a damaged batch decodes as empty
        return None
    # A merge renews the time to live of the earlier records too. To limit that, a batch takes new
    # records only for a short time after its first job has ended.
    if later[-1].ended_ms > newest.header.first_ms + _MERGE_WINDOW_FRACTION * ttl_ms:
        return None
    return encode_batch(earlier + later, ttl_ms)


def trim(caller: CallerState, queue: str, bytes_max: int) -> Steps[None]:
    """Delete the oldest batches, as far as the history exceeds its size limit."""
    newest = yield from read_newest(queue)
    if newest is None or newest.end <= bytes_max:
        return
    # Delete each batch whose offset is below `newest.end - bytes_max`. Lower offsets sort later, so
    # list the keys that follow the key for that offset.
    after: str | bytes | None = key_of(queue, newest.end - bytes_max)
    while after is not None:
        page = yield from read_page(queue, after, _TRIM_COUNT)
        deletes = [{"delete": key_of(queue, batch.offset)} for batch in page.batches]
        if deletes:
            yield execute(caller, deletes, when=None)
        after = page.after
