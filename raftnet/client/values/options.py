"""The values of a message's options: a due time as the delay, and ids as `group` or `dedup`."""

import sys
import time
from datetime import datetime
from typing import TYPE_CHECKING

from raftnet.client.values.times import Time
from raftnet.config import MachineConfig
from raftnet.errors import MalformedError
from raftnet.input.quoting import shown

Delay = Time | datetime
if TYPE_CHECKING:
    from uuid import UUID  # slow to load
    Tag = str | bytes | int | UUID
else:
    Tag = str | bytes | int


def time_until(delay: Delay) -> Time:
    """Return the seconds until a datetime, which are 0 if it has passed, and any other delay
    unchanged. Raises MalformedError for a naive datetime."""
    if not isinstance(delay, datetime):
        return delay
    if delay.utcoffset() is None:
        raise MalformedError(f"the due time {delay} has no time zone: add one with tzinfo=, or "
                             "call .astimezone() if it is local time")
    return max(delay.timestamp() - time.time(), 0.0)


def is_due_time(delay: object) -> bool:
    """Return whether the delay is a datetime."""
    return isinstance(delay, datetime)


def fixed_delay(delay: Delay) -> Time:
    """Return a valid delay that identifies a datetime and never changes. A resume token is derived
    from the command with this delay, because the real one is shorter when the call is repeated."""
    longest_s = MachineConfig().delay_ms_max / 1000
    return delay.timestamp() % longest_s if isinstance(delay, datetime) else delay


def tag_text(tag: Tag, what: str) -> str | bytes:
    """Return a group or a deduplication id as text or bytes. Raises MalformedError."""
    if isinstance(tag, (str, bytes)):
        return tag
    if isinstance(tag, int) and not isinstance(tag, bool) and tag.bit_length() < 1024:
        return str(int(tag))        # a longer number is invalid, and str() may refuse it
    if isinstance(tag, getattr(sys.modules.get("uuid"), "UUID", ())):
        return str(tag)
    raise MalformedError(f"{what} must be a string, an integer or a UUID, not {shown(tag)}")
