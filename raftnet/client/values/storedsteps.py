"""The format of a workflow's stored steps (docs/internals/stored-formats.md).

A workflow's state is a dict of *entries*, such as "step NAME" with that step's result. A small
state is one JSON object in the job's `steps` key, the *head*. A large state is a log: each line is
a JSON object with changed entries. The start of that log is stored in further keys, the *parts*,
and its end, the *tail*, in the head.

A *gather* is a step that starts *child* jobs and collects their results.
"""

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from raftnet.input.jsonbounds import parse_json
from raftnet.limits import WireConfig
from raftnet.wire.reservedkeys import JobKeys

KEPT_S = 90 * 86_400
WAITING_REPORT_END = b', "waits": true}'  # of the JSON with the progress of a waiting workflow
VALUE_BYTES_MAX = WireConfig().message_bytes_max
Entries = dict[str, Any]


class Head(NamedTuple):
    """The value of the key `steps`. `parts` is the number of parts, `tail` the text that follows
    them, and `written` the Unix time at which the oldest part was written."""

    tail: bytes = b"{}"
    parts: int = 0
    written: int = 0

    @classmethod
    def decode(cls, value: bytes) -> Head:
        """Parse the key's value: either plain JSON, or a line "parts COUNT WRITTEN" followed by the
        tail. Raises ValueError."""
        if not value.startswith(b"parts "):
            return cls(value)
        first_line, _, tail = value.partition(b"\n")
        _, parts, written = first_line.split()
        return cls(tail, int(parts), int(written))

    def encode(self) -> bytes:
        """Return the key's value. If there are parts, it begins with a line that counts them."""
        if not self.parts:
            return self.tail
        return b"parts %d %d\n" % (self.parts, self.written) + self.tail

    def entries(self, listing: Iterable[tuple[bytes, int, bytes]]) -> Entries:
        """Return the workflow's entries. `listing` has the (key, version, value) of each part.
        Raises ValueError if a part is missing or the text is damaged."""
        lines = [self.tail]
        if self.parts:
            lines = (self._joined_parts(listing) + self.tail).splitlines()
        entries: Entries = {}
        for line in lines:
            changes = parse_json(line, levels_max=None)  # a child job's result can have any depth
            if type(changes) is not dict:
                raise ValueError("they are not a JSON object")
            update(entries, changes)
        return entries

    def _joined_parts(self, listing: Iterable[tuple[bytes, int, bytes]]) -> bytes:
        """Return the values of the parts, joined in order. The key of part N ends in "/pN"."""
        by_number = {}
        for key, _version, value in listing:
            _, _, digits = key.rpartition(b"/p")
            by_number[int(digits)] = value
        try:
            return b"".join([by_number[number] for number in range(self.parts)])
        except KeyError:
            raise ValueError("a part has expired or was deleted") from None


def update(entries: Entries, changes: Mapping[str, Any]) -> None:
    """Apply changes to the entries. A changed entry moves to the end, and None removes an entry."""
    for name, value in changes.items():
        entries.pop(name, None)
        if value is not None:
            entries[name] = value


def expanded(runs: list[list[Any]]) -> list[Any]:
    """Expand a list of [item, count] pairs: [["a", 2], ["b", 1]] becomes ["a", "a", "b"]."""
    items = []
    for item, count in runs:
        for _ in range(count):
            items.append(item)
    return items


def children_of(entry: dict[str, Any]) -> list[JobKeys]:
    """Return the keys of the child jobs that a gather's entry lists in `queues` and `ids`."""
    # `queues` is stored as [queue, count] pairs, and expands to one queue for each id.
    return list(map(JobKeys, expanded(entry["queues"]), entry["ids"]))


def unread_children(entries: Entries) -> list[JobKeys]:
    """Return the keys of the child jobs that the entries still list. An entry has its children's
    `ids` until their results are collected and their keys deleted."""
    children = []
    for entry in entries.values():
        if type(entry) is dict and "ids" in entry:
            children += children_of(entry)
    return children


def unread_results(entries: Entries) -> list[str]:
    """Return the keys of the results of the child jobs that the entries still list."""
    return [child.result for child in unread_children(entries)]
