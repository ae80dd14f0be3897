"""AsyncQueue: one queue of a cluster, for an AsyncClient."""

from collections.abc import AsyncIterable, AsyncIterator, Iterable
from typing import TYPE_CHECKING, Any, Unpack, overload

from raftnet.client.aio.consumer import AsyncConsumer
from raftnet.client.aio.job import AsyncJob
from raftnet.client.aio.methods import absent, awaited, iterated
from raftnet.client.aio.runner import AsyncRunner
from raftnet.client.aio.stream import AsyncStream, MessagesAndNone
from raftnet.client.calls import enqueues, results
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
from raftnet.client.values.results import ParseFloat
from raftnet.client.values.times import Time
from raftnet.errors import RefusedError
from raftnet.wire.queueresults import Inspected

Messages = Iterable[str | bytes] | AsyncIterable[str | bytes]
_Queue = originals_of(Queue)


class AsyncQueue:
    """A named queue of messages, returned by AsyncClient.queue. A message is up to 1 MiB of bytes;
    a str is sent as UTF-8.

    sending             enqueue, enqueue_batch, enqueue_many, enqueue_stream
    jobs with results   submit, job, results
    at most once        dequeue, dequeue_many, dequeue_pieces
    at least once       lease, lease_pieces; then ack, nack, reject and extend of the message
    consumer loop       consume
    monitoring          peek, size, describe, leases, waiters, inspect
    single messages     cancel, promote
    the whole queue     configure, pause, unpause, purge, redrive, delete
    topics, schedules   subscribe, unsubscribe; schedule, unschedule, run_schedule

    Await the async methods, and use `async for` with those that return an AsyncIterator. They share
    their documentation with Queue, so add `await` to its examples. A leased message is an
    AsyncLeasedMessage, whose methods are awaited too. To *settle* it is to ack, nack or reject it.
    help(AsyncClient) describes the errors and common arguments, and options.md the settings.

    A dequeue or lease that is cancelled ends at once, although the cluster may already have handed
    it a message. If the same call is repeated within 0.2 s, it gets that message. Otherwise the
    client releases the message, which keeps its id, its group and its position. If that fails, the
    message is redelivered when its lease expires. A dequeue that must wait uses a lease too.

    The exception is a dequeue that is cancelled during the one request that removes its message.
    That message is enqueued again at the front, with a new id, without its group, and no longer as
    a job. If that fails, it is passed to the event loop's exception handler, which logs it.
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

    async def results(
        self,
        jobs: Iterable[AsyncJob | int],
        timeout_s: Time | None = None,
        *,
        errors: bool = False,
        parse_float: ParseFloat = None,
    ) -> list[Any]:
        """Wait for these jobs of the queue, or the jobs with these ids, and return their results in
        the same order. The arguments and errors are those of `Queue.results`."""
        steps = results.of_queue(self._client, self._name, jobs, timeout_s, errors, parse_float)
        return await self._perform(steps)

    def job(self, id: int) -> AsyncJob:
        """Return a handle on the job with this message id. This sends no request."""
        return AsyncJob(self._client, self._name, id)

    async def enqueue_many(
        self,
        messages: Messages | None = None,
        priority: int = 0,
        delay_s: Delay = 0.0,
        ttl_s: Time = 0.0,
        dedup: Iterable[Tag] | None = None,
        *,
        json: object = ...,
        group: Tag | None = None,
        keep_s: Time = 0.0,
    ) -> list[int]:
        """Enqueue the messages of a plain or asynchronous iterable, and return their ids in order.

        The requests are pipelined, but not atomic. If a message is refused, this raises
        RefusedError, and other messages may already be in the queue. `json` is an iterable of JSON
        values, to use instead of `messages`. The options are those of `enqueue_batch`, but `dedup`
        may be any plain iterable.
        """
        stream = self.enqueue_stream(
            messages, priority, delay_s, ttl_s, json=json, group=group, keep_s=keep_s, dedup=dedup
        )
        return [result async for result in stream if not isinstance(result, RefusedError)]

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
        dedup: Iterable[Tag] | None = None,
    ) -> AsyncIterator[int | RefusedError]:
        """Like `enqueue_many`, but return an asynchronous iterator that yields the id of each
        message in order. Messages are sent only while it is iterated.

        A None among the messages flushes the stream: it sends the buffered messages, and yields all
        their ids. By default, the first refused message raises RefusedError, and later messages may
        already be in the queue. With `refusals=True`, that error is yielded in place of the id. The
        other options are as for `enqueue_many`.
        """
        source: MessagesAndNone
        if messages is None and isinstance(json, AsyncIterable):
            source = (payloads.json_data(None, value) async for value in json)
        elif isinstance(messages, AsyncIterable) and json is ...:
            source = messages
        else:
            source = payloads.messages_or_json(messages, json)
        encode = enqueues.stream_encoder(self._name, priority, delay_s, ttl_s, group, keep_s, dedup)
        enqueues.check_dedup_count(dedup, messages, json)
        stream = AsyncStream(self._client, self._name, encode, flag(refusals, "refusals"))
        return stream.ids(source)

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
        auto_ack: bool | None = None,
    ) -> AsyncConsumer:
        """Return the queue's messages for an `async for` loop, which leases them:

            async for message in queue.consume():
                async with message:
                    await work(message.text)

        The block acknowledges the message at its end. After an exception, it nacks the message with
        the queue's backoff and lets the exception propagate. After a cancellation or Ctrl-C there
        is no backoff. If the exception was caused by the nodes' full memory, the message is
        released instead. To stay in the loop, raise raftnet.client.Retry for a retry, or
        raftnet.client.Reject for a dead letter. Or call the message's own ack, nack or reject.

        Moving on from a message that is neither settled nor inside its block raises MalformedError,
        and the message stays in the queue. If `break`, `return`, an exception or a cancellation
        ends the loop, such a message returns to the queue, and no reason is recorded.

        If a message took less than 0.1 s, its acknowledgement is sent without waiting for the
        reply. The task's next client call waits for that reply, and so does closing the client. If
        the lease had already ended, the loop logs a warning and sets `message.lost`.

        `lease_s`: how soon the messages are redelivered if this program dies. While it runs, a
            background task extends the leases, so do not block asyncio for that long.
        `prefetch`: the most messages to lease at once. Use 1 for slow work, so that other consumers
            get their share.
        `wait_s`: end the loop if no message arrives for this long (default: never).
        `consumer`: the name under which the leases are listed (default: this host and process).
        `auto_ack`: pass False to settle messages later, in other tasks or in batches. The loop then
            waits while `prefetch` messages are unsettled. Their leases are extended until they are
            settled, even after the loop has ended. With True, moving on acknowledges the message.

        To end the loop from elsewhere, call `stop()` on the returned object. Once a node has
        answered, the loop continues through any outage, and logs it to the logger `raftnet`.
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
