"""Answers the requests of zatt's original clients, in zatt's protocol.

| request | answer |
|---|---|
| {type: get} | the whole dictionary |
| {type: append, data: {action: change or delete, key, value}} | {type: result, success} |
| {type: config, action: add or delete, address, port} | {type: result, success} |
| {type: diagnostic} | this node's status |

Every node answers every request, so no client is ever redirected. Reads are current. If no majority
answers in time, a read returns this node's local data, as reads in zatt do. zatt's clients treat a
`success` of False as a failure, try three times, and then continue without an error. So the reason
for a failure is logged with `say`.

Each key of the dictionary is stored in a key of the cluster, whose *name* begins with
`stored.PREFIX`. The special key `cluster` is not stored: its value is the list of members.
"""

import asyncio
from collections.abc import Callable
from typing import Any

from raftnet.client import AsyncClient, Client
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.unreachable import stay_silent
from raftnet.errors import MalformedError, NoAnswerError, RaftnetError, RefusedError
from raftnet.input.quoting import shown
from raftnet.wire.requests import MemberStatus
from raftnet.zatt import cluster, messagepack, stored
from raftnet.zatt.diagnostic import are_members, describe, members_of

LIMIT_S = 5.0  # the timeout of each request to the cluster
_CHANGE = "change"
_DELETE = "delete"
# The errors that make a write or a membership change fail with a `success` of False.
_FAILURES = (TypeError, ValueError, OverflowError, KeyError, RaftnetError)


class Answers:
    """Answers the requests that zatt's clients send to one node.

    All of the endpoint's addresses name that node, and the first is its own address. `say` logs a
    line for the node's operator.
    """

    def __init__(self, endpoint: Endpoint, say: Callable[[str], None]) -> None:
        self._endpoint = endpoint
        self._say = say
        # `nobody` is the callback for when no node can be reached.
        self._client = AsyncClient(self._endpoint, LIMIT_S, nobody=stay_silent)
        # A cache, because most keys do not change between two reads. It maps a name in the cluster
        # to (version, packed item). An item is a key of the dictionary followed by its value.
        self._packed_items: dict[bytes, tuple[int, bytes]] = {}

    async def answer(self, request: bytes) -> bytes:
        """Return the answer to a complete request. Raises MalformedError if it is invalid."""
        fields: Any = messagepack.unpack(request)
        handlers = {
            "get": self._get,
            "append": self._append,
            "config": self._config,
            "diagnostic": self._diagnostic,
        }
        handler = None
        if isinstance(fields, dict) and isinstance(fields.get("type"), str):
            handler = handlers.get(fields["type"])
        if handler is None:
            raise MalformedError(f"{fields!r:.80} is not a valid zatt request")
        client = self._client
        try:
            return await handler(fields)
        except RefusedError as error:
            if not cluster.is_elsewhere(error):
                raise
        # The node has been erased, or has joined another cluster. A client works only with the
        # first cluster that it meets, so try again with a new one.
        if client is self._client:  # otherwise another request has already replaced it
            # `nobody` is the callback for when no node can be reached.
            self._client = AsyncClient(self._endpoint, LIMIT_S, nobody=stay_silent)
            self._packed_items = {}  # this cache has the old cluster's data
            await client.close()
        return await handler(fields)

    # --- reading

    async def _get(self, fields: dict[str, Any]) -> bytes:
        """Return the whole dictionary: from the leader, or else from this node's local data."""
        try:
            members, pairs = await asyncio.gather(self._client.members(), self._read_pairs())
            return _pack_dictionary(members, pairs)
        except NoAnswerError as error:
            self._say(f"serving a read from this node's local data, which may be stale: {error}")
        own_address = self._endpoint.address
        try:
            status = await self._client.status(own_address)
            return _pack_dictionary(status.members, await self._read_pairs(local=own_address))
        except RefusedError as error:
            node_has_changed_cluster = cluster.is_elsewhere(error)
            if node_has_changed_cluster:
                raise  # `answer` tries again with a new client, which accepts the new cluster
            return messagepack.pack({})  # the node belongs to no cluster yet

    async def _read_pairs(self, local: str | None = None) -> list[bytes]:
        """Return each key of the dictionary with its value, in MessagePack.

        If `local` is the address of a node, read that node's own data, which may be stale. A pair
        is packed again only if its version has changed since the last read.
        """
        old_cache = self._packed_items
        new_cache = {}
        async for name, version, data in self._client.kv_list(stored.PREFIX, local):
            cached_version, pair = old_cache.get(name, (None, b""))
            if cached_version != version:
                pair = _pack_pair(name, data)
            new_cache[name] = (version, pair)
        self._packed_items = new_cache
        return [pair for _, pair in new_cache.values() if pair]  # b"" if zatt could not read it

    async def _diagnostic(self, fields: dict[str, Any]) -> bytes:
        """Return this node's status in zatt's form."""
        own_address = self._endpoint.address
        status = await self._client.status(own_address)
        statistics = await self._client.statistics(own_address)
        return messagepack.pack(describe(status, statistics))

    # --- writing

    async def _append(self, fields: dict[str, Any]) -> bytes:
        """Set or delete one key, and return the answer that says whether this succeeded."""
        key: object = None
        try:
            data = fields["data"]
            action = data["action"]
            key = data["key"]
            if action not in (_CHANGE, _DELETE):
                raise MalformedError(f"unknown action {shown(action)}")
            if key == stored.CLUSTER:
                # This key is read-only, so nothing is written. But a client may write back all keys
                # that it has read, so an unchanged value counts as a success.
                await self._refuse_unless_current_members(data.get("value"))
            elif action == _CHANGE:
                await self._client.kv_put(stored.key_name(key), stored.value_data(data["value"]))
            else:
                await self._client.kv_delete(stored.key_name(key))
        except _FAILURES as error:
            return self._report_failure(f"a write to the key {key!r:.80}", error)
        return _ANSWER_BY_SUCCESS[True]

    async def _refuse_unless_current_members(self, value: object) -> None:
        """Raise MalformedError unless a value for the key `cluster` lists the current members.

        That key is read-only. But a client that copies the dictionary writes back every key that
        it has read, so a write that changes nothing is accepted.
        """
        if not are_members(value, members_of(await self._client.members())):
            raise MalformedError(
                "this key lists the cluster's members and can be changed only with config_cluster"
            )

    async def _config(self, fields: dict[str, Any]) -> bytes:
        """Add or remove a member, and return the answer that says whether this succeeded."""
        try:
            place = (fields["address"], fields["port"])
            has_changed = await asyncio.to_thread(self._configure, fields["action"], place)
            return _ANSWER_BY_SUCCESS[has_changed]
        except _FAILURES as error:
            return self._report_failure("a membership change", error)

    def _configure(self, action: str, place: cluster.Place) -> bool:
        """Add or remove the member at (host, port), blocking. Return False if nothing changed."""
        # This client has the default timeout, because a membership change can outlast LIMIT_S.
        with Client(self._endpoint) as client:
            return bool(cluster.configure(client, action, place)["success"])

    def _report_failure(self, operation: str, error: Exception) -> bytes:
        """Log why an operation failed, and return the answer for a failure.

        If the node is in a different cluster by now, raise the error, so that `answer` tries again.
        """
        if cluster.is_elsewhere(error):
            raise error
        self._say(f"{operation} failed: {error}")
        return _ANSWER_BY_SUCCESS[False]


# The answers to a write or a membership change, by whether it succeeded.
_ANSWER_BY_SUCCESS = {
    True: messagepack.pack({"type": "result", "success": True}),
    False: messagepack.pack({"type": "result", "success": False}),
}


def _pack_dictionary(members: list[MemberStatus], pairs: list[bytes]) -> bytes:
    """Return the dictionary in MessagePack, from its packed pairs and the cluster's members.

    The key `cluster` comes last, because `clear()` in zatt's client pops the keys in this order,
    and stops after that one.
    """
    return b"".join(
        (
            messagepack.map_head(1 + len(pairs)),
            *pairs,
            messagepack.pack(stored.CLUSTER),
            messagepack.pack(members_of(members)),
        )
    )


def _pack_pair(name: bytes, data: bytes) -> bytes:
    """Return a stored key and its value in MessagePack, or b"" if zatt could not read them."""
    try:
        return messagepack.pack(stored.key_of(name)) + messagepack.pack(stored.read_value(data))
    except MalformedError, OverflowError, UnicodeEncodeError:
        return b""
