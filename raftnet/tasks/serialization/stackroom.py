"""Keeps the cost of a recursive conversion independent of its depth.

CPython allocates frames in chunks of 16 KiB, and frees a chunk as soon as it is empty. A loop that
runs at the end of a chunk therefore maps and unmaps memory for every call, which makes it many
times slower. A frame of just over 256 KiB gets a chunk of 512 KiB, with room for all deeper frames.
"""

from collections import abc
from typing import Any

from raftnet.tasks.serialization.roundtrip import ATOMS, parts_of

_PARTS_MAX = 100        # for a smaller value, the chunk costs more than it can save


def is_large(value: Any) -> bool:
    """Return whether the value has so many parts that its conversion should use `call`."""
    left = [value]
    for each in left:
        if type(each) not in ATOMS:
            parts = each.values() if type(each) is dict else parts_of(each)
            if len(left) + len(parts) > _PARTS_MAX:
                return True
            left += parts
    return False


def call(function: abc.Callable[..., Any], *args: Any) -> Any:
    """Call the function from a large frame."""
    return function(*args)


call.__code__ = call.__code__.replace(co_stacksize=32_768)
