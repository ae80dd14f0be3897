"""AsyncClient: the client for asyncio. Its queues are in queue.py, and runner.py does its I/O."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Self

from raftnet.client import client
from raftnet.client.aio.connection import IdleConnections
from raftnet.client.aio.locks import AsyncLeadership, AsyncLock
from raftnet.client.aio.methods import absent, awaited, in_thread, iterated
from raftnet.client.aio.queue import AsyncQueue
from raftnet.client.aio.runner import AsyncRunner
from raftnet.client.aio.watching import AsyncWatching
from raftnet.client.client import Client
from raftnet.client.core.endpoint import Endpoint, SecretFiles
from raftnet.client.core.nodes import NO_SERVER
from raftnet.client.core.originals import originals_of
from raftnet.client.core.resume import Resume
from raftnet.client.options import checked_resume, nodes_of
from raftnet.client.values.receipts import AsyncLeasedMessage
from raftnet.client.values.times import Time
from raftnet.client.watching import named
from raftnet.errors import MalformedError
from raftnet.wire.requests import MemberStatus

_Client = originals_of(Client)


class AsyncClient(AsyncRunner):
    """A client of one cluster for asyncio. Use it as an asynchronous context manager, or call
    `close`:

        async with AsyncClient(["10.0.0.1:5001", "10.0.0.2:5001"]) as client:
            await client.queue("jobs").enqueue("hello")

    messages            queue (see AsyncQueue), queues; ack, nack, reject, release, extend
    topics, schedules   subscriptions, schedules
    keys                kv_get, kv_put, kv_cas, kv_delete, kv_list; watch
    locks               lock, leadership
    transactions        execute
    monitoring          members, leader_status, status, statistics, log
    administration      add, remove, transfer, set_members, snapshot, backup
    access control      rights, tokens, create_token, token_url, revoke_token
    unknown outcomes    resume_token, keep_replies, forget_token

    `servers`: addresses of nodes, a URL with a token, or an Endpoint. The default is RAFTNET_URL or
        RAFTNET_SERVERS from the environment, or else 127.0.0.1:5001 to 5003.
    `secret`: the path of a secured cluster's secret file, to use instead of a URL.
    `timeout_s`: the timeout of each call (default: 30 s, and up to 120 s on a slow network).
    `redirect`: if False, only the first server is asked, even if it is not the leader.
    `resume`: the `resume_token` of another client, to repeat its last write safely.
    `nobody`, `redirected`: functions that get a line of text when no node is reachable, or when a
        node redirects a call to the leader.

    Await the async methods, and use `async for` with those that return an AsyncIterator. They share
    their documentation with Client: read "asyncio task" for "thread", and add `await` to its
    examples. The dict of keys (`kv`) and worker pools (`work`) need a blocking client, which
    `blocking()` returns. All calls share one connection, even those that wait.

    A call raises MalformedError for a wrong argument, RefusedError if the cluster has not executed
    it, and NoAnswerError after its timeout. A time may be a number of seconds, a text such as "5m",
    or a timedelta. `local` is the address of a node to read from instead of the leader; the result
    may be stale. Methods such as `ack` return an Outcome for each message: DONE, STALE (the lease
    had already ended) or DEAD_LETTERED. *Replicated time* is the cluster's own clock in
    milliseconds, which is not the time of day.

    A call that is cancelled, for example by asyncio.timeout, ends at once. A cancelled write may
    still be executed; to repeat it safely, read `resume_token` in the task that made the call.
    AsyncQueue explains what happens to the message of a cancelled dequeue or lease.

    A client belongs to the first event loop that uses it, until that loop is closed. A forked child
    may use the client in an event loop of its own.
    """

    _leased_type = AsyncLeasedMessage

    def __init__(
        self,
        servers: list[str] | str | Endpoint | None = None,
        timeout_s: Time | None = None,
        redirect: bool = True,
        resume: Resume | str | None = None,
        nobody: Callable[[str], None] | None = None,
        redirected: Callable[[str], None] | None = None,
        *,
        secret: SecretFiles = None,
    ) -> None:
        nodes = nodes_of(servers, redirect, secret, nobody, redirected)
        super().__init__(nodes, timeout_s, checked_resume(resume))
        if not self.servers:
            raise MalformedError(NO_SERVER)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __del__(self) -> None:
        links = self.__dict__.get("_links")
        if links is not None:
            links.home.call_from_any_thread(links.close)

    async def close(self) -> None:
        """Close the client. This ends all running calls, returns the messages of cancelled calls to
        their queues, and closes the sessions and the connection. It takes a limited time even if
        the cluster is unreachable."""
        await self._close(client.CLOSE_S)

    def keep_replies(self) -> None:
        """Call this before `close` if another client will use `resume_token`. The cluster stores
        the reply to each client's latest writes, and `close` deletes these replies. After this call
        they stay until they expire, 10 minutes after the last write."""
        if self._links is not None:
            for link in self._links.by_nodes.values():
                # The replies are stored in sessions. Forget those, so `close` leaves them open.
                link.leave_sessions()

    def keep_connections(self) -> None:
        """Reuse the connections of calls that ask one particular node, such as `status` and
        `statistics`. By default, each such call opens and closes its own. Call this once in a
        program that polls the nodes."""
        self._idle_connections = self._idle_connections or IdleConnections()

    def blocking(self) -> Client:
        """Return a new blocking Client with the same cluster, credentials and timeout. The caller
        must close it."""
        has_default_timeout = self._nodes.timeouts.follows
        endpoint = self.store_endpoint  # has all known nodes, and the map of the shards
        if has_default_timeout:
            return Client(endpoint, None)
        return Client(endpoint, self._timeout_s)

    # --- the methods of Client

    def queue(self, name: str = "default") -> AsyncQueue:
        """Return the queue with this name (1 to 255 bytes). This sends no request: the first
        enqueue creates the queue. Raises MalformedError for an invalid name."""
        return AsyncQueue(self, name)

    queues = awaited(_Client.queues)
    queues_page = awaited(_Client.queues_page)
    subscriptions = awaited(_Client.subscriptions)
    schedules = awaited(_Client.schedules)
    execute = awaited(_Client.execute)

    ack = awaited(_Client.ack)
    nack = awaited(_Client.nack)
    reject = awaited(_Client.reject)
    release = awaited(_Client.release)
    extend = awaited(_Client.extend)

    kv_get = awaited(_Client.kv_get)
    kv_put = awaited(_Client.kv_put)
    kv_cas = awaited(_Client.kv_cas)
    kv_delete = awaited(_Client.kv_delete)
    kv_list = iterated(_Client.kv_list)
    kv_page = awaited(_Client.kv_page)
    kv_time_left_ms = awaited(_Client.kv_time_left_ms)

    def watch(
        self,
        key: str | bytes | None = None,
        *,
        prefix: str | bytes | None = None,
        queue: str | None = None,
        current: bool = False,
        from_index: int = 0,
        local: str | None = None,
        say: Callable[[str], None] | None = None,
    ) -> AsyncWatching:
        """Return an endless stream of changes:

            async with client.watch("colour") as events:
                async for event in events:
                    print(event.type, event.text)       # put blue

        Give exactly one of the first three arguments; otherwise this raises MalformedError.

        `key`: watch one key. The first event has its current value, if the key exists.
        `prefix`: watch all keys with this prefix.
        `queue`: watch the size of this queue.
        `current`: start a prefix watch with the current keys, followed by the event "synced".
        `from_index`: to continue an earlier watch, its `index` or that of its last event. The watch
            misses no change, but may repeat some. By default, it starts now.
        `local`: the address of a node to watch instead of the leader. Its events may be late.
        `say`: a function that gets a line of text when the watch is interrupted or resumes.
        """
        what, name = named(key, prefix, queue)
        return AsyncWatching(self, what, name, from_index, local, say, current)

    if not TYPE_CHECKING:
        kv = absent(
            "AsyncClient has no `kv` mapping, because kv[key] cannot be awaited: use "
            "`await client.kv_get(key)`, kv_put, kv_delete or kv_list"
        )
        work = absent(
            "AsyncClient has no worker pool: use consume(), or call work() on client.blocking()"
        )

    # --- locks

    def lock(self, name: str | bytes, ttl_s: Time = 10.0, wait_s: Time | None = None) -> AsyncLock:
        """Return a distributed lock, which one task of one program can hold at a time:

            async with client.lock("report") as lock:
                await write_report(lock.number)

        The lock is stored as the key `name`, and is the same lock as that of Client.lock. It is
        released at the end of the block, or expires `ttl_s` after the program has died.

        Entering the block raises LockError if the lock is not free within `wait_s` (default: no
        limit). Leaving it raises LockError if the lock was lost meanwhile, because the event loop
        or the network stalled for `ttl_s`. To guard writes against that case, use `lock.number` or
        `lock.condition`; see help("raftnet.client.aio.locks").
        """
        return AsyncLock(self, name, ttl_s, wait_s)

    def leadership(
        self, key: str | bytes, ttl_s: Time = 10.0, wait_s: Time | None = None
    ) -> AsyncLeadership:
        """Return a leader election: a lock that one of several programs holds for a long time.

            async with client.leadership("scheduler") as leader:    # the others wait here
                while not leader.lost.is_set():
                    await schedule_jobs()

        `key` is the lock's name, and the other arguments are those of `lock`. Losing the leadership
        raises no error, but sets the asyncio.Event `leader.lost`.
        """
        return AsyncLeadership(self, key, ttl_s, wait_s)

    # --- the cluster

    log = iterated(_Client.log)
    status = awaited(_Client.status)
    leader_status = awaited(_Client.leader_status)
    statistics = awaited(_Client.statistics)

    async def members(self) -> list[MemberStatus]:
        """Return the status of each member of the cluster, as the leader sees it."""
        return (await self.leader_status()).members

    rights = awaited(_Client.rights)
    tokens = awaited(_Client.tokens)
    create_token = awaited(_Client.create_token)
    token_url = awaited(_Client.token_url)
    revoke_token = awaited(_Client.revoke_token)

    add = in_thread(_Client.add)
    remove = in_thread(_Client.remove)
    transfer = in_thread(_Client.transfer)
    set_members = in_thread(_Client.set_members)
    snapshot = in_thread(_Client.snapshot)
    backup = in_thread(_Client.backup)
