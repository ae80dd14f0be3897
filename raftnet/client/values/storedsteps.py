"""The format of a workflow's stored steps (docs/internals/workflows.md)."""

import json
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from raftnet.config import WireConfig
from raftnet.wire.reservedkeys import JobKeys

KEPT_S = 90 * 86_400
VALUE_BYTES_MAX = WireConfig().message_bytes_max
Entries = dict[str, Any]


class Head(NamedTuple):
    """The value of the key `steps`. `tail` is the text that follows the parts, and `written` the
    Unix time at which the oldest part was written."""

    tail: bytes = b"{}"
    parts: int = 0
    written: int = 0

    @classmethod
    def decode(cls, value: bytes) -> "Head":
        """Parse the key's value. Raises ValueError."""
        if not value.startswith(b"parts "):
            return cls(value)
        first_line, _, tail = value.partition(b"\n")
        _, parts, written = first_line.split()
        return cls(tail, int(parts), int(written))

    def encode(self) -> bytes:
        """Return the key's value. With parts it is not JSON, so that a worker of 0.1.0 fails
        instead of repeating the steps."""
        if not self.parts:
            return self.tail
        return b"parts %d %d\n" % (self.parts, self.written) + self.tail

    def entries(self, listing: Iterable[tuple[bytes, int, bytes]]) -> Entries:
        """Return the entries, given the listing of the parts. Raises ValueError."""
        lines = [self.tail]
        if self.parts:
            lines = (self._joined_parts(listing) + self.tail).splitlines()
        entries: Entries = {}
        for line in lines:
            changes = json.loads(line)
            if type(changes) is not dict:
                raise ValueError("they are not a JSON object")
            update(entries, changes)
        return entries

    def _joined_parts(self, listing: Iterable[tuple[bytes, int, bytes]]) -> bytes:
        by_number = {int(key.rpartition(b"/p")[2]): value for key, _, value in listing}
        try:
            return b"".join([by_number[number] for number in range(self.parts)])
        except KeyError:
            raise ValueError("a part has expired or was deleted") from None


def update(entries: Entries, changes: Mapping[str, Any]) -> None:
    """Move each changed entry to the end, or remove it if its new value is None."""
    for name, value in changes.items():
        entries.pop(name, None)
        if value is not None:
            entries[name] = value


def expanded(runs: list[list[Any]]) -> list[Any]:
    """Return the items of a list of [item, count]."""
    return [item for item, count in runs for _ in range(count)]


def children_of(entry: dict[str, Any]) -> list[JobKeys]:
    """Return the children that an entry lists in `queues` and `ids`."""
    return list(map(JobKeys, expanded(entry["queues"]), entry["ids"]))


def unread_children(entries: Entries) -> list[JobKeys]:
    """Return the children whose results no gather has collected."""
    return [
        child
        for entry in entries.values()
        if type(entry) is dict and "ids" in entry
        for child in children_of(entry)
    ]


def unread_results(entries: Entries) -> list[str]:
    """Return the result keys of those children."""
    return [child.result for child in unread_children(entries)]
