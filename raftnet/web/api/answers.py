"""Builds the responses that several routes share: bytes, lines, JSON, and lists of any length.

*Stored* bytes are the users' data, such as message bodies and the values of keys. A browser must
never take them for a web page, so they are sent as text/plain, application/octet-stream or JSON.

A long list is streamed piece by piece, so that it needs little memory. Its first pieces are read
before the status is sent, so that most errors still become a proper error response.
"""

import asyncio
import json
import re
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Sequence
from itertools import batched
from typing import Any
from urllib.parse import quote_from_bytes

from raftnet.client.values.messages import Message
from raftnet.errors import RaftnetError
from raftnet.web.api.problems import problem_of
from raftnet.web.http.messages import BYTES, JSON, TEXT, Response, json_line

_NEEDS_NO_ESCAPE = re.compile(r"[\w\-.~!$'()*,;=:@]*", re.ASCII)  # in a path or a query
_SAFE = "-.~!$'()*,;=:@"
# Clients and proxies resolve the path segments . and .. before a request gets here.
_DOT_SEGMENTS = re.compile(r"(?:^|/)\.\.?(?:/\.\.?)*(?:/|$)")
_LONG_BYTES = 64 * 1024  # JSON with more stored bytes than this is encoded in a thread
_PAGE = 1_000  # rows converted at a time
# The pieces that are read before the status is sent. A JSON list of one page has only two, the
# page and the closing bracket, so it is sent whole.
_FIRST_PIECES = 3


def value(data: bytes, headers: dict[str, str]) -> Response:
    """Return a response with stored bytes as its body, unchanged."""
    content_type = TEXT if is_text(data) else BYTES
    return Response(200, data, {"Content-Type": content_type} | headers)


def is_text(data: bytes) -> bool:
    """Return whether the bytes are valid UTF-8."""
    if data.isascii():
        return True
    try:
        data.decode()
    except UnicodeDecodeError:
        return False
    return True


def line(text: object, status: int = 200, headers: dict[str, str] | None = None) -> Response:
    """Return a text/plain response with `text` and a line feed."""
    return Response(status, f"{text}\n".encode(), {"Content-Type": TEXT} | (headers or {}))


def document(found: object, status: int = 200, headers: dict[str, str] | None = None) -> Response:
    """Return a response with the value `found` as JSON."""
    return Response(status, json_line(found), {"Content-Type": JSON} | (headers or {}))


def messages(
    found: Sequence[Message],
    as_object: Callable[[Any], object],
    headers: dict[str, str] | None = None,
) -> Response:
    """Return a response with a JSON list of the messages. `as_object` converts each one."""
    # `stored` calls the lambda and encodes the list: in a thread, if `size_bytes` is large.
    return stored(
        lambda: [as_object(message) for message in found],
        size_bytes=sum([len(message.data) for message in found]),
        headers=headers,
    )


def stored(
    make: Callable[[], object], size_bytes: int, headers: dict[str, str] | None = None
) -> Response:
    """Return a response with the result of `make()` as JSON.

    `size_bytes` is the amount of stored data in that result. Encoding bytes that are not text takes
    0.2 s per MiB. So a large result is made and encoded in a thread, after the status is sent.
    """
    if size_bytes <= _LONG_BYTES:
        return document(make(), headers=headers)

    async def encode_in_thread() -> AsyncIterator[bytes]:
        yield await asyncio.to_thread(lambda: json_line(make()))

    return Response(200, encode_in_thread(), {"Content-Type": JSON} | (headers or {}))


def rows(found: Iterable[tuple[str, str | bytes]]) -> Response:
    """Return a text response with a line for each name and value, separated by a tab."""
    lines = []
    for name, cell in found:
        if not isinstance(cell, bytes):
            cell = cell.encode()
        lines.append(name.encode() + b"\t" + cell + b"\n")
    return Response(200, b"".join(lines), {"Content-Type": TEXT})


async def objects(found: Sequence[Any], as_object: Callable[[Any], dict]) -> Response:
    """Return a response with a JSON list of any length. `as_object` converts each item."""
    return await pieces(json_list(_converted_pages(found, as_object)), JSON)


async def table(found: Sequence[Any], cells: Callable[[Any], list[str]]) -> Response:
    """Return a text response with a line for each item. `cells` returns an item's columns, which
    are separated by tabs."""
    pages = _converted_pages(found, lambda row: "\t".join(cells(row)) + "\n")
    return await pieces(("".join(page).encode() async for page in pages), TEXT)


async def _converted_pages(
    items: Sequence[Any], convert: Callable[[Any], Any]
) -> AsyncIterator[list]:
    """Yield the converted items in pages, without blocking the event loop."""
    for page in batched(items, _PAGE):
        yield await asyncio.to_thread(list, map(convert, page))


def header_text(name: bytes) -> str:
    """Percent-encode a name to ASCII, for a header. The result can be pasted into a URL."""
    return quote_from_bytes(name, _SAFE)


def name_text(name: bytes, safe: str = "") -> str:
    """Return a name for a line of text, escaped so that it can be pasted into a URL's path or
    query.

    Printable characters outside ASCII are not escaped, nor are the characters in `safe`.
    """
    text = name.decode("utf-8", "surrogateescape")
    if text in (".", ".."):  # a client would resolve these as relative paths
        return "%2E" * len(text)
    if _NEEDS_NO_ESCAPE.fullmatch(text):
        return text
    parts = []
    for char in text:
        if char > "\x7f" and char.isprintable():
            parts.append(char)
        else:
            parts.append(quote_from_bytes(char.encode("utf-8", "surrogateescape"), _SAFE + safe))
    # A client would shorten a/../b to b, so escape the slashes next to a segment "." or "..".
    return _DOT_SEGMENTS.sub(lambda match: match[0].replace("/", "%2F"), "".join(parts))


async def json_list(pages: AsyncIterator[list[dict]]) -> AsyncGenerator[bytes]:
    """Yield one JSON list of the objects of all pages, in one piece per page and a final one."""
    prefix = "["
    async for page in pages:
        if page:
            text = await asyncio.to_thread(json.dumps, page, ensure_ascii=False)
            yield (prefix + text[1:-1]).encode()  # without the page's own brackets
            prefix = ", "
    if prefix == "[":  # all pages were empty
        yield b"[]\n"
    else:
        yield b"]\n"


async def pieces(found: AsyncGenerator[bytes], content_type: str) -> Response:
    """Return a response whose body is all pieces that `found` yields.

    A body of fewer than _FIRST_PIECES pieces is sent whole, and a longer one is streamed. If the
    cluster fails during the stream, the response is cut short.
    """
    headers = {"Content-Type": content_type}
    first = [piece async for piece in _first_pieces(found)]
    if len(first) < _FIRST_PIECES:
        return Response(200, b"".join(first), headers)

    async def all_pieces() -> AsyncIterator[bytes]:
        yield b"".join(first)
        try:
            async for piece in found:
                yield piece
        except RaftnetError as error:
            raise problem_of(error) from error

    return Response(200, all_pieces(), headers)


async def _first_pieces(source: AsyncGenerator[bytes]) -> AsyncIterator[bytes]:
    """Yield up to _FIRST_PIECES pieces, and leave the others in `source`."""
    for _ in range(_FIRST_PIECES):
        try:
            yield await anext(source)
        except StopAsyncIteration:
            return
