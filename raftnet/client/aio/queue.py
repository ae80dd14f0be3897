"""AsyncQueue: one queue of a cluster, for an AsyncClient."""

from collections.abc import AsyncIterable, AsyncIterator, Iterable
from typing import TYPE_CHECKING, Any, Unpack, overload

from raftnet.client.aio.consumer import AsyncConsumer
from raftnet.client.aio.job import AsyncJob
from raftnet.client.aio.methods import absent, awaited, iterated
from raftnet.client.aio.runner import AsyncRunner
from raftnet.client.aio.stream import AsyncStream, MessagesAndNone
from raftnet.client.calls import enqueues
from raftnet.client.calls.messages import ListingOptions
from raftnet.client.calls.state import CallerState
from raftnet.client.core.originals import originals_of
from raftnet.client.queue import Queue
from raftnet.client.values import payloads
from raftnet.client.values.arguments import flag
from raftnet.client.values.checks import queue_name
from raftnet.client.values.messages import Message, MessagePage
from raftnet.client.values.options import Delay, Tag
from raftnet.client.values.receipts import AsyncLeasedMessage
from raftnet.client.values.times import Time
from raftnet.errors import RefusedError
from raftnet.wire.queueresults import Inspected

Messages = Iterable[str | bytes] | AsyncIterable[str | bytes]
_Queue = originals_of(Queue)


class AsyncQueue:
    """A named queue of messages (bytes, at most 1 MiB each; str is sent as UTF-8).

    to put in           enqueue, enqueue_batch, enqueue_many, enqueue_stream
    jobs with results   submit, job
    to take for good    dequeue, dequeue_many, dequeue_pieces
    to take for a time  lease, lease_pieces; then ack, nack, reject and extend of the message
    a loop of your own  consume
    to look             peek, size, describe, leases, waiters, inspect
    single messages     cancel, promote
    as a whole          configure, pause, unpause, purge, redrive, delete
    topics, schedules   subscribe, unsubscribe; schedule, unschedule, run_schedule

    AsyncClient.queue gives one. An async method is awaited, and one that returns an
    AsyncIterator is for `async for`; all else is as with Queue. What is a LeasedMessage there is an
    AsyncLeasedMessage here, whose methods are awaited too.

    A dequeue or lease that is cancelled ends at once, and loses no message: what arrives meanwhile
    goes to the client's next call for the same, or back to the queue. A dequeued message goes
    back without its group and is no longer a job, so lease such messages instead.
    """

    def __init__(self, client: AsyncRunner, name: str) -> None:
        self.name = name
        self._client = client
        self._name = queue_name(name)
        self._perform = client._perform

    @property
    def _caller(self) -> CallerState:
        return self._client._caller

    # --- enqueueing

    enqueue = awaited(_Queue.enqueue)
    enqueue_batch = awaited(_Queue.enqueue_batch)
    enqueue_command = _Queue.enqueue_command
    submit = awaited(_Queue.submit, AsyncJob)

    def job(self, id: int) -> AsyncJob:
        """Return the job with this message id. This sends no request."""
        return AsyncJob(self._client, self._name, id)

    async def enqueue_many(
        self,
        messages: Messages | None = None,
        *,
        json: object = ...,
        group: Tag | None = None,
        keep_s: Time = 0.0,
    ) -> list[int]:
        """Append the messages of any iterable, also an asynchronous one, each by itself, pipelined;
        returns their ids. `json`: such an iterable of JSON values, instead of `messages`."""
        stream = self.enqueue_stream(messages, json=json, group=group, keep_s=keep_s)
        return [found async for found in stream if not isinstance(found, RefusedError)]

    def enqueue_stream(
        self,
        messages: MessagesAndNone | None = None,
        priority: int = 0,
        delay_s: Delay = 0.0,
        ttl_s: Time = 0.0,
        refusals: bool = False,
        *,
        json: object = ...,
        group: Tag | None = None,
        keep_s: Time = 0.0,
    ) -> AsyncIterator[int | RefusedError]:
        """As Queue.enqueue_stream; the messages may come from an asynchronous iterable."""
        if messages is None and isinstance(json, AsyncIterable):
            messages = (payloads.json_data(None, value) async for value in json)
        elif not isinstance(messages, AsyncIterable) or json is not ...:
            messages = payloads.messages_or_json(messages, json)
        encode = enqueues.stream_encoder(self._name, priority, delay_s, ttl_s, group, keep_s)
        stream = AsyncStream(self._client, self._name, encode, flag(refusals, "refusals"))
        return stream.ids(messages)

    # --- dequeueing

    dequeue_many = awaited(_Queue.dequeue_many)
    dequeue_pieces = iterated(_Queue.dequeue_pieces)
    lease = awaited(_Queue.lease, list[AsyncLeasedMessage])
    lease_pieces = iterated(_Queue.lease_pieces, list[AsyncLeasedMessage])

    # --- consumer loops

    def consume(
        self,
        lease_s: Time = 30.0,
        prefetch: int = 10,
        wait_s: Time | None = None,
        consumer: str | None = None,
        *,
        auto_ack: bool = True,
    ) -> AsyncConsumer:
        """The messages one after the other, for a loop of your own:

            async for message in queue.consume():
                await work(message.text)

        The next turn acknowledges the message. Leaving the loop by `break`, `return` or an
        exception gives it back, without a reason, and so does cancelling the task. `async with
        message:` in the loop knows the exception, and sends it. Or await the message's own ack,
        nack and extend. A message whose `async with` block is open is settled by that block alone.

        After a quick job, the loop and `async with message:` send the acknowledgement without
        waiting for the reply. This task's next call and closing the client wait for it.

        To hand messages to other tasks, give `auto_ack=False`. The loop then acknowledges nothing,
        and waits while `prefetch` messages are unsettled. Their leases are extended until they are
        settled, also after the loop has ended.

        `lease_s`: how soon others get the messages of a program that died. While it lives, leases
        are extended by the event loop, which nothing may hold up for that long. `prefetch`: up to
        so many are taken at once; 1 for work that takes long, so that other consumers have some
        too. `wait_s`: end when none came for so long.

        The loop ends by stop() of what this gives, which any thread or signal handler may call.
        Once a node has answered, it outlives any outage, and logs that to `raftnet` (logging).
        """
        return AsyncConsumer(
            self._client, self._name, lease_s, prefetch, wait_s, consumer, auto_ack
        )

    if not TYPE_CHECKING:
        work = absent(
            "AsyncQueue has no worker pool: use consume(), or call work() on a queue of "
            "client.blocking()"
        )

    # --- inspecting

    peek = awaited(_Queue.peek)
    size = awaited(_Queue.size)
    describe = awaited(_Queue.describe)
    leases = awaited(_Queue.leases)
    waiters = awaited(_Queue.waiters)

    if TYPE_CHECKING:  # `awaited` would keep only the first overload

        @overload
        async def dequeue(self, wait_s: Time = 0.0, lease_s: None = None) -> Message | None: ...

        @overload
        async def dequeue(
            self, wait_s: Time = 0.0, lease_s: Time = ...
        ) -> AsyncLeasedMessage | None: ...

        async def dequeue(self, *arguments: Any, **options: Any) -> Any: ...

        @overload
        async def inspect(
            self, limit: int = 10, local: str | None = None
        ) -> tuple[int, list[Inspected]]: ...

        @overload
        async def inspect(
            self, limit: int = 10, local: str | None = None, **options: Unpack[ListingOptions]
        ) -> tuple[int, MessagePage]: ...

        async def inspect(self, *arguments: Any, **options: Any) -> Any: ...
    else:
        dequeue = awaited(_Queue.dequeue)
        inspect = awaited(_Queue.inspect)

    # --- managing the queue

    cancel = awaited(_Queue.cancel)
    promote = awaited(_Queue.promote)
    configure = awaited(_Queue.configure)
    pause = awaited(_Queue.pause)
    unpause = awaited(_Queue.unpause)
    delete = awaited(_Queue.delete)
    purge = awaited(_Queue.purge)
    redrive = awaited(_Queue.redrive)
    subscribe = awaited(_Queue.subscribe)
    unsubscribe = awaited(_Queue.unsubscribe)
    schedule = awaited(_Queue.schedule)
    unschedule = awaited(_Queue.unschedule)
    run_schedule = awaited(_Queue.run_schedule)
