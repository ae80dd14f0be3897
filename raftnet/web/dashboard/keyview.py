"""The data for the editor of one key. Unlike `GET /kv/KEY`, it writes no log entry to find a key's
remaining time to live."""

import re

from raftnet.client.aio.client import AsyncClient
from raftnet.client.calls import keyguard
from raftnet.client.values.checks import key_name, to_bytes
from raftnet.report.jsonforms import Object, printable
from raftnet.web.api import answers, nodes
from raftnet.web.api.call import Call
from raftnet.web.api.routes import Parameter
from raftnet.web.dashboard.routing import number_up_to, page_route
from raftnet.web.http.messages import Response
from raftnet.wire.reservedkeys import FAMILIES, Protection

_NEEDED_BY_JOBS = [family.pattern for family in FAMILIES if family.protection != Protection.NEVER]


async def read_key(call: Call) -> Response:
    """Return a key's version, which is 0 if the key is absent, its size and its time to live. The
    field `text` is null if the value is not UTF-8, and is left out if the version is `known`."""
    client = call.client
    key = key_name(call.given.get("name", b""))
    node = await nodes.chosen(call)
    item = await client.kv_get(key, node)
    value = item.value if item else b""
    document: Object = {
        "version": item.version if item else 0,
        "size": len(value),
        "shard": client.shard_of(key),
        "ttl_s": None,
    }
    if node is None:
        document |= await _reservation(client, key)
    if item and item.expires_ms:
        # This is read last, because a save that keeps the time to live passes it on.
        statistics = await client.statistics(node)
        left_ms = item.expires_ms - statistics.numbers["replicated_ms"]
        document["ttl_s"] = max(left_ms, 1) / 1000  # in a write, 0 would mean "never expires"
    if document["version"] == call.given.get("known"):
        return answers.document(document)
    document["text"] = value.decode() if answers.is_text(value) else None
    return answers.stored(lambda: document, len(value))


async def _reservation(client: AsyncClient, key: bytes) -> Object:
    """Return the queue for whose sake a write of the key would be refused, and whether the key has
    the form of one that unfinished jobs need."""
    name = key.decode(errors="surrogateescape")
    reserved_for = None
    for owner in keyguard.owners_of(name):
        if keyguard.is_in_use(await client.queue(owner).describe()):
            reserved_for = printable(to_bytes(owner))
            break
    is_for_jobs = any(re.fullmatch(pattern, name) for pattern in _NEEDED_BY_JOBS)
    return {"reserved_for": reserved_for, "is_for_jobs": is_for_jobs}


ROUTES = (
    page_route(
        "/page/key",
        read_key,
        Parameter("name", to_bytes, "the key"),
        Parameter("known", number_up_to(2**64), "the version whose text is not needed"),
        nodes.NODE,
    ),
)
