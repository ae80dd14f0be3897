"""The events that a watch yields."""

from typing import Any, Final, Literal, NamedTuple

from raftnet.client.values.payloads import read_json
from raftnet.wire.watches import decode_sizes

PUT: Final = "put"
DELETED: Final = "deleted"
EXPIRED: Final = "expired"
SIZE: Final = "size"
GONE: Final = "gone"
SYNCED: Final = "synced"


class WatchEvent(NamedTuple):
    """An event of a watch. `type` is "put", "deleted" or "expired" for a key, "size" for a queue,
    "gone" if changes were missed, or "synced" when a listing of a watch with `current` is complete.
    `name` is the key or queue as bytes; for "gone" and "synced", it is the watched name. `version`
    is the key's version, or a queue's number of ready messages. `index` is the log index from which
    a new watch continues after this event. `value` is the value of a "put", as bytes. `listed` is
    true for a "put" that reports an existing key instead of a change.

    After "gone", discard the keys that you know. A *listing* follows, with a "put" for each key.
    """

    type: Literal["put", "deleted", "expired", "size", "gone", "synced"]
    name: bytes
    version: int
    index: int  # type: ignore[assignment]  # hides the method tuple.index
    value: bytes
    listed: bool = False

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode("utf-8", "surrogateescape")

    def json(self) -> Any:
        """Return the value, decoded as JSON. Raises MalformedError if it is not JSON."""
        return read_json(self.value, "the value")

    @property
    def sizes(self) -> tuple[int, int, int]:
        """For a "size" event: the numbers of leased and of delayed messages, and the bytes of the
        ready messages."""
        return decode_sizes(self.value)
