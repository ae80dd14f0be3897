"""Executes a request with an Idempotency-Key only once, however often and wherever it is repeated.

The request's command is sent in a *session* whose name is a hash of the method, the path and the
key. The cluster stores the reply until that session expires, 10 minutes after the command was
executed.

The session also stores a *digest* of the request's contents: its query, its body, and the headers
that change its effect. A request with another digest is refused. The parameter `wait` is left out,
so that a client can repeat its request with a longer one. The path and the query are normalized
first, because a proxy may write %7E for ~.

A command continues when its client hangs up, and a second request with the same key waits for the
first one's reply. Once this process has seen a key's reply, it sends the command only as a
*lookup*, which returns the stored reply and never executes anything. If the session has expired,
the client gets an error.

A new key is accepted only while less than half of the cluster's capacity for sessions and stored
replies is in use, so that other clients always find some. In a sharded store, that capacity and the
limit on commands in flight are per shard.
"""

import asyncio
import functools
import math
import re
from collections import Counter
from collections.abc import Iterable
from hashlib import sha256
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, quote_from_bytes, unquote_to_bytes, urlencode

from raftnet.client.aio.client import AsyncClient
from raftnet.client.calls.operation import OPERATION_AT, Command, result_of
from raftnet.client.core.clocks import clock, session_clock
from raftnet.client.internal import shardmap
from raftnet.client.internal.idempotent import (
    FirstShard,
    IdempotentClient,
    Identity,
    send_idempotent,
)
from raftnet.client.internal.storedreplies import repeatable, usual_reply
from raftnet.errors import (
    ErrorCode,
    MalformedError,
    NoAnswerError,
    RaftnetError,
    RefusedError,
)
from raftnet.web.http.messages import Problem, Request
from raftnet.wire.digests import digest_from
from raftnet.wire.requests import SESSION_BYTES, Reply
from raftnet.wire.slots import subjects_of
from raftnet.wire.statistics import Limit

HEADER = "idempotency-key"
KEY_CHARACTERS_MAX = 255
_HEADERS_WITH_EFFECT = ("group", "if-match", "if-none-match")
# A structured field's string (RFC 8941), or the same text without its quotes.
QUOTED = re.compile(r'"((?:[ !#-\[\]-~]|\\["\\])+)"')
PLAIN = re.compile(r"[!#-+\--\[\]-~]+")
# A key's command may be executed up to this long after its first request. After that, it is only
# looked up. Its session expires 600 s after the execution.
_MAY_EXECUTE_S = 450.0
# The most keys that a process remembers (about 20 MB). In 10 minutes, the cluster has room for
# half as many.
SEEN_MAX = 100_000
# The limit on the size of the commands in flight, including those whose clients have hung up.
UNDER_WAY_BYTES_MAX = 64 * 1024 * 1024
_REPLY_OVERHEAD_BYTES = 100  # the size of a stored reply, apart from its results
_REFRESH_S = 1.0  # the cluster's statistics are read again after this time
_LOOK_KEYS = 1_000  # they are also read again after this many new keys
_FULL_RETRY_S = 10
_GONE = (
    "this Idempotency-Key was used before, and its response is no longer stored (responses "
    "expire after 10 minutes): check whether that request took effect, and use a new key for "
    "a new request"
)


def _reused() -> Problem:
    return Problem(
        422,
        "this Idempotency-Key was used for a different request to this path, so this request "
        "was not executed: send it with a new key",
        code=ErrorCode.DIFFERENT_REQUEST.name,
    )


def read_key(text: str) -> str:
    """Return the key in the value of an Idempotency-Key header. Raises Problem."""
    match = QUOTED.fullmatch(text)
    if match is not None:
        key = re.sub(r"\\(.)", r"\1", match[1])  # remove the escaping backslashes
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
    """Return the name of the request's session. It must be the same in every process and in every
    version. `scope` identifies the caller's token, if there is one."""
    segments = [quote_from_bytes(unquote_to_bytes(part), safe="") for part in path.split("/")]
    text = " ".join((method, "/".join(segments), key))
    if scope:
        text = f"{scope} {text}"
    return sha256(text.encode()).digest()[:SESSION_BYTES]


def digest_of(request: Request) -> int:
    """Return the digest of a request's contents. It must be the same in every process and in every
    version."""
    parameters = parse_qsl(request.query, keep_blank_values=True, encoding="latin-1")
    query = sorted((name, value) for name, value in parameters if name != "wait")
    headers = [(name, request.headers.get(name, "")) for name in _HEADERS_WITH_EFFECT]
    headers.append(("charset", request.charset.lower()))
    contents = sha256(f"{urlencode(query)} {urlencode(headers)} ".encode())
    contents.update(request.body)
    return digest_from(contents.digest())


class _ProcessState(NamedTuple):
    """The state that all tokens of a process share."""

    client: AsyncClient  # the process's own client, not a token's
    # By session, oldest first: the time (session_clock) after which it is looked up, not executed.
    seen: dict[bytes, float]
    capacities: dict[int, _Capacity]  # by shard; 0 in a cluster without shards
    first_shard: FirstShard  # remembers whether shard 1 is down


class Idempotency:
    """The requests with an Idempotency-Key of one web process or token, sent through `client`.

    Each token has its own instance, whose `scope` is hashed into its session names, so no token can
    get another's reply. `parent` is the process's own instance, whose limits all tokens share.

    `_under_way` has the task that is sending each request's command. `_seen` has the sessions that
    this process has used, each with the time from which its command is only looked up. `_rooms` has
    each shard's _Capacity for new keys.
    """

    def __init__(
        self, client: AsyncClient, scope: str = "", parent: Idempotency | None = None
    ) -> None:
        self._client = client
        self._scope = scope
        self._process_state: _ProcessState
        if parent:
            self._process_state = parent._process_state
        else:
            # FirstShard remembers whether shard 1 is down, so that not every request waits for it.
            self._process_state = _ProcessState(
                client, seen={}, capacities={}, first_shard=FirstShard()
            )
        self._under_way: dict[Identity, asyncio.Task[Reply]] = {}
        # The total size of the commands in `_under_way`, by shard; shard 0 without shards.
        self._under_way_bytes: Counter[int] = Counter()
        self._seen = self._process_state.seen
        self._rooms = self._process_state.capacities

    def client_of(self, request: Request) -> IdempotentClient:
        """Return a client that executes this request's command at most once. Raises Problem."""
        key = read_key(request.headers[HEADER])
        session = session_of(request.method, request.path, key, self._scope)
        identity = Identity(session, digest_of(request))
        return IdempotentClient(self._client, functools.partial(self._perform, identity))

    async def _perform(self, identity: Identity, command: Command[Any]) -> Any:
        """Execute the command and return its result, or return the result of its earlier execution.
        Raises Problem (422) if the key belongs to a different request."""
        task = self._under_way.get(identity)
        if task is None:
            task = self._begin(identity, command._replace(command=repeatable(command.command)))
        reply = await asyncio.shield(task)  # the command continues if this request is cancelled
        try:
            return result_of(command, usual_reply(command.command, reply))
        except MalformedError as error:  # the reply was stored without a digest
            raise _reused() from error

    def _begin(self, identity: Identity, command: Command[Any]) -> asyncio.Task[Reply]:
        """Start a task that sends the command. Raises Problem if too many bytes are in flight."""
        encoded = command.command
        size = len(encoded)
        # The command's first queue or key determines its shard. Without shards, `shard` is 0.
        subjects = subjects_of(encoded[OPERATION_AT:])
        first_subject = subjects[0] if subjects else None
        shard = shardmap.shard_of(self._client, first_subject)
        in_flight_bytes = self._under_way_bytes[shard]
        # A command that is the only one in flight is admitted whatever its size.
        if in_flight_bytes and in_flight_bytes + size > UNDER_WAY_BYTES_MAX:
            raise Problem(
                503,
                "too many requests are in flight: retry with the same Idempotency-Key",
                {"Retry-After": "1"},
            )
        self._under_way_bytes[shard] += size
        capacities = self._rooms
        if shard not in capacities:
            capacities[shard] = _Capacity(self._process_state.client, shard)
        task = asyncio.create_task(self._send(identity, command, capacities[shard]))
        self._under_way[identity] = task
        task.add_done_callback(functools.partial(self._ended, identity, shard, size))
        return task

    def _ended(self, identity: Identity, shard: int, size: int, task: asyncio.Task[Reply]) -> None:
        """Stop counting a finished command as in flight."""
        self._under_way_bytes[shard] -= size
        del self._under_way[identity]
        if not task.cancelled():
            task.exception()  # retrieve it, or asyncio would log it if no request is waiting

    async def _send(self, identity: Identity, command: Command[Any], capacity: _Capacity) -> Reply:
        """Send the command in its session, and return the reply.

        The command is only looked up if it may have been executed long ago, or if the cluster has
        no capacity for a new key. Raises Problem if that lookup finds no stored reply.
        """
        session = identity.session
        now = session_clock()
        why_full = ""
        lookup_only_from = self._seen.get(session)
        is_new = lookup_only_from is None
        if lookup_only_from is None:
            why_full = await capacity.why_full()
            if why_full:  # still look the key up, because another process may have sent it
                lookup_only_from = now
            else:
                # Retries may execute the command until then. Later, its session may have expired,
                # and a retry could execute it a second time.
                lookup_only_from = now + _MAY_EXECUTE_S
                capacity.sessions += 1
            self._remember(session, lookup_only_from)

        is_lookup = now >= lookup_only_from
        try:
            # Soon after a cluster was sharded, the key's earlier reply may still be on shard 1.
            # `first_shard` limits the wait for that shard.
            reply = await send_idempotent(
                self._client, identity, command, is_lookup, self._process_state.first_shard
            )
        except RefusedError as error:
            if error.code == ErrorCode.DIFFERENT_REQUEST:
                raise _reused() from error
            if is_new:  # nothing was executed, so the key stays unused
                self._seen.pop(session, None)
            if error.code != ErrorCode.SESSION_EXPIRED:
                raise
            # The cluster has no such session, and so no stored reply.
            if why_full:
                raise Problem(503, why_full, {"Retry-After": str(_FULL_RETRY_S)}) from error
            raise Problem(410, _GONE, code=ErrorCode.SESSION_EXPIRED.name) from error
        except NoAnswerError as error:
            if is_new and error.resume is None:  # no resume token means that nothing was sent
                self._seen.pop(session, None)
            raise

        self._remember(session, lookup_only_from=0.0)  # never execute it again
        result_bytes = sum(len(payload) for _, payload in reply.results or ())
        capacity.kept_bytes += _REPLY_OVERHEAD_BYTES + result_bytes
        return reply

    def _remember(self, session: bytes, lookup_only_from: float) -> None:
        """Record the time from which a session's command is only looked up, and never executed. If
        SEEN_MAX sessions are recorded already, forget the oldest one."""
        if session not in self._seen and len(self._seen) >= SEEN_MAX:
            del self._seen[next(iter(self._seen))]
        self._seen[session] = lookup_only_from


class _Capacity:
    """An estimate of how much of one cluster's capacity for sessions and stored replies is in use.

    `_limits` has (name, used, maximum) from the cluster's statistics, which the background task
    `_looking` refreshes. `sessions` and `kept_bytes` count the sessions and the bytes of replies
    that this process has added since the last refresh.
    """

    def __init__(self, client: AsyncClient, shard: int) -> None:
        self.sessions = 0
        self.kept_bytes = 0
        self._client = client
        self._shard = shard
        self._limits: Iterable[Limit] = ()
        self._refreshed_at = -math.inf  # when the last attempt to read the statistics ended
        self._looking: asyncio.Task[None] | None = None  # the task that is reading them

    async def why_full(self) -> str:
        """Return an error text if the cluster has no capacity for a new key, and otherwise "".

        If the statistics are old, start a refresh. If the old statistics show enough capacity,
        accept the key without waiting. Otherwise wait for the refresh and check again, so that no
        key is refused because of outdated numbers.
        """
        if self._looking is None:  # no refresh is running
            # Refresh the statistics after _REFRESH_S seconds, or after _LOOK_KEYS new sessions.
            # Each new key opens one session.
            is_old = clock() >= self._refreshed_at + _REFRESH_S or self.sessions >= _LOOK_KEYS
            if is_old:
                self._looking = asyncio.create_task(self._read_statistics())
        text = self._check_limits()
        if text and self._looking is not None:
            await asyncio.shield(self._looking)
            text = self._check_limits()
        return text

    def _check_limits(self) -> str:
        """Return an error text if at least half of the sessions or of the space for replies is in
        use, and otherwise "". The use is that in the statistics plus this process's additions."""
        added = {"sessions_max": self.sessions, "kept_reply_bytes_max": self.kept_bytes}
        for name, used, maximum in self._limits:
            if name in added and 2 * (used + added[name]) >= maximum:
                return (
                    "no capacity for another Idempotency-Key, because half of the cluster's "
                    f"{name} is in use: retry later with the same key, or enqueue with "
                    "?dedup=ID instead of a key"
                )
        return ""

    async def _read_statistics(self) -> None:
        """Refresh `_limits` from the cluster's statistics.

        The new numbers include what this process added before the read. So subtract that from
        `sessions` and `kept_bytes`, or it would be counted twice.
        """
        sessions_before = self.sessions
        kept_bytes_before = self.kept_bytes
        try:
            async with asyncio.timeout(_REFRESH_S):
                self._limits = (await shardmap.statistics(self._client, self._shard)).limits
        except RaftnetError, TimeoutError:
            return  # the requests themselves will report that there is no leader
        finally:
            self._refreshed_at = clock()
            self._looking = None
        self.sessions -= sessions_before
        self.kept_bytes -= kept_bytes_before
