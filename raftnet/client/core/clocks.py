"""The clocks that the client library goes by, in seconds."""

import functools
import time

_CLOCK = getattr(time, "CLOCK_BOOTTIME", None)

# Never goes back, and counts suspension where the system has such a clock.
clock = time.monotonic if _CLOCK is None else functools.partial(time.clock_gettime, _CLOCK)
_WALL_CLOCK_AHEAD = time.time() - clock()


def session_clock() -> float:
    """As clock(), for the age of requests: also ahead by any suspension that only the wall clock
    shows (of a virtual machine, or of a laptop whose system has no such clock)."""
    return max(clock(), time.time() - _WALL_CLOCK_AHEAD)
