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
    """Return a constant stand-in for a delay that is a due time (a datetime), or None for any other
    delay.

    A resume token has a checksum of its request, so a repeated call must encode the same bytes. But
    the delay until a due time shrinks as time passes. So the checksum is computed with this
    stand-in, which depends only on the datetime.
    """
    if not isinstance(delay, datetime):
        return None
    return 1 + delay.timestamp() % 1_000_000  # positive, and short enough to be a valid delay


def tag_text(tag: Tag, what: str) -> str | bytes:
    """Return a group or a deduplication id as text or bytes. Raises MalformedError unless it is a
    string, an integer or a UUID. `what` names the argument in that error."""
    # A number of 1,024 bits is too long for a tag anyway, and str() refuses huge numbers.
    if isinstance(tag, int) and not isinstance(tag, bool) and tag.bit_length() < 1024:
        return str(int(tag))
    if isinstance(tag, (str, bytes)):
        return tag
    # The module uuid is slow to load, and no UUID exists until the program has loaded it.
    uuid_class = getattr(sys.modules.get("uuid"), "UUID", None)
    if uuid_class is not None and isinstance(tag, uuid_class):
        return str(tag)
    raise MalformedError(f"{what} must be a string, an integer or a UUID, not {shown(tag)}")
