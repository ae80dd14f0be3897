"""Consumer: the blocking client's loop over the messages of a queue.

calls/consuming.py decides which requests are sent. A separate thread extends the leases.

When a loop ends, it first waits for its unconfirmed acknowledgements. It then returns its messages
to the queue; if no node answers, they are redelivered when their leases expire. But a message stays
leased if the program must *settle* it itself (ack, nack or reject it), as with auto_ack=False. The
thread runs until those messages are settled or the client is closed. A forked child leaves the
parent's messages alone.
"""

import contextlib
import math
from collections.abc import Iterator
from typing import Any

from raftnet.client.blocking.acks import BlockingAcks
from raftnet.client.blocking.repeating import RepeatingThread, Wakeup
from raftnet.client.blocking.stopping import END_S, Stop
from raftnet.client.calls.acks import Confirm
from raftnet.client.calls.consuming import FULL_WAIT_S, ConsumeLoop
from raftnet.client.calls.operation import Items
from raftnet.client.core.logs import warn
from raftnet.client.core.process import FORKED, this_process
from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.values.times import Time
from raftnet.errors import NoAnswerError, RaftnetError


class Consumer:
    """The messages of a queue, for a `for` loop. Queue.consume returns this, and describes the
    options.

        for message in queue.consume():
            with message:
                work(message.text)

    The loop waits for new messages until `stop` is called or `wait_s` passes without one.

    If `break` or an exception ends the loop, its unsettled messages go back to the queue. That
    counts as a failed attempt for the current message, but not for prefetched ones.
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
        auto_ack: bool | None = None,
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
        )
        self._new_loop()  # raises for invalid arguments now

    def stop(self) -> None:
        """End the loop after the current message, or at once if the loop is waiting for one.
        Another thread or a signal handler may call this."""
        self._stop.ask()

    def __iter__(self) -> Iterator[LeasedMessage]:
        loop = self._new_loop()
        changed = Wakeup()
        if self._auto_ack is False:
            loop.held.on_change = changed.set
        acks = BlockingAcks(self._client, loop.held, warn, self._queue)
        keeper = _LeaseKeeper(self._client, loop)
        steps = loop.steps(acks)  # yields messages for the program, and requests to send
        # How long `finally` waits for unconfirmed acknowledgements. END_S is short, which suits
        # Ctrl-C. It also suits a normal end, because `steps` has then just waited for them.
        limit_s = END_S
        try:
            keeper.start()
            step: Any = next(steps)
            while True:
                if type(step) is Items:
                    (message,) = step.items
                    if message is None:  # `prefetch` messages are unsettled, so wait for room
                        changed.wait(FULL_WAIT_S)
                    else:
                        yield message
                    keeper.check_process()  # raises in a forked child
                    step = next(steps)
                    continue
                try:
                    if type(step) is Confirm:  # wait for the replies to acknowledgements
                        result = acks.confirm(*step)
                    else:
                        result = self._client._send(step, self._stop)
                except RaftnetError as error:
                    # With green threads, a fork during the request copies this loop into the
                    # child. The child must not retry the request.
                    keeper.check_process()
                    step = steps.throw(error)
                else:
                    step = steps.send(result)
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
        self._consume_loop = loop
        self._held = loop.held
        # Closing the client replaces its connection pool. Keep the old one, to notice that.
        self._pool_at_start = client._pool
        self._process = this_process()
        self._has_loop_ended = False
        self._thread = RepeatingThread(self._extend, loop.extend_every_s, "raftnet leases")

    def start(self) -> None:
        """Start the thread. Call `leave` even if this is interrupted."""
        self._thread.start()

    def check_process(self) -> None:
        """Raise NoAnswerError in a forked child, which must not continue its parent's loop."""
        if self._process != this_process():
            raise NoAnswerError(FORKED, known=False)

    def leave(self) -> None:
        """End the loop, and return its messages to the queue.

        Messages that the program must settle itself stay in `_held`. The thread keeps extending
        their leases until they are settled.
        """
        if self._process != this_process():
            return
        give_back = self._consume_loop.leave()  # None if there is no message to return
        self._has_loop_ended = True
        self._held.on_change = self._end_if_done
        self._end_if_done()
        if give_back is not None:
            with contextlib.suppress(RaftnetError):
                self._client._perform_within(give_back, limit_s=END_S)

    def _end_if_done(self) -> None:
        if not self._held:
            self._thread.end()

    def _extend(self) -> float | None:
        """Extend the leases, and return the pause before the next extension. If the loop has ended
        and no lease needs this thread any more, end the thread and return None."""
        was_client_closed = self._client._pool is not self._pool_at_start
        if self._has_loop_ended and (not self._held or was_client_closed):
            self._thread.end()
            return None
        for command in self._held.extensions():
            try:
                self._client._perform(command)
            except RaftnetError as error:
                self._held.extension_failed(error)
        return self._consume_loop.extension_pause_s
