"""The call in a Celery message, as text for `inspect` and the dashboard.

raftnet's transport for Celery stores compact JSON that starts with the headers `task`, `id`,
`argsrepr` and `kwargsrepr`, in that order. Only these headers are read, so a preview of a message
is enough. The `body` field is never decoded, because it may be a pickle or contain secrets.
"""

import re
from typing import NamedTuple

from raftnet.input.jsonbounds import parse_json
from raftnet.report.jsonforms import Object
from raftnet.report.words import shown

_START = b'{"headers":{"task":"'
_READ_BYTES = 32 * 1024  # Celery's two texts have 1,024 characters of up to 12 bytes each
_ELLIPSIS = "…"  # replaces arguments that are missing or cut off

# A header with a string, which may be cut anywhere, or with null, a boolean or a number.
_HEADER = re.compile(
    r"""
    "(?P<name>task|id|argsrepr|kwargsrepr)":
    (?: "(?P<text>(?:[^"\\]++|\\["\\/bfnrt]|\\u[0-9a-fA-F]{4})*+)(?P<quote>")? | [\w.+-]+ )
    ,?""",
    re.VERBOSE,
)
_HALF_OF_A_PAIR = re.compile(r"[\ud800-\udbff]\Z")  # a surrogate pair that was cut in two

# The parts of a dict's repr that show whether a key belongs to that dict or to one of its values.
_DICT_TOKEN = re.compile(
    r"""
    (?P<separator>^|,[ ])'(?P<key>\w+)':[ ]
    | '(?:[^'\\]|\\.)*+'? | "(?:[^"\\]|\\.)*+"?
    | (?P<opening>[(\[{]) | (?P<closing>[)\]}])""",
    re.VERBOSE | re.DOTALL,
)


class CeleryCall(NamedTuple):
    """The texts to show for a Celery message. Unprintable characters are escaped."""

    task: str
    task_id: str  # empty if it is unknown
    text: str  # such as "shop.add(1, 2, width=80)"


class _Header(NamedTuple):
    """The value of a header, or the start of that value."""

    text: str
    is_cut: bool


_MISSING = _Header("", is_cut=True)


def celery_call(data: bytes) -> CeleryCall | None:
    """Return the call in a message or its preview, or None if it does not name a Celery task."""
    if not data.startswith(_START):
        return None
    headers = _string_headers(data)
    task = headers.get("task", _MISSING)
    if task.is_cut or not task.text:
        return None
    task_id = headers.get("id", _MISSING)
    if task_id.is_cut:
        task_id = _MISSING
    arguments = _arguments(headers.get("argsrepr", _MISSING), headers.get("kwargsrepr", _MISSING))
    return CeleryCall(
        task=_escaped(task.text),
        task_id=_escaped(task_id.text),
        text=_escaped(f"{task.text}({arguments})"),
    )


def celery_object(data: bytes) -> Object:
    """Return the dashboard's fields for a Celery message, or no fields for any other message."""
    call = celery_call(data)
    if call is None:
        return {}
    return {"task": call.task, "task_id": call.task_id, "call": call.text}


def _string_headers(data: bytes) -> dict[str, _Header]:
    """Return the headers at the start of a message, by name. Those whose value is not a string are
    skipped. `data` may end within a value, which is then marked as cut."""
    start = data[:_READ_BYTES].decode(errors="replace")
    position = start.index('"task"')
    headers: dict[str, _Header] = {}
    while True:
        match = _HEADER.match(start, position)
        if match is None:
            return headers
        position = match.end()
        text = match["text"]
        if text is None:  # null, a boolean or a number
            continue
        if "\\" in text:
            text = parse_json(f'"{text}"', strict=False)
        is_cut = match["quote"] is None  # the closing quote is missing
        if is_cut:
            text = _HALF_OF_A_PAIR.sub("", text)  # the cut may have split a surrogate pair
        headers[match["name"]] = _Header(text, is_cut)


def _arguments(args: _Header, kwargs: _Header) -> str:
    """Return the text between the parentheses of a call. For example, the headers `(1, 2)` and
    `{'width': 80}` give `1, 2, width=80`."""
    positional = _without_brackets(args, [("(", ")"), ("[", "]")])
    if args.text.startswith("(") and args.text.endswith(",)"):
        positional = positional.removesuffix(",")  # the comma of a tuple with one item
    keywords = _without_brackets(kwargs, [("{", "}")])
    if kwargs.text.startswith("{"):
        keywords = _as_keywords(keywords)
    # An ellipsis stands for text that the preview has cut off. If the cut is within `args`, then
    # `kwargs` is missing too, and one ellipsis is enough for both.
    if positional.endswith(_ELLIPSIS) and keywords == _ELLIPSIS:
        return positional
    return ", ".join(part for part in (positional, keywords) if part)


def _without_brackets(header: _Header, brackets: list[tuple[str, str]]) -> str:
    """Return a header's text without its outer brackets, which are one of the pairs in `brackets`.

    The text is normally the repr of a tuple, list or dict. A producer may set any other text, which
    is returned unchanged. If the header was cut, the result ends in "…"."""
    if not header.text:
        return _ELLIPSIS
    for opening, closing in brackets:
        if header.text[0] != opening:
            continue
        if header.is_cut:
            return header.text[1:] + _ELLIPSIS
        if header.text[-1] == closing:
            return header.text[1:-1]
    if header.is_cut:
        return header.text + _ELLIPSIS
    return header.text


def _as_keywords(items: str) -> str:
    """Rewrite the items of a dict's repr, such as `'width': 80`, as `width=80`. The keys of nested
    dicts stay as they are."""
    depth = 0  # the number of open brackets

    def rewrite(token: re.Match[str]) -> str:
        nonlocal depth
        if token["opening"]:
            depth += 1
        elif token["closing"]:
            depth -= 1
        elif token["key"] and depth == 0:
            return f"{token['separator']}{token['key']}="
        return token[0]

    return _DICT_TOKEN.sub(rewrite, items)


def _escaped(text: str) -> str:
    """Return the text with its unprintable characters escaped."""
    return shown(text.encode(errors="backslashreplace"), _READ_BYTES)
