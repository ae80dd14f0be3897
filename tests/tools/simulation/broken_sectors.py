"""Broken variants of how a node notices and repairs damage in its log and snapshot."""

from unittest.mock import patch

from raftnet.errors import CorruptFileError
from raftnet.node.snapshots.scrub import Scrub
from raftnet.storage.store import Store
from tests.tools.simulation.breaking import Variant

_LOST_TAILS = ({}, 1_000, ("lost tail",))
_BAD_SECTORS = ({}, 700, ("bad sector",))


def _give_up(store, file, error):
    raise CorruptFileError(file.path, 0, error)


VARIANTS = [
    Variant(
        "floor does not follow",
        "the floor stays where the last election or compaction put it",
        lambda: [patch.object(Store, "raise_floor", lambda _: None)],
        profile=_LOST_TAILS,
    ),
    Variant(
        "damage ends a running node",
        "a node that finds a bad sector gives up its memory",
        lambda: [patch.object(Store, "mark_damaged", _give_up)],
        profile=_BAD_SECTORS,
    ),
    Variant(
        "unchanged files not read",
        "damage stays until something needs the bytes",
        lambda: [patch.object(Scrub, "tick", lambda _: None)],
        profile=_BAD_SECTORS,
        run_ms=4_000,
    ),
]
