"""Broken variants of paging.

As in broken_raft.py, each function turns the real code into the broken one.
"""

from unittest.mock import patch

from raftnet.errors import DamagedError, StorageError
from raftnet.machine.paging.pagestore import PageStore
from raftnet.node.repair import donor
from raftnet.node.repair.fetcher import Fetcher
from raftnet.node.snapshots import capture
from raftnet.storage import currentfiles, opening, pagefiles
from raftnet.storage.pagefiles import PageFiles
from raftnet.storage.snapshot import SnapshotFile
from tests.tools.simulation.breaking import Variant, wrapped
from tests.tools.simulation.broken_jobs import CALM, RUN_MS

_QUICK = {"delay_ms": 5, "jitter_ms": 5}
_POWER = (_QUICK, 800, ("power loss",))
_FAILING = (_QUICK, 1_000, ("failing disk", "backup", "backup"))
_DAMAGE = (_QUICK, 1_000, ("page damage",))
_BACKLOG_DAMAGE = (_QUICK, 600, ("page damage", "backlog"))
_BEHIND = (_QUICK, 800, ("left behind",))
_SMALL = {"log_bytes_min": 4_000, "log_per_snapshot": 0, "retry_ms": 500}


def _drops_unwritten_pages(real):
    def _write(store):
        real(store)
        while store._unwritten:
            if (page := store._unwritten.popleft()[0]()) is not None:
                page.data = None

    return _write


def _ignores_errors(real):
    def load(store, page):
        try:
            return real(store, page)
        except StorageError:
            return bytes(page.ends[-1])

    return load


def _skips(operation):
    def make(real):
        def sync_pages(disk, numbers):
            with patch.object(disk, operation, lambda *_: None):
                real(disk, numbers)

        return sync_pages

    return make


def _only_fails(real):
    def sync_pages(disk, numbers):
        try:
            real(disk, numbers)
        except StorageError as error:
            raise StorageError(str(error)) from None

    return sync_pages


def _newest_only(real):
    return lambda files, indexes: real(files, sorted(indexes)[-1:])


def _ignores_pins(real):
    def _free(files, lives):
        with patch.object(files, "_pins", {}):
            real(files, lives)

    return _free


def _unsynced(real):
    def write_referring(disk, name, places):
        with patch.object(SnapshotFile, "sync", lambda _: None):
            real(disk, name, places)

    return write_referring


def _gives_up(real):
    def _check_pages(disk, snapshot):
        if damaged := real(disk, snapshot):
            raise DamagedError(next(iter(damaged.values())))
        return damaged

    return _check_pages


def _unverified(real):
    def read_intact(bodies, _):
        with patch.object(pagefiles, "verified", lambda data, *_: data):
            return real(bodies, ())

    return read_intact


def _silent_while_stalled(real):
    return lambda self, *frame: None if self._state.is_stalled else real(self, *frame)


def _durable(name: str, broken: str, profile: tuple, make_patch, run_ms: int = RUN_MS) -> Variant:
    """A worker brings the cluster to the state version whose snapshots refer to pages."""
    return Variant(
        name,
        broken,
        lambda: [make_patch()],
        run_ms=run_ms,
        profile=profile,
        limits=_SMALL,
        workers=1,
        tiny_pages=True,
    )


def _variant(name: str, broken: str, make_patch) -> Variant:
    return Variant(
        name, broken, lambda: [make_patch()], run_ms=RUN_MS, profile=CALM, tiny_pages=True
    )


# fmt: off
VARIANTS = [
    _variant("page checksum not checked", "a page with a flipped bit is delivered",
             lambda: patch.object(pagefiles, "verified", lambda data, *_: data)),
    _variant("page dropped after a failed write", "its bodies are neither in memory nor in a file",
             lambda: wrapped(PageStore, "_write", _drops_unwritten_pages)),
    _variant("failed page read ignored", "the node continues with zeros in place of the bodies",
             lambda: wrapped(PageStore, "load", _ignores_errors)),
    _durable("page not synced before its snapshot", "the snapshot refers to pages in the cache",
             _POWER, lambda: wrapped(capture, "sync_pages", _skips("sync"))),
    _durable("page file's name not synced", "a power loss keeps the snapshot, but not the file",
             _POWER, lambda: wrapped(capture, "sync_pages", _skips("sync_directory"))),
    _durable("failed page sync retried", "the next snapshot refers to pages that were dropped",
             _FAILING, lambda: wrapped(capture, "sync_pages", _only_fails)),
    _durable("received pages not synced", "the installed snapshot refers to pages in the cache",
             _BEHIND, lambda: wrapped(currentfiles, "write_referring", _unsynced)),
    _durable("page freed too early", "a dead page is freed although a snapshot refers to it",
             CALM, lambda: wrapped(PageFiles, "_free", _ignores_pins)),
    _durable("pages released at the next order", "the next snapshot may never replace theirs",
             CALM, lambda: wrapped(PageFiles, "release_except", _newest_only)),
    _durable("pinned pages never freed", "the pages of old snapshots fill the disk", CALM,
             lambda: patch.object(PageFiles, "release_except", lambda *_: None), 4_000),
    _durable("suspect pages not verified", "a node with a damaged page stops again and again",
             _DAMAGE, lambda: patch.object(SnapshotFile, "damaged_pages", lambda _: {})),
    _durable("identity given up for a page", "a node with a damaged page sets all its files aside",
             _DAMAGE, lambda: wrapped(opening, "_check_pages", _gives_up)),
    _durable("unverified body supplied", "a repair copies the damage of another node",
             _BACKLOG_DAMAGE, lambda: wrapped(donor, "read_intact", _unverified)),
    _durable("stalled node supplies nothing", "damaged nodes wait for each other", _BACKLOG_DAMAGE,
             lambda: wrapped(donor.Donor, "asked", _silent_while_stalled)),
    _durable("no snapshot fetched", "a node waits for bodies that the others have consumed",
             _DAMAGE, lambda: patch.object(Fetcher, "snapshot", lambda *_: ()))]
# fmt: on
