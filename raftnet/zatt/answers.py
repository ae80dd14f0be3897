"""What zatt's own clients ask, and the answers that they understand.

| request | answer |
|---|---|
| {type: get} | the whole dictionary |
| {type: append, data: {action: change or delete, key, value}} | {type: result, success} |
| {type: config, action: add or delete, address, port} | the same |
| {type: diagnostic} | what this node says of itself |

Rules: every node answers everything, so none ever redirects. Reads are current; where no majority
answers in time, a read gives what this node itself has, as zatt's do. Those clients take `success`
False for a failure and ask three times, then go on in silence: so `say` is told the reason.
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

LIMIT_S = 5.0  # for each operation in the cluster
_CHANGE, _DELETE = "change", "delete"
_NOT_DONE = (TypeError, ValueError, OverflowError, KeyError, RaftnetError)


class Answers:
    """The answers of one node. All of the endpoint's addresses name it, its own first."""

    def __init__(self, endpoint: Endpoint, say: Callable[[str], None]) -> None:
        self._endpoint = endpoint
        self._say = say
        self._client = AsyncClient(self._endpoint, LIMIT_S, nobody=stay_silent)
        # Each key and value in MessagePack, with the version of which they are: most stay the same
        # from one question to the next.
        self._packed: dict[bytes, tuple[int, bytes]] = {}

    async def answer(self, request: bytes) -> bytes:
        """The answer to a request, which is whole. Raises MalformedError for what is none."""
        asked: Any = messagepack.unpack(request)
        kind = asked.get("type") if isinstance(asked, dict) else None
        perform = {
            "get": self._get,
            "append": self._append,
            "config": self._config,
            "diagnostic": self._diagnostic,
        }.get(kind if isinstance(kind, str) else "")
        if perform is None:
            raise MalformedError(f"{asked!r:.80} is not a valid zatt request")
        client = self._client
        try:
            return await perform(asked)
        except RefusedError as error:
            if not cluster.is_elsewhere(error):
                raise
        if client is self._client:  # else another request has noticed it first
            self._client = AsyncClient(self._endpoint, LIMIT_S, nobody=stay_silent)
            self._packed = {}
            await client.close()
        return await perform(asked)

    # --- reading

    async def _get(self, asked: dict[str, Any]) -> bytes:
        try:
            members, pairs = await asyncio.gather(self._client.members(), self._pairs())
            return _dictionary(members, pairs)
        except NoAnswerError as error:
            self._say(f"serving a read from this node's local data, which may be stale: {error}")
        own = self._endpoint.address
        try:
            status = await self._client.status(own)
            return _dictionary(status.members, await self._pairs(own))
        except RefusedError as error:
            if cluster.is_elsewhere(error):
                raise
            return messagepack.pack({})  # it has no cluster yet

    async def _pairs(self, local: str | None = None) -> list[bytes]:
        """All keys with their values; `local`: as that node alone has them."""
        before, now = self._packed, {}
        async for name, version, data in self._client.kv_list(stored.PREFIX, local):
            known = before.get(name)
            now[name] = known if known and known[0] == version else (version, _pair(name, data))
        self._packed = now
        return [pair for _, pair in now.values() if pair]

    async def _diagnostic(self, asked: dict[str, Any]) -> bytes:
        own = self._endpoint.address
        return messagepack.pack(
            describe(await self._client.status(own), await self._client.statistics(own))
        )

    # --- writing

    async def _append(self, asked: dict[str, Any]) -> bytes:
        key: object = None
        try:
            data = asked["data"]
            action, key = data["action"], data["key"]
            if action not in (_CHANGE, _DELETE):
                raise MalformedError(f"unknown action {shown(action)}")
            if key == stored.CLUSTER:
                await self._check_members(data.get("value"))
            elif action == _CHANGE:
                await self._client.kv_put(stored.key_name(key), stored.value_data(data["value"]))
            else:
                await self._client.kv_delete(stored.key_name(key))
        except _NOT_DONE as error:
            return self._not_done(f"a write to the key {key!r:.80}", error)
        return _RESULTS[True]

    async def _check_members(self, value: object) -> None:
        """A client writes back what it has read when it copies the dictionary."""
        if not are_members(value, members_of(await self._client.members())):
            raise MalformedError(
                "this key lists the cluster's members and can be changed only with config_cluster"
            )

    async def _config(self, asked: dict[str, Any]) -> bytes:
        try:
            place = asked["address"], asked["port"]
            return _RESULTS[await asyncio.to_thread(self._configure, asked["action"], place)]
        except _NOT_DONE as error:
            return self._not_done("a membership change", error)

    def _configure(self, action: str, place: cluster.Place) -> bool:
        with Client(self._endpoint) as client:  # its usual time limit: a change takes longer
            return bool(cluster.configure(client, action, place)["success"])

    def _not_done(self, what: str, error: Exception) -> bytes:
        if cluster.is_elsewhere(error):
            raise error
        self._say(f"{what} failed: {error}")
        return _RESULTS[False]


_RESULTS = {done: messagepack.pack({"type": "result", "success": done}) for done in (True, False)}


def _dictionary(members: list[MemberStatus], pairs: list[bytes]) -> bytes:
    """Encode the dictionary with the key `cluster` last: `clear()` in zatt's client pops the keys
    in this order, and stops after that one."""
    return b"".join(
        (
            messagepack.map_head(1 + len(pairs)),
            *pairs,
            messagepack.pack(stored.CLUSTER),
            messagepack.pack(members_of(members)),
        )
    )


def _pair(name: bytes, data: bytes) -> bytes:
    """A key and its value; b"" for what a zatt client could not read."""
    try:
        return messagepack.pack(stored.key_of(name)) + messagepack.pack(stored.read_value(data))
    except (MalformedError, OverflowError, UnicodeEncodeError):
        return b""
