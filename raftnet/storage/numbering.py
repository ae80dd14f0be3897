"""Chooses the number from which a restored cluster counts (storage.md, Counters after a restore).

Message ids, delivery numbers and key versions must not repeat after a restore. A backup does not
show how far the old cluster counted afterwards, or whether the backup was restored before. So the
number comes from the wall clock (wire/counters.py).
"""

import os
import time
from typing import NamedTuple

from raftnet.errors import StorageError
from raftnet.wire import counters

_NUMBERS_PER_INDEX = 8  # so log indexes stay below 2^45 while numbers stay below 2^48
_DAY_S = 86_400
# The plausible age of a backup file.
_PLAUSIBLE_AGE_S_MIN = -_DAY_S  # a copied file's date may be off by a time zone
_PLAUSIBLE_AGE_S_MAX = 365 * _DAY_S
_RESTORE_AGAIN = "stop this node, set the clock, and restore again into a new data directory"


class Numbering(NamedTuple):
    """The point at which a restored cluster continues counting."""

    number: int  # the first message id, delivery and key version
    log_index: int  # the index of the restored snapshot
    warning: str  # why numbers may repeat all the same; empty if nothing suggests that


def choose_numbering(path: str, highest_number: int, last_index: int) -> Numbering:
    """Return the numbering for a restore of the backup at `path`.

    `highest_number` is the backup's highest counter, and `last_index` is its last log index.

    Raises StorageError if the clock cannot be right, or if no numbers are left.
    """
    now_s = time.time()
    clock_text = f"this machine's clock shows {_date(now_s)}"
    number = counters.number_at(now_s)
    if number is None:
        raise StorageError(
            f"{clock_text}, but --restore needs {counters.DATES} to choose unused ids "
            "and fencing tokens: set the clock and restore again"
        )
    # The new log index is derived from the number too, and must be above `last_index`.
    highest_used = max(highest_number, (last_index + 1) * _NUMBERS_PER_INDEX)
    written_s = os.path.getmtime(path)
    warning = ""
    if number <= highest_used:
        # The clock is behind the backup's counters. That is not an error, because the clock of an
        # earlier restore may have been ahead. The old cluster may have counted on after the
        # backup, so skip ahead by as many numbers as the clock gives out in one day.
        number = highest_used + counters.NUMBERS_PER_DAY
        if number >= counters.NUMBER_LIMIT:
            raise StorageError(
                f"{path}: its counters have reached {highest_used}, too close to the limit "
                "of 2^48: restore an older backup"
            )
        warning = (
            f"ids and fencing tokens may repeat: {clock_text}, but the counters in {path} are "
            f"ahead of that date; if the clock is wrong, {_RESTORE_AGAIN}"
        )
    elif not _PLAUSIBLE_AGE_S_MIN <= now_s - written_s <= _PLAUSIBLE_AGE_S_MAX:
        warning = (
            f"{clock_text}, but {path} was written {_date(written_s)}. A wrong clock can make "
            f"ids and fencing tokens repeat; if the clock is wrong, {_RESTORE_AGAIN}"
        )
    return Numbering(number, number // _NUMBERS_PER_INDEX, warning)


def _date(seconds: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(seconds))
