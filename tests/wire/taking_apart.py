"""An example taken apart by the tables of the documents alone, as their reader does it.

Rules: no layout is known here, only the types of chapter Types, and how a body, arguments or a
payload follow from the number before them. So what cannot be read here, nobody can read.
"""

import re

from tests.wire.document import DOCUMENT, SIZES, size_of

_LAYOUTS = DOCUMENT.layouts()
_LENGTH_BYTES = {"string": 2, "name": 1, "text": 1}
# Layouts that begin with the length of what follows: behind the length, or the checksum after it.
_BOUNDED = {
    heading: size
    for heading, rows in _LAYOUTS.items()
    for words, size in (
        ("number of bytes after this field", 4),
        ("number of bytes after the checksum", 8),
    )
    if rows[0]["meaning"].startswith(words)
}


def names(*headings: str) -> dict[int, str]:
    """The numbered tables under these headings."""
    return {int(row["number"]): row["name"] for row in DOCUMENT.numbered(*headings)}


KINDS = names("Kinds of frames", "Other kinds of frames")
OPERATIONS = names("Operations", "Internal commands")
STATUSES = names("Statuses")
_FORMS = names("Forms of a REPLY")
_ENTRIES = {"BATCH": "Batch", "MEMBERSHIP": "Membership"}
_ENTRY_KINDS = names("Entry kinds")
_FOLLOWED_BY = {
    int(row["number"]): row["followed by"] for row in DOCUMENT.numbered("Kinds of conditions")
}
_ARGUMENTS = {int(row["number"]): row["arguments"] for row in DOCUMENT.numbered("Subjects")}


class Parts:
    """The fields of some bytes, (name, bytes) each, in `found`.

    `asked`: operations whose results are in there, in order; `commands` gets those of commands.
    """

    def __init__(
        self,
        data: bytes,
        heading: str,
        asked: list[int] | None = None,
        commands: list[int] | None = None,
    ):
        self.found: list[tuple[str, bytes]] = []
        self.commands: list[int] = [] if commands is None else commands
        self._asked = [] if asked is None else asked
        self._data = data
        self._numbers: dict[str, int] = {}  # the last value of each field that is a number
        self._lengths: list[int] = []  # of values and messages that come later
        self._layout(heading)
        assert not self._data, f"{heading}: {len(self._data)} bytes are left over"

    def _take(self, name: str, size: int) -> bytes:
        assert size <= len(self._data), f"{name}: {size} bytes of {len(self._data)}"
        taken, self._data = self._data[:size], self._data[size:]
        if taken:
            self.found.append((name, taken))
        return taken

    def _layout(self, heading: str) -> None:
        for row in _LAYOUTS[heading]:
            if self._data or not row["meaning"].startswith("optional;"):
                self._field(row["type"], row["field"])
        if heading == "REPLY":
            self._layout(_FORMS[self._numbers["form"]])

    def _inner(self, heading: str, size: int) -> None:
        """Something with an end of its own."""
        inner = Parts(self._data[:size], heading, self._asked, self.commands)
        self.found += inner.found
        self._data = self._data[size:]

    def _field(self, kind: str, name: str) -> None:
        counted = re.fullmatch(r"(\w+) × (.+)", kind)
        if counted and counted[1].isdecimal():
            for _ in range(int(counted[1])):
                self._field(counted[2], name)
        elif size_of(kind) is not None:
            number = int.from_bytes(self._take(name, size_of(kind)), "big")
            if kind in SIZES:
                self._numbers[name] = number
            if name.startswith("length"):
                self._lengths.append(number)
        elif kind in _LENGTH_BYTES:
            size = _LENGTH_BYTES[kind]
            self._take(name, size + int.from_bytes(self._data[:size], "big"))
        elif kind == "strings":
            for _ in range(int.from_bytes(self._take(name, 2), "big")):
                self._field("string", name)
        elif counted:
            count = self._numbers[counted[1]]
            while count and self._data:  # one example says more commands than it has
                self._field(counted[2], name)
                count -= 1
        elif kind == "length bytes":
            self._take(name, self._lengths.pop())
        elif kind == "condition":
            for each in _FOLLOWED_BY[self._take("kind", 1)[0]].split(", "):
                self._described(each)
        elif kind == "rest":
            self._rest(name)
        else:
            heading = kind[0].upper() + kind[1:]
            if heading in _BOUNDED:
                size = _BOUNDED[heading] + int.from_bytes(self._data[:4], "big")
                self._inner(heading, size)
            else:
                self._layout(heading)

    def _described(self, words: str) -> None:
        """A field that a cell of a table names: `u64 version`."""
        kind, _, name = words.partition(" ")
        if kind == "then":
            self._field("condition", name)
        elif kind == "the":
            self._take("value", self._lengths.pop())
        elif kind:
            self._field(kind, name)

    def _rest(self, name: str) -> None:
        """What the number before it says."""
        numbers = self._numbers
        if name == "body":
            kind = KINDS[numbers["kind"]]
            if kind.startswith("HELLO"):
                kind = "HELLO of a node"
            if kind in _LAYOUTS:
                self._inner(kind, len(self._data))
        elif name == "arguments" and "subject" in numbers:
            for each in _ARGUMENTS[numbers["subject"]].split(", "):
                self._described(each)
        elif name == "arguments":
            self.commands.append(numbers["operation"])
            operation = DOCUMENT.same.get(*2 * (OPERATIONS[numbers["operation"]],))
            if operation in _LAYOUTS:
                self._inner(operation, len(self._data))
        elif name == "payload" and "kind" in numbers:
            kind = _ENTRY_KINDS[numbers["kind"]]
            if kind in _ENTRIES:
                self._inner(_ENTRIES[kind], len(self._data))
        elif name == "payload":
            self._payload(STATUSES[numbers["status"]], OPERATIONS[self._asked.pop(0)])
        elif name == "requests":
            while self._data:
                self._field("u32", "length")
                self._inner("REQUEST", self._lengths.pop())
        elif name == "tags":
            if self._data:
                self._layout("Tags")
        elif name == "dead_letter" and self._data:
            self._field("text", name)
        elif self._lengths:  # messages, one after the other
            for length in self._lengths:
                self._take(name, length)
        else:
            self._take(name, len(self._data))

    def _payload(self, status: str, operation: str) -> None:
        """Of a result."""
        ends = {"OK": "result", "CONFLICT": "conflict", "ABORTED": "abort"}
        heading = f"{operation} {ends.get(status)}"
        heading = DOCUMENT.same.get(heading, heading)
        if heading in _LAYOUTS:
            self._inner(heading, len(self._data))
        else:
            self._take("payload", len(self._data))


def frame_parts(data: bytes, asked: list[int]) -> Parts:
    """Those of a frame."""
    return Parts(data, "Frame", asked)
