"""The queues of a MemoryClient, for the calls that do not go through its `_send`.

On a real cluster, streams and consume() loops use a connection of their own, to have several
requests in flight. Here they send one request at a time.
"""

import contextlib
import math
from collections.abc import Callable, Generator, Iterable, Iterator
from typing import Any, Protocol

from raftnet.client import Consumer, LeasedMessage, Queue, RaftnetError, RefusedError
from raftnet.client.blocking.acks import BlockingAcks
from raftnet.client.blocking.repeating import Wakeup
from raftnet.client.blocking.stopping import Stop
from raftnet.client.blocking.stream import reply_ids
from raftnet.client.calls import enqueues
from raftnet.client.calls.consuming import ConsumeLoop, LoopSteps
from raftnet.client.calls.heldleases import HeldLeases
from raftnet.client.core.logs import warn
from raftnet.client.internal.running import perform
from raftnet.client.values.arguments import flag
from raftnet.client.values.checks import message_data, milliseconds
from raftnet.client.values.options import Delay, Tag
from raftnet.client.values.payloads import messages_or_json
from raftnet.client.values.times import Time
from raftnet.tasks.testing.offline import NO_POOLS, refused
from raftnet.wire.requests import Reply

RUN_FIRST = "time passes only in cluster.run(), so call that first"


class _Memory(Protocol):
    """The members of MemoryClient that this module uses."""

    @property
    def timeout_s(self) -> float: ...

    def reply_to(self, command: bytes) -> Reply: ...

    def consumed(self, steps: LoopSteps[None], held: HeldLeases) -> Iterator[Any]: ...

    def next_delivery_s(self, queue: bytes) -> float: ...


class MemoryQueue(Queue):
    """The result of MemoryClient.queue."""

    _client: _Memory

    work = refused("work", NO_POOLS)

    def enqueue_stream(
        self,
        messages: Iterable[str | bytes | None] | None = None,
        priority: int = 0,
        delay_s: Delay = 0.0,
        ttl_s: Time = 0.0,
        refusals: bool = False,
        *,
        json: object = ...,
        group: Tag | None = None,
        keep_s: Time = 0.0,
        dedup: Iterable[Tag] | None = None,
    ) -> Iterator[int | RefusedError]:
        stream = messages_or_json(messages, json)
        encode = enqueues.stream_encoder(self._name, priority, delay_s, ttl_s, group, keep_s, dedup)
        enqueues.check_dedup_count(dedup, messages, json)
        return self._ids(stream, encode, flag(refusals, "refusals"))

    def _ids(
        self,
        messages: Iterable[str | bytes | None],
        encode: Callable[[bytes], bytes],
        refusals: bool,
    ) -> Iterator[int | RefusedError]:
        for message in messages:
            if message is not None:
                reply = self._client.reply_to(encode(message_data(message)))
                yield from reply_ids(reply, refusals)

    def consume(
        self,
        lease_s: Time = 30.0,
        prefetch: int = 10,
        wait_s: Time | None = None,
        consumer: str | None = None,
        *,
        auto_ack: bool | None = None,
    ) -> Consumer:
        return _MemoryConsumer(
            self._client, self._name, lease_s, prefetch, wait_s, consumer, auto_ack
        )


class _MemoryConsumer(Consumer):
    """A Consumer that never waits for virtual time. It does wait, in real time, for other threads
    to settle the messages that it has handed to them."""

    _client: _Memory

    def __init__(
        self,
        client: _Memory,
        queue: bytes,
        lease_s: Time,
        prefetch: int,
        wait_s: Time | None,
        consumer: str | None,
        auto_ack: bool | None,
    ) -> None:
        self._changed = Wakeup()  # a message was settled, or the loop was stopped
        super().__init__(
            client,
            queue,
            lease_s,
            prefetch,
            wait_s=0,
            consumer=consumer,
            stop=_StopWithoutSockets(self._changed),
            auto_ack=auto_ack,
        )
        self._wait_s = math.inf
        if wait_s is not None:
            self._wait_s = milliseconds(wait_s, "wait_s") / 1000

    def __iter__(self) -> Iterator[LeasedMessage]:
        loop = self._new_loop()
        loop.held.on_change = self._changed.set
        try:
            while not self._stop.asked:
                had_unsettled = bool(loop.held)
                has_yielded = yield from self._ready_messages(loop)
                if self._wait_s == 0 or self._stop.asked:
                    return
                if has_yielded:
                    continue
                # A nack makes its message ready again, and an ack the next one of its group.
                limit_s = min(self._wait_s, self._client.timeout_s)
                if not (had_unsettled and self._changed.wait(limit_s)):
                    self._check_end()
                    return
        finally:
            give_back = loop.leave()
            if give_back is not None:
                with contextlib.suppress(RaftnetError):
                    perform(self._client, lambda _caller: give_back)

    def _ready_messages(self, loop: ConsumeLoop) -> Generator[LeasedMessage, None, bool]:
        """Yield messages until none is ready, and return whether there were any."""
        has_yielded = False
        acks = _NoPipeline(self._client, loop.held, warn, self._queue)
        for message in self._client.consumed(loop.steps(acks), loop.held):
            if message is not None:
                has_yielded = True
                yield message
            elif not self._changed.wait(self._client.timeout_s):
                raise RaftnetError(
                    f"consume() has waited {self._client.timeout_s:g} s for its {len(loop.held)} "
                    "unacknowledged messages: call ack() or nack() on each, or increase prefetch"
                )
        return has_yielded

    def _check_end(self) -> None:
        """Raise an error unless the loop would end on a real cluster too, with no more messages."""
        name = self._queue.decode(errors="surrogateescape")
        if self._wait_s == math.inf:
            raise RaftnetError(
                f"the queue {name!r} has no ready message, and nothing can arrive "
                "while a test waits: pass wait_s to consume(), or end the loop"
            )
        due_s = self._client.next_delivery_s(self._queue)
        if due_s <= self._wait_s:
            raise RaftnetError(
                f"the next message of the queue {name!r} is due in {due_s:g} s, but "
                f"{RUN_FIRST}, or pass wait_s=0 to consume()"
            )


class _NoPipeline(BlockingAcks):
    """Makes a loop send each acknowledgement as an ordinary request."""

    def is_usable(self) -> bool:
        return False


class _StopWithoutSockets(Stop):
    """Stops a loop that waits only for its Wakeup."""

    def __init__(self, wakeup: Wakeup) -> None:
        self.asked = False
        self._wakeup = wakeup

    def ask(self) -> None:
        self.asked = True
        self._wakeup.set()
