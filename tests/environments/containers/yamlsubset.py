"""Reads the part of YAML that tools/deploy uses. long_realtools.py compares the results with those
of kubectl and docker-compose."""

import re
from pathlib import Path

_QUOTED = r'"[^"\\]*"'
_KEY = re.compile(r"([\w<./-]+):(?: +|$)")
_FLOW_TOKEN = re.compile(rf"{_QUOTED}|[\[\]{{}},]|[^\s\[\]{{}},]+")


def read(path):
    """Return the documents in a file."""
    return [_Reader(part).block() for part in re.split(r"(?m)^---\n", Path(path).read_text())]


class _Reader:
    def __init__(self, text):
        lines = (
            re.sub(rf"({_QUOTED})|(^| )#.*", r"\1", line).rstrip() for line in text.splitlines()
        )
        self._lines, self._anchors = [line for line in lines if line], {}

    def _indent(self):
        return len(self._lines[0]) - len(self._lines[0].lstrip()) if self._lines else -1

    def block(self):
        """Read the list or mapping that starts in the next line."""
        indent = self._indent()
        is_list = self._lines[0][indent:].startswith("- ")
        found = [] if is_list else {}
        while self._indent() == indent:
            text = self._lines.pop(0)[indent:]
            if not is_list:
                key = _KEY.match(text)
                value = self._value(text[key.end() :], indent)
                found |= value if key[1] == "<<" else {key[1]: value}
            elif _KEY.match(text[2:]):
                self._lines.insert(0, " " * (indent + 2) + text[2:])
                found.append(self.block())
            else:
                found.append(self._value(text[2:], indent))
        assert self._indent() < indent, f"unexpected indentation: {self._lines[0]}"
        return found

    def _value(self, text, indent):
        if text.startswith("&"):
            name, _, text = text[1:].partition(" ")
            self._anchors[name] = self._value(text, indent)
            return self._anchors[name]
        if not text:
            return self.block() if self._indent() > indent else None
        while self._indent() > indent:
            text += " " + self._lines.pop(0).strip()
        if text.startswith(">- "):
            return text[3:]
        return self._flow(_FLOW_TOKEN.findall(text)) if text[0] in "[{" else self._scalar(text)

    def _flow(self, tokens):
        first = tokens.pop(0)
        if first not in ("[", "{"):
            return self._scalar(first)
        items = []
        while tokens[0] not in ("]", "}"):
            key = tokens.pop(0).removesuffix(":") if first == "{" else None
            items.append((key, self._flow(tokens)))
            if tokens[0] == ",":
                tokens.pop(0)
        tokens.pop(0)
        return dict(items) if first == "{" else [value for _, value in items]

    def _scalar(self, text):
        assert text[0] not in "'|>!", f"not in the subset: {text}"
        if text[0] == "*":
            return self._anchors[text[1:]]
        if text.isdigit():
            return int(text, 8 if text[0] == "0" else 10)
        return {"true": True, "false": False}.get(text, text.strip('"'))
