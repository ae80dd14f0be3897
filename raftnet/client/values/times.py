"""The three forms of a time argument: a number of seconds, a text such as "5m", or a timedelta."""

from datetime import datetime, timedelta
from time import time as wall_clock

from raftnet.errors import MalformedError
from raftnet.input.quantities import read_time
from raftnet.input.quoting import shown

Time = float | str | timedelta
FORMS = 'a non-negative number of seconds, a string such as "5m", or a timedelta'


def to_seconds(time: Time | datetime, what: str) -> float:
    """Convert a time argument to seconds. The caller checks the range.

    `time` is a number of seconds of any numeric type, a string such as "5m", or a timedelta. False
    counts as 0, but True is refused. `what` is the argument's name. If that is "delay" or
    "delay_s", `time` may also be the datetime at which the delay ends, with a time zone. Raises
    MalformedError for anything else.
    """
    if isinstance(time, (float, int)) and time is not True:  # wait_s=True does not mean 1 s
        return time
    if isinstance(time, timedelta):
        return time.total_seconds()
    if isinstance(time, str):
        try:
            return read_time(time)
        except MalformedError as error:
            raise MalformedError(f"{what}: {error}") from error
    if isinstance(time, datetime) and what in ("delay", "delay_s"):
        if time.utcoffset() is None:
            raise MalformedError(
                f"{what}: {time} has no time zone: add one with tzinfo=, or call "
                ".astimezone() if it is local time"
            )
        return max(time.timestamp() - wall_clock(), 0.0)
    if hasattr(time, "__float__") and time is not True:  # such as a Decimal or a Fraction
        return float(time)
    raise MalformedError(f"{what} must be {FORMS}, not {shown(time)}")
