"""Answers that several routes give: bytes, lines, JSON, and lists of any length.

Rules: stored bytes are never taken for a page: they are text/plain, or application/octet-stream. A
list that is long is sent piece by piece, so that it needs no memory; its first pieces are there
before the head leaves, so that most errors come as a problem.
"""

import asyncio
import json
import re
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Sequence
from typing import Any
from urllib.parse import quote_from_bytes

from raftnet.client.values.messages import Message
from raftnet.errors import RaftnetError
from raftnet.web.api.problems import problem_of
from raftnet.web.http.messages import BYTES, JSON, TEXT, Response, json_line

_ALONE = re.compile(r"[\w\-.~!$'()*,;=:@]*", re.ASCII)  # need no escape in a path or a query
_SAFE = "-.~!$'()*,;=:@"
# Clients and proxies resolve the path segments . and .. before a request gets here.
_DOT_SEGMENTS = re.compile(r"(?:^|/)\.\.?(?:/\.\.?)*(?:/|$)")
_LONG_BYTES = 64 * 1024
_PAGE = 1_000  # rows converted at a time


def value(data: bytes, headers: dict[str, str]) -> Response:
    """Stored bytes, as they are."""
    return Response(200, data, {"Content-Type": TEXT if is_text(data) else BYTES} | headers)


def is_text(data: bytes) -> bool:
    """Whether it is UTF-8."""
    if data.isascii():
        return True
    try:
        data.decode()
    except UnicodeDecodeError:
        return False
    return True


def line(text: object, status: int = 200, headers: dict[str, str] | None = None) -> Response:
    """One line."""
    return Response(status, f"{text}\n".encode(), {"Content-Type": TEXT} | (headers or {}))


def document(found: object, status: int = 200, headers: dict[str, str] | None = None) -> Response:
    """JSON."""
    return Response(status, json_line(found), {"Content-Type": JSON} | (headers or {}))


def messages(
    found: Sequence[Message],
    as_object: Callable[[Any], object],
    headers: dict[str, str] | None = None,
) -> Response:
    """A list in JSON."""
    return stored(
        lambda: [as_object(message) for message in found],
        sum([len(message.data) for message in found]),
        headers,
    )


def stored(
    make: Callable[[], object], size_bytes: int, headers: dict[str, str] | None = None
) -> Response:
    """JSON with so many stored bytes in it. Those that are no text take 0.2 s a MiB, so many are
    written beside the event loop, while the answer leaves."""
    if size_bytes <= _LONG_BYTES:
        return document(make(), headers=headers)

    async def later() -> AsyncIterator[bytes]:
        yield await asyncio.to_thread(lambda: json_line(make()))

    return Response(200, later(), {"Content-Type": JSON} | (headers or {}))


def rows(found: Iterable[tuple[str, str | bytes]]) -> Response:
    """Lines of two cells, with a tab between them."""
    return Response(
        200,
        b"".join(
            name.encode() + b"\t" + (cell if isinstance(cell, bytes) else cell.encode()) + b"\n"
            for name, cell in found
        ),
        {"Content-Type": TEXT},
    )


async def objects(found: Sequence[Any], as_object: Callable[[Any], dict]) -> Response:
    """Return a JSON list of any length."""
    return await pieces(json_list(_converted(found, as_object)), JSON)


async def table(found: Sequence[Any], cells: Callable[[Any], list[str]]) -> Response:
    """Return any number of lines, with tabs between their cells."""
    pages = _converted(found, lambda row: "\t".join(cells(row)) + "\n")
    return await pieces(("".join(page).encode() async for page in pages), TEXT)


async def _converted(found: Sequence[Any], convert: Callable[[Any], Any]) -> AsyncIterator[list]:
    """Yield the converted items in pages, without blocking the event loop."""
    for start in range(0, len(found), _PAGE):
        yield await asyncio.to_thread(list, map(convert, found[start : start + _PAGE]))


def header_text(name: bytes) -> str:
    """Percent-encode a name to ASCII, for a header. The result can be pasted into a URL."""
    return quote_from_bytes(name, _SAFE)


def name_text(name: bytes, safe: str = "") -> str:
    """A name in a line, escaped so that it can be pasted into the path or the query of a URL.
    `safe`: further characters that need no escape."""
    text = name.decode("utf-8", "surrogateescape")
    if text in (".", ".."):
        return "%2E" * len(text)
    if _ALONE.fullmatch(text):
        return text
    text = "".join(
        letter
        if letter > "\x7f" and letter.isprintable()
        else quote_from_bytes(letter.encode("utf-8", "surrogateescape"), _SAFE + safe)
        for letter in text
    )
    return _DOT_SEGMENTS.sub(lambda found: found[0].replace("/", "%2F"), text)


async def json_list(pages: AsyncIterator[list[dict]]) -> AsyncGenerator[bytes, None]:
    """The pieces of a list."""
    begin = "["
    async for page in pages:
        if page:
            text = await asyncio.to_thread(json.dumps, page, ensure_ascii=False)
            yield (begin + text[1:-1]).encode()
            begin = ", "
    yield b"[]\n" if begin == "[" else b"]\n"


async def pieces(found: AsyncGenerator[bytes, None], content_type: str) -> Response:
    """All of them. Where the cluster fails before the end, the answer is cut."""
    headers = {"Content-Type": content_type}
    first = [piece async for piece in _some(found)]
    if len(first) < _FIRST:
        return Response(200, b"".join(first), headers)

    async def all_pieces() -> AsyncIterator[bytes]:
        yield b"".join(first)
        try:
            async for piece in found:
                yield piece
        except RaftnetError as error:
            raise problem_of(error) from error

    return Response(200, all_pieces(), headers)


_FIRST = 3  # a page, and the end of a list


async def _some(found: AsyncGenerator[bytes, None]) -> AsyncIterator[bytes]:
    for _ in range(_FIRST):
        try:
            yield await anext(found)
        except StopAsyncIteration:
            return
