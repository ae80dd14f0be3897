"""Keeps the cost of a recursive conversion independent of its depth.

CPython allocates frames in chunks of 16 KiB, and frees a chunk as soon as it is empty. A loop that
runs at the end of a chunk therefore maps and unmaps memory for every call, which makes it many
times slower. A frame of just over 256 KiB gets a chunk of 512 KiB, with room for all deeper frames.
"""

from collections import abc
from typing import Any

from raftnet.tasks.serialization.contents import ATOMS, parts_of

_SMALL_PARTS_MAX = 100  # for a smaller value, the large chunk costs more than it can save
_LARGE_FRAME_SLOTS = 32_768  # of 8 bytes each


def is_large(value: Any) -> bool:
    """Return whether the value has so many parts that `call_with_room` should convert it."""
    all_parts = [value]
    for part in all_parts:  # the list grows during the loop
        if type(part) in ATOMS:
            continue
        inner_parts: abc.Collection[Any]
        if type(part) is dict:  # a shortcut for speed
            inner_parts = part.values()
        else:
            inner_parts = parts_of(part)
        if len(all_parts) + len(inner_parts) > _SMALL_PARTS_MAX:
            return True
        all_parts += inner_parts
    return False


def call_with_room(function: abc.Callable[..., Any], *args: Any) -> Any:
    """Call the function from a frame that is large enough to get the large chunk."""
    return function(*args)


call_with_room.__code__ = call_with_room.__code__.replace(co_stacksize=_LARGE_FRAME_SLOTS)
