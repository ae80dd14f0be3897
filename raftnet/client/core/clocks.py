"""The clocks of the client library, in seconds."""

import functools
import time

_CLOCK = getattr(time, "CLOCK_BOOTTIME", None)

# Monotonic, and includes suspension if the system has such a clock.
if _CLOCK is None:
    clock = time.monotonic
else:
    clock = functools.partial(time.clock_gettime, _CLOCK)
_WALL_CLOCK_AHEAD = time.time() - clock()  # the difference at the time of the import


def wall_clock() -> float:
    """Return the Unix time, which shows every suspension, but may be set in either direction."""
    return time.time()


def session_clock() -> float:
    """Return the time by which the age of requests and sessions is measured.

    `clock` may stand still while a virtual machine or a laptop is suspended, but sessions still
    expire. So if the wall clock has advanced further than `clock` since the import, its time is
    used.
    """
    now = clock()
    by_wall_clock = time.time() - _WALL_CLOCK_AHEAD
    if by_wall_clock > now:  # every call gets here, and max() is slower
        return by_wall_clock
    return now
