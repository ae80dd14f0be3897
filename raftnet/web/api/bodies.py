"""Parses the request bodies that the web process must understand itself: JSON, and lines.

A `call` is a parsed request, and `call.given` has its query parameters.
"""

import asyncio
import gc

from raftnet.client.transactions import json_object
from raftnet.errors import MalformedError
from raftnet.input.jsontext import read_json
from raftnet.input.plaintext import clean_blocks
from raftnet.web.api.call import Call
from raftnet.web.http.messages import Problem

JSON_BYTES_MAX = 4 * 1024 * 1024  # twice the size limit of a request to the cluster
SHORT_BYTES = 64 * 1024  # a longer body is parsed in a thread, or it would hold up other requests


async def read_document(call: Call) -> object:
    """Parse the body as JSON, whatever its Content-Type. Raises MalformedError."""
    body = _plain_body(call)
    if len(body) <= SHORT_BYTES:
        return _parse_json(body)
    gc.disable()  # collections among millions of new lists would block the loop for a second
    try:
        return await asyncio.to_thread(_parse_json, body)
    finally:
        gc.enable()


def read_lines(call: Call) -> bytes:
    """Return the body of a request that sends one message per line.

    The text is cleaned as `mqclient enqueue -` cleans its input; for example, UTF-16 is converted
    to UTF-8. With the query parameter `raw`, the body is returned unchanged.
    """
    body = _plain_body(call)
    if call.given.get("raw"):
        return body
    try:
        blocks = clean_blocks(iter([body]), lambda _: None)  # the callback drops warnings
        return b"".join(filter(None, blocks))
    except MalformedError as error:
        raise MalformedError(
            f"{error}; nothing was enqueued: convert the text to UTF-8, or keep "
            "every byte with ?lines&raw"
        ) from error


def _plain_body(call: Call) -> bytes:
    """Return the request's body. Raises Problem (415) if it is compressed."""
    encoding = call.request.headers.get("content-encoding", "")
    if encoding.lower() not in ("", "identity"):
        raise Problem(
            415,
            f"Content-Encoding: {encoding[:40]!a} is not supported: send the body uncompressed",
            {"Accept-Encoding": "identity"},
        )
    return call.request.body


def _parse_json(body: bytes) -> object:
    """Parse JSON. The parser only warns of invalid UTF-8, so its callback raises the error."""
    return read_json(body, _refuse_invalid_utf8, json_object)


def _refuse_invalid_utf8(_warning: str) -> None:
    raise MalformedError(
        "a JSON body must be valid UTF-8: write other bytes as escapes, such as "
        "\\udcff for the byte FF"
    )
