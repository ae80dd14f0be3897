"""Bodies that the web process reads itself: JSON, and lines."""

import asyncio
import gc

from raftnet.client.transactions import json_object
from raftnet.errors import MalformedError
from raftnet.input.jsontext import read_json
from raftnet.input.plaintext import clean_blocks
from raftnet.web.api.call import Call
from raftnet.web.http.messages import Problem

JSON_BYTES_MAX = 4 * 1024 * 1024  # twice what a request to the cluster may have
SHORT_BYTES = 64 * 1024  # read at once: a longer one would hold up other requests


async def read_document(call: Call) -> object:
    """What the body says, whatever its Content-Type. Raises MalformedError."""
    body = _uncompressed(call)
    if len(body) <= SHORT_BYTES:
        return _read(body)
    gc.disable()  # collections among millions of new lists would block the loop for a second
    try:
        return await asyncio.to_thread(_read, body)
    finally:
        gc.enable()


def read_lines(call: Call) -> bytes:
    """Return a body of lines, cleaned as `enqueue -` cleans stdin unless `raw` is given."""
    body = _uncompressed(call)
    if call.given.get("raw"):
        return body
    try:
        return b"".join(filter(None, clean_blocks(iter([body]), lambda _: None)))
    except MalformedError as error:
        raise MalformedError(
            f"{error}; nothing was enqueued: convert the text to UTF-8, or keep "
            "every byte with ?lines&raw"
        ) from error


def _uncompressed(call: Call) -> bytes:
    encoding = call.request.headers.get("content-encoding", "")
    if encoding.lower() not in ("", "identity"):
        raise Problem(
            415,
            f"Content-Encoding: {encoding[:40]!a} is not supported: send the body uncompressed",
            {"Accept-Encoding": "identity"},
        )
    return call.request.body


def _read(body: bytes) -> object:
    return read_json(body, _refuse, json_object)


def _refuse(_: str) -> None:
    raise MalformedError(
        "a JSON body must be valid UTF-8: write other bytes as escapes, such as "
        "\\udcff for the byte FF"
    )
