"""JoinedCommands: the frequent commands of HTTP and SQS, which concurrent requests share.

Requests are *joined* when their messages or receipts are sent in one command (joiner.py). A command
costs the nodes far more than a further message or receipt in it. Each token has its own
JoinedCommands, with its own client, so the requests of different tokens are never joined.

A Joiner's `run(key, items)` combines concurrent calls with equal keys, and returns a result for
each of the caller's own items. A lease has no real items, so it passes one None per wanted message.
"""

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from raftnet.client.aio.client import AsyncClient
from raftnet.client.calls.receives import Received
from raftnet.client.core.clocks import clock
from raftnet.client.internal import receiving
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.receipts import AsyncLeasedMessage
from raftnet.web.joining.joiner import Joiner
from raftnet.wire.queueresults import Outcome
from raftnet.wire.receives import LATE
from raftnet.wire.slots import slot_of_delivery

BYTES_MAX = 4 * 1024  # the largest message that is joined; a larger one would gain little
POLLS_BETWEEN_TRIES = 32  # see `_lease_joined`

Receipt = tuple[int, int]  # message id and delivery


class Destination(NamedTuple):
    """A queue, and the options that all messages of an enqueue have."""

    queue: str
    priority: int = 0
    delay_s: float = 0.0
    ttl_s: float = 0.0
    group: str | bytes | None = None
    keep_s: float = 0.0


class NewMessage(NamedTuple):
    """A message to enqueue."""

    data: bytes
    dedup: str | bytes = ""  # the deduplication id; empty if there is none


class Added(NamedTuple):
    """The result of enqueueing a message."""

    message_id: int
    is_duplicate: bool  # then the id is that of the earlier message


class Source(NamedTuple):
    """A queue, and the options of a lease."""

    queue: str
    lease_s: float
    consumer: str | None


class JoinedCommands:
    """Enqueues, acks and leases through `client`, joined where that is possible. `give_back`
    returns the messages of a cancelled call to their queue."""

    def __init__(
        self, client: AsyncClient, give_back: Callable[[list[AsyncLeasedMessage]], object]
    ) -> None:
        self._client = client
        self._enqueue_joiner = Joiner(self._enqueue)
        self._ack_joiner = Joiner(self._ack)
        self._lease_joiner = Joiner(self._lease, give_back)
        self._receive_joiner = Joiner(  # leases for SQS, whose results wrap the messages
            self._receive, lambda received: give_back([item.message for item in received])
        )
        # A lease that waits for messages (a long poll) first tries a joined command. That try is
        # wasted on an empty queue, so this many of the next long polls skip it.
        self._polls_to_send_alone = POLLS_BETWEEN_TRIES

    # --- enqueueing

    def enqueue(self, to: Destination, messages: list[NewMessage]) -> Awaitable[list[Added]]:
        """Enqueue all of the messages or none. If one of them is large, they are sent alone."""
        for message in messages:
            if len(message.data) > BYTES_MAX:
                return self._enqueue(to, messages)
        return self._enqueue_joiner.run(to, messages)

    async def _enqueue(self, to: Destination, messages: list[NewMessage]) -> list[Added]:
        """Send one enqueue command, and return the result for each message."""
        queue = self._client.queue(to.queue)
        if len(messages) == 1 and not messages[0].dedup:  # cheaper than a batch
            message_id = await queue.enqueue(
                messages[0].data,
                to.priority,
                to.delay_s,
                to.ttl_s,
                group=to.group,
                keep_s=to.keep_s,
            )
            return [Added(message_id, False)]  # without `dedup`, it cannot be a duplicate
        dedup = [message.dedup for message in messages]
        ids = await queue.enqueue_batch(
            [message.data for message in messages],
            to.priority,
            to.delay_s,
            to.ttl_s,
            dedup if any(dedup) else None,  # None if no message has a deduplication id
            group=to.group,
            keep_s=to.keep_s,
        )
        duplicates = set(ids.duplicates)  # indexes into `ids`
        return [Added(message_id, index in duplicates) for index, message_id in enumerate(ids)]

    # --- acknowledging

    def ack(self, receipts: list[Receipt]) -> Awaitable[list[Outcome]]:
        """Acknowledge messages, and return the outcome for each receipt.

        A receipt's delivery number contains its queue's *slot*, a hash bucket that one shard owns.
        Only receipts of the same slot are joined, so that a shard that is down does not fail the
        acks for other shards.
        """
        slots = {slot_of_delivery(delivery) for _, delivery in receipts}
        if len(slots) > 1:
            return self._ack(None, receipts)
        return self._ack_joiner.run(slots.pop(), receipts)

    def _ack(self, _slot: int | None, receipts: list[Receipt]) -> Awaitable[list[Outcome]]:
        """Send one ack command. `_slot` is only the key by which the Joiner groups calls."""
        return self._client.ack(list(receipts))

    # --- leasing

    def lease(
        self, source: Source, count: int, wait_s: float
    ) -> Awaitable[list[AsyncLeasedMessage]]:
        """Lease up to `count` messages. `source` has the queue and the options of the lease.

        A request for several messages is sent alone. If it were joined, the size limit of the
        shared reply could leave it with fewer messages than it would get alone.
        """
        if count > 1:
            return self._lease(source, [None] * count, wait_s)
        return self._lease_joined(self._lease_joiner, self._lease, source, count, wait_s)

    def receive(self, source: Source, count: int, wait_s: float) -> Awaitable[list[Received]]:
        """Lease up to `count` messages for a standard (not FIFO) queue of SQS. The receipts still
        work after the lease has expired, until the message is delivered again."""
        return self._lease_joined(self._receive_joiner, self._receive, source, count, wait_s)

    async def _lease_joined[Taken](
        self,
        joiner: Joiner[Source, None, Taken],
        send: Callable[[Source, list[None], float], Awaitable[list[Taken]]],
        source: Source,
        count: int,
        wait_s: float,
    ) -> list[Taken]:
        """Lease up to `count` messages, joined by `joiner` if possible, or else alone with `send`.

        A command that waits for messages cannot be shared. So a long poll first tries a joined
        command that does not wait, and waits alone only if that finds nothing. On an empty queue
        that try is wasted, so after such a miss the next POLLS_BETWEEN_TRIES long polls skip it.
        """
        wanted = [None] * count  # a Joiner takes one item for each wanted result
        if not wait_s:
            return await joiner.run(source, wanted)
        if self._polls_to_send_alone:
            self._polls_to_send_alone -= 1
            return await send(source, wanted, wait_s)
        deadline = clock() + wait_s
        messages = await joiner.run(source, wanted)
        if messages:
            return messages
        self._polls_to_send_alone = POLLS_BETWEEN_TRIES
        return await send(source, wanted, max(0.0, deadline - clock()))

    def _lease(
        self, source: Source, wanted: list[None], wait_s: float = 0.0
    ) -> Awaitable[list[AsyncLeasedMessage]]:
        """Send one lease command for `len(wanted)` messages."""
        return self._client.queue(source.queue).lease(
            source.lease_s, len(wanted), wait_s, source.consumer
        )

    def _receive(
        self, source: Source, wanted: list[None], wait_s: float = 0.0
    ) -> Awaitable[list[Received]]:
        """Send one SQS receive command for `len(wanted)` messages."""
        return receiving.receive(
            self._client,
            to_bytes(source.queue),
            source.lease_s,
            len(wanted),
            wait_s,
            source.consumer,
            LATE,  # the receipts still work after the lease has expired
        )
