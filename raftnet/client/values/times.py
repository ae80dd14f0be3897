"""The three forms of a time argument: a number of seconds, a text such as "5m", or a timedelta."""

from datetime import timedelta

from raftnet.errors import MalformedError
from raftnet.input.quantities import read_time
from raftnet.input.quoting import shown

Time = float | str | timedelta
FORMS = 'a non-negative number of seconds, a string such as "5m", or a timedelta'


def to_seconds(time: Time, what: str) -> float:
    """Return the time in seconds; the caller checks the range. `what` names the argument in the
    MalformedError for anything that is not a time."""
    if isinstance(time, (float, int)):
        return time
    if isinstance(time, timedelta):
        return time.total_seconds()
    if isinstance(time, str):
        try:
            return read_time(time)
        except MalformedError as error:
            raise MalformedError(f"{what}: {error}") from error
    if hasattr(time, "__float__"):
        return float(time)
    raise MalformedError(f"{what} must be {FORMS}, not {shown(time)}")
