"""Bodies that are JSON."""

import asyncio

from raftnet.client.transactions import json_object
from raftnet.errors import MalformedError
from raftnet.input.jsontext import read_json
from raftnet.web.api.call import Call

JSON_BYTES_MAX = 4 * 1024 * 1024        # twice what a request to the cluster may have
_SHORT_BYTES = 64 * 1024                # read at once: a longer one would hold up other requests


async def read_document(call: Call) -> object:
    """What the body says, whatever its Content-Type. Raises MalformedError."""
    body = call.request.body
    if len(body) <= _SHORT_BYTES:
        return _read(body)
    return await asyncio.to_thread(_read, body)


def _read(body: bytes) -> object:
    return read_json(body, _refuse, json_object)


def _refuse(_: str) -> None:
    raise MalformedError("the body is no UTF-8, which JSON is; in a name or a text, a byte FF that "
                         "is none stands as \\udcff")
