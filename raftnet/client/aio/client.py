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
    """A client of one cluster for asyncio, and an asynchronous context manager:

        async with AsyncClient(["10.0.0.1:5001", "10.0.0.2:5001"]) as client:
            await client.queue("jobs").enqueue("hello")

    messages            queue (see AsyncQueue), queues; ack, nack, reject, release, extend
    topics, schedules   subscriptions, schedules
    keys                kv_get, kv_put, kv_cas, kv_delete, kv_list; watch
    one at a time       lock, leadership
    all or nothing      execute
    the cluster         members, leader_status, status, statistics, log
    to operate it       add, remove, transfer, set_members, snapshot, backup
    access              rights, tokens, create_token, token_url, revoke_token
    after no answer     resume_token, keep_replies, forget_token

    It has the methods, arguments and guarantees of Client, which help(Client) explains. An async
    method is awaited, and one that returns an AsyncIterator is for `async for`. All calls
    share a connection, also those that wait. What is said of a thread holds for a task here. Only a
    blocking client has keys as a dict (`kv`) and pools of processes (`work`): blocking() gives one.

    A call that is cancelled, as by asyncio.timeout, ends at once. What it was to change may happen
    still; `resume_token` asks. A message that a cancelled dequeue or lease was given goes to this
    client's next call for the same, or back: to its old place after a lease, else in front of the
    queue, under a new id. Where not even that can be done, the event loop's exception handler is
    told, which logs it.

    A client belongs to the event loop that uses it first, until that is closed. The child of a fork
    may use it in an event loop of its own.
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
        """End all calls that are under way, put back what cancelled ones have taken, and end the
        sessions and the connection, in bounded time."""
        await self._close(client.CLOSE_S)

    def keep_replies(self) -> None:
        """Let the cluster keep the replies until the sessions expire, 10 minutes: whoever lost the
        newest one can ask again (`resume_token`)."""
        if self._links is not None:
            for link in self._links.by_nodes.values():
                link.leave_sessions()

    def keep_connections(self) -> None:
        """Keep the connections of questions to single nodes open, for a program that asks often."""
        self._idle_connections = self._idle_connections or IdleConnections()

    def blocking(self) -> Client:
        """A blocking client of the same cluster, to be closed by the caller."""
        return Client(
            self.store_endpoint, None if self._nodes.timeouts.follows else self._timeout_s
        )

    # --- the methods of Client

    def queue(self, name: str = "default") -> AsyncQueue:
        """The queue of that name (1 to 255 bytes); it exists while it holds messages."""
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
        from_index: int = 0,
        local: str | None = None,
        say: Callable[[str], None] | None = None,
    ) -> AsyncWatching:
        """What changes, as it happens, for a loop without an end:

            async with client.watch("colour") as events:
                async for event in events:
                    print(event.type, event.text)       # put blue

        Of a key (first as it is), of all keys with a `prefix`, or the size of a `queue`. With
        `from_index`, the index of an earlier event, what followed that comes first. `say` gets a
        line when the watch is interrupted, and when it goes on."""
        what, name = named(key, prefix, queue)
        return AsyncWatching(self, what, name, from_index, local, say)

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
        """A lock for an `async with`, of which one program, and one task in it, has one at a time:

            async with client.lock("report") as lock:
                await write_report(lock.number)

        It is the key of that name, and the same lock as that of a blocking client. The next one
        gets it at the end of the block, or `ttl_s` after the program died. `wait_s`: wait no
        longer, and raise LockError. So does the end of the block where the lock was lost before,
        because the event loop or the network stood still for `ttl_s`. What must not be harmed even
        then checks `lock.number`, or `lock.condition`: help("raftnet.client.aio.locks")."""
        return AsyncLock(self, name, ttl_s, wait_s)

    def leadership(
        self, key: str | bytes, ttl_s: Time = 10.0, wait_s: Time | None = None
    ) -> AsyncLeadership:
        """The same for long: the program that leads, of several, until it ends, or `lost` is set,
        which is an asyncio.Event.

            async with client.leadership("scheduler") as leader:    # the others wait here
                while not leader.lost.is_set():
                    ...
        """
        return AsyncLeadership(self, key, ttl_s, wait_s)

    # --- the cluster

    log = iterated(_Client.log)
    status = awaited(_Client.status)
    leader_status = awaited(_Client.leader_status)
    statistics = awaited(_Client.statistics)

    async def members(self) -> list[MemberStatus]:
        """All members as the leader sees them."""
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
