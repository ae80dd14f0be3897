"""The documents of the protocol as data: their tables by heading, their examples in order; and a
layout table as bytes.

Rules: nothing here knows what the layouts mean (layouts.py). What is not of the expected form is an
error at once, so that a slip in a document cannot hide a table from the tests.
"""

import re
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).parents[2]
FILES = ("protocol.md", "raftnet/docs/internals/peers.md", "raftnet/docs/internals/files.md")
SIZES = {"u8": 1, "u16": 2, "u32": 4, "u64": 8, "flag": 1}
LAYOUT = ["at", "type", "field", "meaning"]
_CONTINUATION = r"\n(?: {2}| {4})(?=[^ ])"      # a bullet and its nested bullets are one line


class Example(NamedTuple):
    """What a line of hex shows (a kind of frame, an operation, a status, a part of a file), and its
    fields. In the first conversation a block is one frame: its label is "", its fields have notes.
    """

    label: str
    heading: str
    fields: list[tuple[bytes, str]]

    @property
    def data(self) -> bytes:
        return b"".join(data for data, _ in self.fields)


def size_of(kind: str) -> int | None:
    """Bytes of a type, None where they vary."""
    fixed = re.fullmatch(r"(?:zero )?(\d+)(?: bytes)?|(\d+) × (u\d+)", kind)
    if fixed is None:
        return SIZES.get(kind)
    return int(fixed[1]) if fixed[1] else int(fixed[2]) * SIZES[fixed[3]]


class Document:
    """The tables by their heading, as lists of rows by column; the examples in order."""

    def __init__(self, text: str):
        self.text = text
        self.headings: list[str] = []
        self.tables: dict[str, list[list[dict[str, str]]]] = {}
        self.examples: list[Example] = []
        self.same: dict[str, str] = {}      # layouts that are described as those of another heading
        self._fence: str | None = None
        columns = None
        for line in re.sub(_CONTINUATION, " ", text).splitlines():
            if line.startswith("```") or self._fence is not None:
                self._code(line)
            elif line.startswith("#"):
                self.headings.append(line.lstrip("# "))
                assert self.headings[-1] not in self.tables, f"two tables of {line}"
            elif line.startswith("- **"):
                self._bullet(line)
            elif not line.startswith("|"):
                columns = None
            elif columns is None:
                columns = self._cells(line)
                rows = []
                self.tables.setdefault(self.headings[-1], []).append(rows)
            elif not line.startswith("|---"):
                rows.append(dict(zip(columns, self._cells(line), strict=True)))

    def _bullet(self, line: str) -> None:
        """A short layout stands in a line: `- **result:** `u64 id`, ...`."""
        found = re.match(r"- \*\*([a-z][\w ]*|[A-Z_]+):\*\* (.*)", line)
        if found is None or found[1] == "status":
            return
        name, words = found.groups()
        heading = name[0].upper() + name[1:]
        if name in ("arguments", "body", "result", "conflict", "abort"):
            heading = self.headings[-1]
            assert heading.isupper(), f"{line}: of which command?"
            heading += f" {name}" if name not in ("arguments", "body") else ""
        assert heading not in self.tables, f"two layouts of {heading}"
        as_other = re.match(r"same as ([A-Z_]+)", words)
        if as_other:
            self.same[heading] = heading.replace(self.headings[-1], as_other[1])
            return
        rows, offset = [], 0
        for code in re.findall(r"`([^`]*)`", words):
            kind, space, field = code.rpartition(" ")
            if not space:
                continue                    # not a field, but a word about one
            rows.append(dict(zip(LAYOUT, ("" if offset is None else str(offset), kind, field, ""))))
            size = size_of(kind)
            offset = None if offset is None or size is None else offset + size
        assert rows or words.startswith("none"), line
        self.tables[heading] = [rows]

    @staticmethod
    def _cells(line: str) -> list[str]:
        return [cell.strip() for cell in line.strip("|").split("|")]

    def _code(self, line: str) -> None:
        if self._fence is None:
            self._fence = line[3:]
            self._begins = True
        elif line.startswith("```"):
            self._fence = None
        elif self._fence == "hex":
            self._hex(line)
            self._begins = False

    def _hex(self, line: str) -> None:
        digits, semicolon, notes = line.partition(";")
        if semicolon:
            if self._begins:
                self.examples.append(Example("", self.headings[-1], []))
            pieces = zip(digits.split(), re.sub(r" \(.*?\)", "", notes).split(","), strict=True)
            self.examples[-1].fields.extend((bytes.fromhex(hex_), note.strip())
                                            for hex_, note in pieces)
            return
        words = line.split()
        if not line.startswith(" "):        # else it goes on
            self.examples.append(Example(words.pop(0), self.headings[-1], []))
        self.examples[-1].fields.extend((bytes.fromhex(word), "") for word in words)

    def layouts(self) -> dict[str, list[dict[str, str]]]:
        """The layout tables by their heading."""
        return {heading: rows for heading, tables in self.tables.items()
                for rows in tables if rows and list(rows[0]) == LAYOUT}

    def numbered(self, *headings: str) -> list[dict[str, str]]:
        """The rows with numbers under these headings, in the order of their numbers."""
        found = []
        for heading in headings:
            (rows,) = [rows for rows in self.tables[heading] if "number" in rows[0]]
            found += rows
        return sorted(found, key=lambda row: int(row["number"]))


DOCUMENT = Document("\n".join((ROOT / name).read_text(encoding="utf-8") for name in FILES))


# --- filling a layout table


def encode(kind: str, value) -> bytes:
    """A value of a type; what the document's own words describe is given as bytes."""
    if kind in SIZES:
        return int(value).to_bytes(SIZES[kind], "big")
    repeated = re.fullmatch(r"\w*count × (u\d+|string|text|flag)", kind)
    if repeated and isinstance(value, list):
        return b"".join(encode(repeated[1], one) for one in value)
    if kind == "strings":
        return encode("u16", len(value)) + b"".join(encode("string", one) for one in value)
    if kind == "string":
        return len(value.encode()).to_bytes(2, "big") + value.encode()
    if kind in ("name", "text"):
        return bytes((len(value),)) + value
    return value


def _made(kind: str, name: str, number: int):
    """A value of that type, another one for each number."""
    if kind in SIZES:
        return {"flag": number % 2, "u8": number + 100}.get(kind, number * 263)
    if kind in ("string", "name", "text"):
        text = f"{name} {number}"
        return text if kind == "string" else text.encode()
    if kind == "strings":
        return [f"{name} {number}", ""]
    size = size_of(kind) or 0
    return bytes(size) if kind.startswith("zero") else bytes((number,)) * size


def fill(rows: list[dict[str, str]], given: dict) -> tuple[bytes, dict]:
    """Bytes in that layout, and the values in them by field: given, or each another one. A pair
    that is given is what stands in the bytes, and the value that they mean."""
    data, values = b"", {}
    for number, row in enumerate(rows, 1):
        kind, name = row["type"], row["field"]
        made = _made(kind, name, number)
        value = given.get(name, made)
        in_bytes, values[name] = value if isinstance(value, tuple) else (value, value)
        data += encode(kind, in_bytes)
    return data, values
