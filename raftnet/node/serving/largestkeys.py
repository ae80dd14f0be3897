"""Estimates the memory that keys use, by kind and prefix, for a STATISTICS request.

A key's *kind* is one of four: a job's result, the mark of a pending job, a workflow's step, or any
other key.

In a large store only every n-th key is sampled, so the work is bounded. A prefix can be missed only
if it has fewer than n keys. That error is small: even with the largest values, those keys use less
than a fifth of the memory that all keys need without their values.
"""

import re
from collections import Counter
from collections.abc import Iterator

from raftnet.machine.contents.kv import KeyValue
from raftnet.wire.jobs import PENDING
from raftnet.wire.largest import (
    KEY_COLUMNS,
    KEY_TABLES,
    LARGEST_NAMED,
    OTHER_KEYS,
    PENDING_KEYS,
    RESULT_KEYS,
    STEP_KEYS,
)
from raftnet.wire.statistics import Table

SAMPLE_MAX = 20_000
_SLICE = 250  # samples between two yields
_FRESH_MS = 10_000  # a table is reused for so long, unless a tenth of the keys has changed
_KEY_BYTES = 270  # the memory of a key, besides its name and value
_EXPIRY_BYTES = 110  # more for a key that expires
# Matches a job's key up to the job's id. Group 1 is set unless it is a workflow's step or event.
_JOB_KEY = re.compile(
    rb".+?/(?:(jobs|django|progress)/(?=\d+\Z)|(?:steps|events)/(?=\d))", re.DOTALL
)
# Matches any other key up to its first / or :, or else up to its first digit.
_PREFIX = re.compile(rb".[^/:]*[/:]|.\D*", re.DOTALL)


def _group_of(key: bytes, value: bytes) -> tuple[str, bytes]:
    """Return the kind of a key, and the prefix under which it is counted."""
    match = _JOB_KEY.match(key)
    if match:
        job_folder = match[1]  # jobs, django or progress; None for a key in steps/ or events/
        if not job_folder:  # a workflow's events count as its steps
            return STEP_KEYS, match[0]
        if value == PENDING:
            return PENDING_KEYS, match[0]
        return RESULT_KEYS, match[0]
    match = _PREFIX.match(key)
    if match:
        return OTHER_KEYS, match[0]
    return OTHER_KEYS, key


class LargestKeys:
    """The newest estimate of one node."""

    def __init__(self) -> None:
        self.tables: list[Table] = []  # for each kind, the prefixes that use the most memory
        # When `tables` was made: the store's count of changes, its number of keys, and the time.
        self._version = 0
        self._count = 0
        self._refreshed_ms = 0

    def refresh(self, kv: KeyValue, now_ms: int) -> Iterator[bool]:
        """Update `tables` if they are outdated.

        This yields a meaningless True after each slice of work, and the keys may change in between.
        Tables that are only a few seconds old are kept unless over a tenth of the keys has changed.
        """
        version = kv.version  # grows by one with each change of a key
        count = len(kv.by_key)
        # A snapshot may have replaced the whole store, so compare both numbers, in both directions.
        changes = max(abs(version - self._version), abs(count - self._count))
        tolerated_changes = 0
        if now_ms < self._refreshed_ms + _FRESH_MS:
            tolerated_changes = count // 10
        if changes <= tolerated_changes:
            return

        # The bytes and the number of keys, by kind and prefix. The prefix b"" has a kind's total.
        sizes = {kind: Counter[bytes]() for kind in KEY_TABLES}
        counts = {kind: Counter[bytes]() for kind in KEY_TABLES}
        for sampled, (kind, prefix, size, key_count) in enumerate(_samples(kv), 1):
            for row_name in (b"", prefix):
                sizes[kind][row_name] += size
                counts[kind][row_name] += key_count
            if sampled % _SLICE == 0:
                yield True

        tables = []
        for kind, size_by_prefix in sizes.items():
            if size_by_prefix:
                largest = size_by_prefix.most_common(LARGEST_NAMED + 1)  # one more for the total
                rows = [(prefix, (size, counts[kind][prefix])) for prefix, size in largest]
                tables.append(Table(kind, KEY_COLUMNS, rows))
        self.tables = tables
        self._version = version
        self._count = count
        self._refreshed_ms = now_ms


def _samples(kv: KeyValue) -> Iterator[tuple[str, bytes, int, int]]:
    """Yield (kind, prefix, bytes, number of keys) for each sample.

    Only every `stride`-th key or block is sampled, so its numbers are multiplied by `stride`. The
    store holds the small results of jobs in blocks of many keys (`packed`), and other keys one by
    one (`plain`).
    """
    key_count = kv.plain.size
    stride = key_count // SAMPLE_MAX + 1
    for key in kv.plain_names.every(stride):
        item = kv.plain.get(key)
        if item:  # the key may have been deleted since the scan began
            size = len(key) + len(item.value) + _KEY_BYTES
            if item.expires_ms:
                size += _EXPIRY_BYTES
            kind, prefix = _group_of(key, item.value)
            yield kind, prefix, stride * size, stride
    # Blocks differ less in size than keys do, so a ten times longer stride suffices.
    block_count = kv.packed.blocks.size
    stride = 10 * block_count // SAMPLE_MAX + 1
    for _, block in kv.packed.blocks.every(stride):
        keys_in_block = len(block.sizes)
        prefix = block.stem  # common to all keys in the block
        yield RESULT_KEYS, prefix, stride * block.memory_bytes, stride * keys_in_block
