"""Tells the atomic blocks of a test from those of the code under test.

A *test block* is an atomic block that a TestCase has opened, or that encloses `app.testing()`. It
never commits, so no call waits for it. The outermost block inside it counts as the transaction.
"""

import contextlib
from collections.abc import Iterator
from typing import Any

from raftnet.tasks.integrations.databases import used_connections

_blocks_around_testing: list[Any] = []


@contextlib.contextmanager
def testing() -> Iterator[None]:
    """Treat the atomic blocks that are open now as test blocks."""
    earlier_block_count = len(_blocks_around_testing)
    for connection in used_connections():
        _blocks_around_testing.extend(connection.atomic_blocks)
    try:
        yield
    finally:
        del _blocks_around_testing[earlier_block_count:]


def is_test_block(block: Any) -> bool:
    return block._from_testcase or block in _blocks_around_testing


def has_only_test_blocks(connection: Any) -> bool:
    return all(map(is_test_block, connection.atomic_blocks))
