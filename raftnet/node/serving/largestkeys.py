"""Estimates the memory that keys use, by kind and prefix, for a STATISTICS request.

A large store is sampled at even distances, so the work is bounded. A prefix can be missed only if
it has fewer keys than that distance. Even with the largest values, those keys use less than a fifth
of the memory that all keys need without their values.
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
_SLICE = 250
_FRESH_MS = 10_000  # a table is reused for so long, unless a tenth of the keys has changed
_KEY_BYTES, _EXPIRY_BYTES = 270, 110
_OF_JOB = re.compile(
    rb".+?/(?:(jobs|django|progress)/(?=\d+\Z)|(?:steps|events)/(?=\d))", re.DOTALL
)
_PREFIX = re.compile(rb".[^/:]*[/:]|.\D*", re.DOTALL)


def _group_of(key: bytes, value: bytes) -> tuple[str, bytes]:
    if found := _OF_JOB.match(key):
        return (
            STEP_KEYS if not found[1] else PENDING_KEYS if value == PENDING else RESULT_KEYS
        ), found[0]
    return OTHER_KEYS, found[0] if (found := _PREFIX.match(key)) else key


class LargestKeys:
    """The newest estimate of one node."""

    def __init__(self) -> None:
        self.tables: list[Table] = []
        self._version = self._count = self._at_ms = 0

    def refresh(self, kv: KeyValue, now_ms: int) -> Iterator[bool]:
        """Update `tables` if they are outdated. The keys may change whenever this yields."""
        version, count = kv.version, len(kv.by_key)
        changes = max(abs(version - self._version), abs(count - self._count))
        if changes <= (count // 10 if now_ms < self._at_ms + _FRESH_MS else 0):
            return
        sizes = {kind: Counter[bytes]() for kind in KEY_TABLES}
        counts = {kind: Counter[bytes]() for kind in KEY_TABLES}
        for at, (kind, prefix, size, keys) in enumerate(_samples(kv), 1):
            for row in b"", prefix:
                sizes[kind][row] += size
                counts[kind][row] += keys
            if not at % _SLICE:
                yield True
        self.tables = [
            Table(
                kind,
                KEY_COLUMNS,
                [
                    (row, (size, counts[kind][row]))
                    for row, size in rows.most_common(LARGEST_NAMED + 1)
                ],
            )
            for kind, rows in sizes.items()
            if rows
        ]
        self._version, self._count, self._at_ms = version, count, now_ms


def _samples(kv: KeyValue) -> Iterator[tuple[str, bytes, int, int]]:
    """Yield the kind and prefix of each sample, and the bytes and keys that it represents."""
    step = kv.plain.size // SAMPLE_MAX + 1
    for key in kv.plain_names.every(step):
        if item := kv.plain.get(key):
            size = len(key) + len(item.value) + _KEY_BYTES + _EXPIRY_BYTES * bool(item.expires_ms)
            yield *_group_of(key, item.value), step * size, step
    step = 10 * kv.packed.blocks.size // SAMPLE_MAX + 1  # blocks differ less in size
    for _, block in kv.packed.blocks.every(step):
        yield RESULT_KEYS, block.stem, step * block.memory_bytes, step * len(block.sizes)
