"""Snapshots that refer to pages. Random histories are in paging/test_paging_histories.py."""

import unittest
import zlib
from types import SimpleNamespace

from raftnet.config import WireConfig
from raftnet.machine.paging.page import PagedBody
from raftnet.machine.paging.pager import Pager
from raftnet.machine.snapshot.state import StateLoader, encode_state
from tests.machine.paging.test_paging import Scratch, held_bodies


def encode_with_pages(machine):
    """Return the pieces of a state that refers to pages, and the bytes of each page."""
    extents = []
    pieces = list(encode_state(machine, extents=extents))
    by_extent = {id(body.page.extent): body.page for body in held_bodies(machine)
                 if isinstance(body, PagedBody)}
    pages = [by_extent.pop(id(extent)) for extent in extents]
    return pieces, [bytes(page.data or page.load(page)) for page in pages]


def extents_of(pages):
    return [SimpleNamespace(number=number, data=page, size=len(page))
            for number, page in enumerate(pages)]


def loader_after(pieces, like, pager=None):
    wire = WireConfig(message_bytes_max=like.executor.message_bytes_max,
                      result_bytes_max=like.executor.result_bytes_max)
    loader = StateLoader(like._config, wire, pager)
    for piece in pieces:
        loader.feed(piece)
    return loader


def copy_with_pages(machine, pager, adopts=False):
    """Return a copy and its number of pages. If it `adopts` them, its page files are in memory."""
    pieces, pages = encode_with_pages(machine)
    if not adopts:
        pieces += [page + b"\0" for page in pages]
        return loader_after(pieces, machine, pager).finish(), len(pages)
    loader = loader_after(pieces, machine, Pager(pager._config, Scratch()))
    loader.adopt(extents_of(pages))
    for page, _, _ in loader._pages._rows:
        if hasattr(page, "checksum"):
            page.checksum = zlib.crc32(page.extent.data)
    return loader.finish(), len(pages)


if __name__ == "__main__":
    unittest.main()
