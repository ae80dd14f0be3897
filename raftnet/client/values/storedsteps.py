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
        """Raises ValueError."""
        if not value.startswith(b"parts "):
            return cls(value)
        first, _, tail = value.partition(b"\n")
        _, parts, written = first.split()
        return cls(tail, int(parts), int(written))

    def encode(self) -> bytes:
        """With parts, the value is not JSON. So a worker of 0.1.0 fails, and repeats no step."""
        first = b"parts %d %d\n" % (self.parts, self.written)
        return first + self.tail if self.parts else self.tail

    def entries(self, parts: Iterable[tuple[bytes, int, bytes]]) -> Entries:
        """Return the entries, given the listing of the parts. Raises ValueError."""
        lines = [self.tail]
        if self.parts:
            found = {int(key.rpartition(b"/p")[2]): value for key, _, value in parts}
            if not all(number in found for number in range(self.parts)):
                raise ValueError("a part has expired or was deleted")
            lines = b"".join([*map(found.__getitem__, range(self.parts)), self.tail]).splitlines()
        entries: Entries = {}
        for changes in map(json.loads, lines):
            if type(changes) is not dict:
                raise ValueError("they are not a JSON object")
            update(entries, changes)
        return entries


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
    return [child for entry in entries.values() if type(entry) is dict and "ids" in entry
            for child in children_of(entry)]


def unread_results(entries: Entries) -> list[str]:
    """Return the result keys of those children."""
    return [child.result for child in unread_children(entries)]
