"""Consumer: the blocking client's loop over the messages of a queue.

calls/consuming.py decides which requests are sent. A separate thread extends the leases.

When a loop ends, it first waits for its unconfirmed acknowledgements. It then releases the messages
that the program does not have to settle; if no node answers, they are redelivered when their leases
expire. The thread keeps running until the other messages are settled or the client is closed. A
forked child leaves the parent's messages alone.
"""

import contextlib
import math
from collections.abc import Callable, Iterator
from typing import Any

from raftnet.client.blocking.acks import BlockingAcks
from raftnet.client.blocking.repeating import RepeatingThread, Wakeup
from raftnet.client.blocking.stopping import END_S, Stop
from raftnet.client.calls import leases
from raftnet.client.calls.acks import Confirm
from raftnet.client.calls.consuming import FULL_WAIT_S, ConsumeLoop
from raftnet.client.calls.steps import Items, Operation
from raftnet.client.core.logs import warn
from raftnet.client.core.process import FORKED, this_process
from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.values.times import Time
from raftnet.errors import NoAnswerError, RaftnetError
from raftnet.wire.queueresults import Outcome


class Consumer:
    """The messages of a queue, for a `for` loop. Queue.consume returns this, and describes the
    options.

        for message in queue.consume():
            work(message.text)

    By default, each message is acknowledged when the loop asks for the next one. The loop waits for
    new messages until `stop` is called or `wait_s` passes without one.

    If `break` or an exception ends the loop, its messages go back to the queue. That counts as a
    failed attempt for the current message, but not for prefetched ones.
    """

    def __init__(
        self,
        client: Any,
        queue: bytes,
        lease_s: Time,
        prefetch: int,
        wait_s: Time | None,
        consumer: str | None,
        stop: Stop | None = None,
        ending: Callable[[LeasedMessage], Operation[list[Outcome]]] = leases.ack,
        auto_ack: bool = True,
    ) -> None:
        self._client = client
        self._queue = queue
        self._auto_ack = auto_ack
        if stop is None:
            stop = Stop()
        self._stop = stop
        self._new_loop = lambda: ConsumeLoop(
            client._caller,
            queue,
            lease_s,
            prefetch,
            wait_s,
            consumer,
            lambda: self._stop.asked,
            warn,
            auto_ack,
            ending,
        )
        self._new_loop()  # raises for invalid arguments now

    def stop(self) -> None:
        """End the loop after the current message, or at once if the loop is waiting for one.
        Another thread or a signal handler may call this."""
        self._stop.ask()

    def __iter__(self) -> Iterator[LeasedMessage]:
        loop = self._new_loop()
        changed = Wakeup()
        if not self._auto_ack:
            loop.held.on_change = changed.set
        acks = BlockingAcks(self._client, loop.held, warn, self._queue)
        keeper = _LeaseKeeper(self._client, loop)
        steps = loop.steps(acks)  # yields messages for the program, and requests to send
        # How long to wait for unconfirmed acknowledgements at the end. The wait is short after
        # Ctrl-C, or if the loop has just waited for them in vain.
        limit_s = END_S
        try:
            keeper.start()
            request: Any = next(steps)
            while True:
                if type(request) is Items:
                    (message,) = request.items
                    if message is None:  # `prefetch` messages are unsettled, so wait for room
                        changed.wait(FULL_WAIT_S)
                    else:
                        yield message
                    keeper.check_process()
                    request = next(steps)
                    continue
                try:
                    if type(request) is Confirm:
                        result = acks.confirm(*request)
                    else:
                        result = self._client._send(request, self._stop)
                except RaftnetError as error:
                    keeper.check_process()  # a fork copies a green thread that is waiting
                    request = steps.throw(error)
                else:
                    request = steps.send(result)
        except StopIteration:
            return
        except GeneratorExit:  # the program has left its loop
            limit_s = math.inf
            raise
        finally:
            try:
                acks.finish(limit_s)
                keeper.leave()
            except BaseException:  # Ctrl-C may have interrupted `leave` itself
                keeper.leave()
                raise


class _LeaseKeeper:
    """The thread that extends the leases of one loop."""

    def __init__(self, client: Any, loop: ConsumeLoop) -> None:
        self._client = client
        self._loop = loop
        self._held = loop.held
        self._pool = client._pool  # closing the client replaces it
        self._process = this_process()
        self._has_left = False
        self._thread = RepeatingThread(self._extend, loop.extend_every_s, "raftnet leases")

    def start(self) -> None:
        """Start the thread. Call `leave` even if this is interrupted."""
        self._thread.start()

    def check_process(self) -> None:
        """Raise NoAnswerError in a forked child, which must not continue its parent's loop."""
        if self._process != this_process():
            raise NoAnswerError(FORKED, False)

    def leave(self) -> None:
        """Release the messages that the loop still holds. The thread ends once the program has
        settled the messages that it was handed."""
        if self._process != this_process():
            return
        operation = self._loop.leave()
        self._has_left = True
        self._held.on_change = self._end_if_done
        self._end_if_done()
        if operation is not None:
            with contextlib.suppress(RaftnetError):
                self._client._perform_within(operation, END_S)

    def _end_if_done(self) -> None:
        if not self._held:
            self._thread.end()

    def _extend(self) -> float | None:
        """Extend the leases, and return the pause before the next extension."""
        if self._has_left and (not self._held or self._client._pool is not self._pool):
            self._thread.end()
            return None
        for command in self._held.extensions():
            try:
                self._client._perform(command)
            except RaftnetError as error:
                self._held.extension_failed(error)
        return self._loop.extension_pause_s
