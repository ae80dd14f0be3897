"""Delivers messages to HTTP clients that *take* (dequeue) them.

The web process leases the messages, and extends the lease while a slow client reads. Once the
response has reached the client's machine, the messages are acknowledged. If it does not arrive,
they are *released*: they return to their queue, and the delivery does not count as an attempt. To
*settle* a message is to acknowledge or release it. A receipt is *stale* once its lease has ended.

An acknowledgement costs the nodes as much as the lease did, and hardly more for a hundred messages.
So acknowledgements are batched briefly, and no client waits for one. Later requests, other than
takes, must still find the messages gone:

- A request that writes sends the batch first (`send`). That is enough, because the leader executes
  the commands of one connection in order.
- A read is not ordered after those commands, so it waits briefly for the batch to end (`settled`).

A message that is still leased also blocks its group, and counts towards `max-leased`. So a message
with a group is acknowledged at once, and a take that finds nothing checks for pending
acknowledgements (`is_busy`) before it reports that.

If no node answers, acks and releases are retried until one does. If that takes longer than the
lease, a message that was taken may be delivered again, and a warning is logged. In a sharded store
each shard has its own batches, and a read waits only for those of its shard.
"""

import asyncio
import functools
import logging
from collections.abc import Awaitable, Callable, Coroutine

from raftnet.client.aio.client import AsyncClient
from raftnet.client.internal.shardmap import shard_of
from raftnet.client.values.receipts import AsyncLeasedMessage
from raftnet.client.values.statuses import STALE_MEANING
from raftnet.config import MachineConfig
from raftnet.errors import NoAnswerError, RaftnetError
from raftnet.wire.queueresults import Outcome
from raftnet.wire.slots import slot_of_delivery

LEASE_S = 30.0  # the lease of a take, and the default for other leases over HTTP
_EXTENSIONS_PER_LEASE = 3  # so the lease is extended after a third of its time
_JOIN_S = 0.01  # time to collect a batch of acknowledgements
_SETTLED_S = 1.0  # a reader's timeout for a batch, which cannot end without a leader
_TCP_DELAY_S = 0.25  # a client's TCP acknowledges an answer within this time
_AGAIN_S = 1.0  # pause before a retry
_RECEIPTS_MAX = MachineConfig().receipts_per_command_max
_DISCONNECTED = "the client disconnected before it received the response"
_LOG = logging.getLogger("raftnet")

Messages = list[AsyncLeasedMessage]


class Delivery:
    """Keeps the messages of one response leased until it is known whether the response arrived."""

    def __init__(self, acks: Acks, messages: Messages) -> None:
        self._acks = acks
        self._messages = messages
        self._extending: asyncio.Task[None] | None = None
        loop = asyncio.get_running_loop()
        # Done once it is known whether the response arrived. `Acks.settled` waits for that.
        self._arrival_known: asyncio.Future[None] = loop.create_future()
        acks.in_flight[self._arrival_known] = loop.time()
        self._schedule_extension()

    def _schedule_extension(self) -> None:
        self._extension_timer = asyncio.get_running_loop().call_later(
            LEASE_S / _EXTENSIONS_PER_LEASE, self._extend
        )

    def _extend(self) -> None:
        """Extend the leases in the background, and schedule the next extension."""
        # A previous extension that is still running is retrying for lack of a leader, so a second
        # one would not help.
        if self._extending is None or self._extending.done():
            extension = _send_until_answered(
                lambda: self._acks.client.extend(self._messages, LEASE_S),
                "cannot extend the leases for a slow client, so its messages may be "
                "delivered twice",
            )
            self._extending = asyncio.create_task(extension)
        self._schedule_extension()

    async def told(self, arrived: bool) -> None:
        """Acknowledge the messages if the response has arrived, and otherwise release them. This is
        the callback by which the HTTP server tells, once, whether it has arrived."""
        self._extension_timer.cancel()
        # The response is no longer in flight. Wake the requests that wait for that in `settled`.
        del self._acks.in_flight[self._arrival_known]
        self._arrival_known.set_result(None)
        if arrived:
            self._acks.add(self._messages)
        else:
            await self._acks.give_back(self._messages)


class Acks:
    """The pending acknowledgements of a web process.

    A taken message passes three stages. First its HTTP response is `in_flight` to the client. Then
    it is `_waiting` for the next batch. Then a task in `_under_way` sends that batch to the nodes.
    """

    def __init__(self, client: AsyncClient) -> None:
        self.client = client
        # The responses that may not have arrived yet. Each has a future that is done once that is
        # known, and its start time.
        self.in_flight: dict[asyncio.Future[None], float] = {}
        self._waiting: Messages = []  # the next batch of acknowledgements
        self._timer: asyncio.TimerHandle | None = None  # sends `_waiting`
        # The tasks that are sending acks or releases, each with its shard (0 without shards).
        self._under_way: dict[asyncio.Task[None], int] = {}

    @property
    def is_busy(self) -> bool:
        """Whether a message that a client may already have received is still leased."""
        return bool(self.in_flight or self._waiting or self._under_way)

    def add(self, messages: Messages) -> None:
        """Add delivered messages to the next batch of acknowledgements, which is sent after at most
        _JOIN_S seconds."""
        if len(self._waiting) + len(messages) > _RECEIPTS_MAX:
            self._send_batch()
        self._waiting += messages
        if any(message.group is not None for message in messages):
            self._send_batch()  # at once, because a leased message blocks its group
        elif self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_JOIN_S, self._send_batch)

    def _send_batch(self) -> None:
        """Start acknowledging the waiting messages, with one command for each shard."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        batches: dict[int, Messages] = {}
        for message in self._waiting:
            batches.setdefault(self._shard_of(message), []).append(message)
        self._waiting = []
        for shard, batch in batches.items():
            acknowledging = _send_until_answered(
                functools.partial(self.client.ack, batch),
                "cannot acknowledge dequeued messages, so they may be redelivered",
            )
            self._start(shard, acknowledging)

    def _shard_of(self, message: AsyncLeasedMessage) -> int:
        """Return the number of the shard that holds the message; 0 without shards. The lease's
        delivery number contains the slot (hash bucket) of the message's queue."""
        return shard_of(self.client, slot_of_delivery(message.delivery))

    def _start(self, shard: int, settling: Coroutine[None, None, None]) -> asyncio.Task[None]:
        """Run an ack or a release in a task that `settled` can wait for."""
        task = asyncio.create_task(settling)
        self._under_way[task] = shard
        task.add_done_callback(self._under_way.pop)
        return task

    async def give_back(self, messages: Messages) -> None:
        """Return messages to their queue. This continues if the caller is cancelled, and a web
        process that stops waits for it."""
        await asyncio.shield(self.begin_give_back(messages))

    def begin_give_back(self, messages: Messages) -> asyncio.Task[None]:
        """Start a task that gives back (releases) messages of one queue, and return the task. The
        messages can be delivered again at once."""
        return self._start(
            self._shard_of(messages[0]),
            _send_until_answered(
                lambda: self.client.release(messages, 0.0, _DISCONNECTED),
                "cannot return messages to their queue before their leases expire",
                may_be_stale=True,
            ),
        )

    async def send(self) -> None:
        """Send the pending acknowledgements, so that they precede all later commands."""
        self._send_batch()
        if self._under_way:
            await asyncio.sleep(0)  # lets each task start and send its command

    async def settled(self, limit_s: float = 0.0, shard: int = 0) -> None:
        """Wait until the pending acknowledgements have succeeded or failed, or until a timeout.

        The timeout is `limit_s`, or _SETTLED_S if that is 0. If `shard` is not 0, wait only for the
        acknowledgements of that shard, and for those whose shard is unknown (0).
        """
        # A response counts as arrived only after its TCP ACK, which the client's machine may delay.
        # Meanwhile the client may have read it and sent this request on another connection. So
        # first wait for the responses that were sent within that delay.
        since = asyncio.get_running_loop().time() - _TCP_DELAY_S
        recent = [response for response, began in self.in_flight.items() if began > since]
        if recent:
            await asyncio.wait(recent, timeout=_TCP_DELAY_S)
        self._send_batch()
        tasks = []
        for task, task_shard in self._under_way.items():
            if not shard or task_shard in (shard, 0):
                tasks.append(task)
        if tasks:
            await asyncio.wait(tasks, timeout=limit_s or _SETTLED_S)


async def _send_until_answered(
    call: Callable[[], Awaitable[list[Outcome]]], warning: str, may_be_stale: bool = False
) -> None:
    """Run an ack, release or extension, and retry it until a node answers.

    No client is left to tell about a failure, so `warning` is logged with the reason. A stale
    receipt is a failure too, unless `may_be_stale` is set.
    """
    failure = ""
    may_have_been_executed = False  # by an earlier attempt that got no answer
    clock = asyncio.get_running_loop().time
    # The lease began or was last extended at most one extension interval ago, so it lasts at least
    # until this time.
    leased_until = clock() + LEASE_S - LEASE_S / _EXTENSIONS_PER_LEASE
    while True:
        try:
            outcomes = await call()
        except NoAnswerError as error:
            if not error.known:  # the outcome of this attempt is unknown
                may_have_been_executed = True
            await asyncio.sleep(_AGAIN_S)
            continue
        except RaftnetError as error:
            failure = str(error)
        else:
            # Before `leased_until`, the lease cannot have expired. A stale receipt then means that
            # an earlier attempt has succeeded.
            was_done = may_have_been_executed and clock() < leased_until
            if Outcome.STALE in outcomes and not (was_done or may_be_stale):
                failure = STALE_MEANING
        break
    if failure:
        _LOG.warning("%s: %s", warning, failure)
