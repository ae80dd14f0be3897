"""Requests with an Idempotency-Key: each happens once, whichever web process gets it, and however
often it is repeated.

Its command travels under a session whose name is made of the method, the path and the key, and the
cluster keeps the reply until the session expires: 10 minutes after it was executed. The query is no
part of the name: it says how something is done, and not what, so that a client that repeats its
request with a longer `wait` does not get a second message. The path is compared as it is read: a
proxy may write %7E for ~. Neither is the body, so a stored reply may belong to a different request;
client/calls/checkedforms.py detects that as far as a reply can show it.

Rules: commands go on when their clients hang up. A second request with the same key joins the first
one. A key of which this process has seen a reply is only asked for from then on: where the session
has expired, nothing is executed again, and the client is told. Of the room that the cluster has for
sessions and kept replies, at most half may be in use when a new key comes: other clients always
find some. In a sharded store, that room and the limit on commands in flight are per shard.
"""

import asyncio
import functools
import math
import re
from collections import Counter
from collections.abc import Iterable
from hashlib import sha256
from typing import Any, NamedTuple
from urllib.parse import quote_from_bytes, unquote_to_bytes

from raftnet.client.aio import shardmap
from raftnet.client.aio.client import AsyncClient
from raftnet.client.aio.idempotent import FirstShard, IdempotentClient, send_idempotent
from raftnet.client.calls.checkedforms import checked_form, plain_reply
from raftnet.client.calls.steps import OPERATION_AT, Command, result_of
from raftnet.client.core.clocks import clock, session_clock
from raftnet.errors import (
    ErrorCode,
    MalformedError,
    NoAnswerError,
    RaftnetError,
    RefusedError,
)
from raftnet.web.http.messages import Problem, Request
from raftnet.wire.requests import SESSION_BYTES, Reply
from raftnet.wire.slots import subjects_of
from raftnet.wire.statistics import Limit

HEADER = "idempotency-key"
KEY_CHARACTERS_MAX = 255
# A structured field's string (RFC 8941), or the same text without its quotes.
QUOTED = re.compile(r'"((?:[ !#-\[\]-~]|\\["\\])+)"')
PLAIN = re.compile(r"[!#-+\--\[\]-~]+")
# Sessions expire 600 s after the command was executed, which may be this long after the request.
ASKS_ONLY_S = 450.0
SEEN_MAX = 100_000  # keys, some 20 MB; in 10 minutes the cluster has room for half of them
UNDER_WAY_BYTES_MAX = 64 * 1024 * 1024  # of commands, also those whose clients hung up
_KEPT_BYTES = 100  # of a reply, beside its results
_LOOK_S = 1.0  # so old may be what is known of the cluster's room
_LOOK_KEYS = 1_000  # ... and so many new keys
_FULL_RETRY_S = 10
_GONE = (
    "this Idempotency-Key was used before, and its response is no longer stored (responses "
    "expire after 10 minutes): check whether that request took effect, and use a new key for "
    "a new request"
)
_REUSED = (
    "this Idempotency-Key was used for a different request to this path, so this request "
    "was not executed: send it with a new key"
)


def read_key(text: str) -> str:
    """The key in a header's value. Raises Problem."""
    match = QUOTED.fullmatch(text)
    if match is not None:
        key = re.sub(r"\\(.)", r"\1", match[1])
    elif PLAIN.fullmatch(text):
        key = text
    else:
        key = ""
    if not key or len(key) > KEY_CHARACTERS_MAX:
        raise Problem(
            400,
            f"Idempotency-Key must be a single key of 1 to {KEY_CHARACTERS_MAX} "
            'visible ASCII characters, preferably in quotes, such as "order-17"',
        )
    return key


def session_of(method: str, path: str, key: str, scope: str = "") -> bytes:
    """The session of that request: the same in every process, and in every version."""
    parts = [quote_from_bytes(unquote_to_bytes(part), safe="") for part in path.split("/")]
    text = " ".join((method, "/".join(parts), key))
    return sha256((f"{scope} {text}" if scope else text).encode()).digest()[:SESSION_BYTES]


class _Shared(NamedTuple):
    """The state that all tokens of a process share."""

    client: AsyncClient  # the process's own
    # By session, oldest first: the time (session_clock) after which it is looked up, not executed.
    seen: dict[bytes, float]
    rooms: dict[int, "_Room"]  # by shard, or 0
    first_shard: FirstShard


class Idempotency:
    """The requests with an Idempotency-Key of one web process or token, sent through `client`.

    A token's `scope` keeps its sessions apart from all others. It shares only the limits of the
    process's `parent`, never a request or a reply."""

    def __init__(
        self, client: AsyncClient, scope: str = "", parent: "Idempotency | None" = None
    ) -> None:
        self._client = client
        self._scope = scope
        self._shared: _Shared = parent._shared if parent else _Shared(client, {}, {}, FirstShard())
        self._under_way: dict[bytes, asyncio.Task[Reply]] = {}  # by session
        self._under_way_bytes: Counter[int] = Counter()  # by shard, or 0
        self._seen, self._rooms = self._shared.seen, self._shared.rooms

    def client_of(self, request: Request) -> IdempotentClient:
        """A client for what this request does. Raises Problem."""
        session = session_of(
            request.method, request.path, read_key(request.headers[HEADER]), self._scope
        )
        return IdempotentClient(self._client, functools.partial(self._perform, session))

    async def _perform(self, session: bytes, command: Command[Any]) -> Any:
        """What the command gives, or gave when it was executed."""
        task = self._under_way.get(session)
        if task is None:
            task = self._begin(session, command._replace(command=checked_form(command.command)))
        reply = await asyncio.shield(task)
        try:
            return result_of(command, plain_reply(command.command, reply))
        except MalformedError as error:
            raise Problem(422, _REUSED) from error

    def _begin(self, session: bytes, command: Command[Any]) -> "asyncio.Task[Reply]":
        size, subjects = len(command.command), subjects_of(command.command[OPERATION_AT:])
        shard = shardmap.shard_of(self._client, subjects[0] if subjects else None)
        if (held := self._under_way_bytes[shard]) and held + size > UNDER_WAY_BYTES_MAX:
            raise Problem(
                503,
                "too many requests are in flight: retry with the same Idempotency-Key",
                {"Retry-After": "1"},
            )
        self._under_way_bytes[shard] += size
        if shard not in self._rooms:
            self._rooms[shard] = _Room(self._shared.client, shard)
        task = self._under_way[session] = asyncio.create_task(
            self._ask(session, command, self._rooms[shard])
        )
        task.add_done_callback(functools.partial(self._ended, session, shard, size))
        return task

    def _ended(self, session: bytes, shard: int, size: int, task: "asyncio.Task[Reply]") -> None:
        self._under_way_bytes[shard] -= size
        del self._under_way[session]
        if not task.cancelled():
            task.exception()  # perhaps nobody waits for it any more

    async def _ask(self, session: bytes, command: Command[Any], room: "_Room") -> Reply:
        now, why_full = session_clock(), ""
        asks_from = self._seen.get(session)
        is_new = asks_from is None
        if asks_from is None:
            why_full = await room.why_full()  # another process may have sent it
            asks_from = now if why_full else now + ASKS_ONLY_S
            self._remember(session, asks_from)
            room.sessions += not why_full
        try:
            reply = await send_idempotent(
                self._client, session, command, now >= asks_from, self._shared.first_shard
            )
        except RefusedError as error:
            if is_new:
                self._seen.pop(session, None)
            if error.code != ErrorCode.SESSION_EXPIRED:
                raise
            if why_full:
                raise Problem(503, why_full, {"Retry-After": str(_FULL_RETRY_S)}) from error
            raise Problem(410, _GONE, code=ErrorCode.SESSION_EXPIRED.name) from error
        except NoAnswerError as error:
            if is_new and error.resume is None:
                self._seen.pop(session, None)
            raise
        self._remember(session, 0.0)
        room.kept_bytes += _KEPT_BYTES + sum(len(payload) for _, payload in reply.results or ())
        return reply

    def _remember(self, session: bytes, asks_from: float) -> None:
        if session not in self._seen and len(self._seen) >= SEEN_MAX:
            del self._seen[next(iter(self._seen))]
        self._seen[session] = asks_from


class _Room:
    """One cluster's room for sessions and stored replies. `sessions` and `kept_bytes` count this
    process's additions since it last read the cluster's statistics."""

    def __init__(self, client: AsyncClient, shard: int) -> None:
        self.sessions = 0
        self.kept_bytes = 0
        self._client = client
        self._shard = shard
        self._limits: Iterable[Limit] = ()
        self._looked_at = -math.inf
        self._looking: asyncio.Task[None] | None = None

    async def why_full(self) -> str:
        """Why there is none for a new key, and what to do; "": there is. Only new numbers forbid
        anything."""
        if self._looking is None and (
            clock() >= self._looked_at + _LOOK_S or self.sessions >= _LOOK_KEYS
        ):
            self._looking = asyncio.create_task(self._look())
        text = self._why_full()
        if text and self._looking is not None:
            await asyncio.shield(self._looking)
            text = self._why_full()
        return text

    def _why_full(self) -> str:
        since = {"sessions_max": self.sessions, "kept_reply_bytes_max": self.kept_bytes}
        for name, used, maximum in self._limits:
            if name in since and 2 * (used + since[name]) >= maximum:
                return (
                    "no capacity for another Idempotency-Key, because half of the cluster's "
                    f"{name} is in use: retry later with the same key, or enqueue with "
                    "?dedup=ID instead of a key"
                )
        return ""

    async def _look(self) -> None:
        sessions, kept_bytes = self.sessions, self.kept_bytes
        try:
            async with asyncio.timeout(_LOOK_S):
                self._limits = (await shardmap.statistics(self._client, self._shard)).limits
        except RefusedError:  # a node of a version that has no statistics
            self._limits = ()
        except (RaftnetError, TimeoutError):
            return  # the requests themselves will tell that nobody leads
        finally:
            self._looked_at, self._looking = clock(), None
        self.sessions -= sessions
        self.kept_bytes -= kept_bytes
