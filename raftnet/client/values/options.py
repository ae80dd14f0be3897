"""The values of a message's options: a due time as the delay, and ids as `group` or `dedup`."""

import sys
from datetime import datetime
from typing import TYPE_CHECKING

from raftnet.client.values.times import Time
from raftnet.errors import MalformedError
from raftnet.input.quoting import shown

Delay = Time | datetime
if TYPE_CHECKING:
    from uuid import UUID  # slow to load

    Tag = str | bytes | int | UUID
else:
    Tag = str | bytes | int


def fixed_delay(delay: object) -> float | None:
    """Return a positive, valid delay that identifies a datetime; None for other values. Resume
    tokens use it, because the real delay is shorter when the call is repeated."""
    return 1 + delay.timestamp() % 1_000_000 if isinstance(delay, datetime) else None


def tag_text(tag: Tag, what: str) -> str | bytes:
    """Return a group or a deduplication id as text or bytes. Raises MalformedError."""
    if isinstance(tag, int) and not isinstance(tag, bool) and tag.bit_length() < 1024:
        return str(int(tag))  # a longer number is invalid, and str() may refuse it
    if isinstance(tag, (str, bytes, getattr(sys.modules.get("uuid"), "UUID", str))):
        return tag if isinstance(tag, (str, bytes)) else str(tag)
    raise MalformedError(f"{what} must be a string, an integer or a UUID, not {shown(tag)}")
