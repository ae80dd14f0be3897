"""Broken variants of paging.

As in broken_raft.py, each function turns the real code into the broken one.
"""

from unittest.mock import patch

from raftnet.errors import StorageError
from raftnet.machine.paging.pagestore import PageStore
from raftnet.storage import pagefiles
from tests.simulation.breaking import Variant, wrapped
from tests.simulation.broken_jobs import CALM, RUN_MS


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


def _variant(name: str, broken: str, make_patch) -> Variant:
    return Variant(name, broken, lambda: [make_patch()], run_ms=RUN_MS, profile=CALM,
                   tiny_pages=True)


VARIANTS = [
    _variant("page checksum not checked", "a page with a flipped bit is delivered",
             lambda: patch.object(pagefiles, "verified", lambda data, *_: data)),
    _variant("page dropped after a failed write", "its bodies are neither in memory nor in a file",
             lambda: wrapped(PageStore, "_write", _drops_unwritten_pages)),
    _variant("failed page read ignored", "the node continues with zeros in place of the bodies",
             lambda: wrapped(PageStore, "load", _ignores_errors))]
