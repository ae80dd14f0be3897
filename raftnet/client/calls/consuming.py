"""The requests of a consume() loop over the messages of a queue.

A message's *turn* lasts from when the loop yields it until the program asks for the next message.
The program *skips* a message if, by then, it has neither tried to settle the message nor is inside
its `with` block. By default that is an error. With `auto_ack=True` the loop acknowledges a skipped
message. With `auto_ack=False` the program may settle it later, and the loop waits while `prefetch`
messages are unsettled. The client extends the leases in `held`, and calls `leave` when the loop
ends, however that happens: a closed generator cannot send anything.

The loop does not wait for the acknowledgement of a quick job (acks.py), whether the next turn or
the end of its `with` block sends it. It does wait if the lease is old enough to be in doubt, so
that a consumer that has lost the cluster starts no jobs that other consumers may have by now.

The loop outlasts transient errors (retrying.py). A timeout ends it only if no node has accepted or
answered any of its requests.

The loop's methods are generators. They yield requests for the client to send, and Items for the
program. `Items([None])` asks the client to pause briefly. The *program* is the user's code. An
acknowledgement is *unconfirmed* until its reply arrives.
"""

import functools
from collections.abc import Callable, Generator
from typing import Any

from raftnet.client.calls import dequeues, leases
from raftnet.client.calls.acks import AckPipeline, Confirm
from raftnet.client.calls.heldleases import HeldLeases
from raftnet.client.calls.operation import Command, Items, Request, Steps
from raftnet.client.calls.retrying import RetryRule, is_transient
from raftnet.client.calls.state import CallerState
from raftnet.client.core.clocks import clock
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.renewals import retry_pause_s
from raftnet.client.values.checks import (
    bounded_count,
    bounded_milliseconds,
    milliseconds,
    short_text,
)
from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.values.times import Time
from raftnet.errors import MalformedError, NoAnswerError, RefusedError
from raftnet.wire.queuecommands import encode_describe

EXTENDS = 3  # how often a lease is extended within its time
FULL_WAIT_S = 0.1  # how often a loop that holds `prefetch` messages checks for a stop
QUICK_S = 0.1  # after a longer job, waiting for its acknowledgement costs little

type LoopSteps[Result] = Generator[Request | Confirm | Items, Any, Result]


class ConsumeLoop:
    """One consume() loop. It ends when `stopped()` is true, or when no message arrives for
    `wait_s`. `say` receives a line about each long delay and each lost lease."""

    def __init__(
        self,
        caller: CallerState,
        queue: bytes,
        lease_s: Time,
        prefetch: int,
        wait_s: Time | None,
        consumer: str | None,
        stopped: Callable[[], bool],
        say: Callable[[str], None],
        auto_ack: bool | None,
    ):
        lease_ms = bounded_milliseconds(lease_s, "lease_s", "lease_ms_max")
        bounded_count(prefetch, "dequeue_count_max", "prefetch")
        short_text(consumer or "", "consumer")
        if auto_ack is not None and not isinstance(auto_ack, bool):
            raise MalformedError(f"auto_ack must be True or False, not {auto_ack!r}")
        self.held = HeldLeases(lease_ms / 1000, say)
        self.lease_s = lease_ms / 1000
        self.extend_every_s = lease_ms / 1000 / EXTENDS
        self._caller = caller  # the client's state for the calling thread or task
        self._queue = queue
        self._prefetch = prefetch
        self._wait_s: float | None = None
        if wait_s is not None:
            self._wait_s = milliseconds(wait_s, "wait_s") / 1000
        self._consumer = consumer
        self._stopped = stopped
        self._say = say
        self._auto_ack = auto_ack
        self._retries = RetryRule(caller.client_state.routes, say)
        self._has_reached_cluster = False  # whether any node has answered this loop
        self._has_warned = False  # whether the warning about a full prefetch was given
        self._acks: AckPipeline
        self._current: LeasedMessage | None = None  # the message whose turn it is
        # The loop may continue without waiting for an acknowledgement only before both of these
        # times, by `clock`. `_quick_until` is QUICK_S after the start of the current job. Until
        # `_leases_safe_until`, the most recently leased messages cannot have lost their leases.
        self._quick_until = 0.0
        self._leases_safe_until = 0.0
        self._is_drained = False  # whether the last lease got fewer messages than it asked for

    @property
    def extension_pause_s(self) -> float:
        """The time between the last extension of the leases and the next one."""
        if self.held.has_failed:
            return retry_pause_s(self.extend_every_s)
        return self.extend_every_s

    def steps(self, acks: AckPipeline) -> LoopSteps[None]:
        """Run the loop, and yield each message as `Items([message])`. `Items([None])` asks the
        client to pause until `held` changes, for FULL_WAIT_S at most."""
        # The batch size doubles in each round. It starts at 1 so that a message that crashes every
        # consumer affects no others: each lease that expires counts as an attempt.
        batch_size = 1
        self._acks = acks
        acks.own()  # tell the pipeline that this thread or task runs the loop
        while True:
            if self._auto_ack is False:
                room = yield from self._wait_for_room()
            else:
                room = self._prefetch
            if self._stopped():
                break
            messages = yield from self._lease(min(batch_size, room))
            if not messages and self._wait_s is not None:
                return  # the lease request has already waited for this thread's acknowledgements
            for message in messages:
                # Before the next job starts, earlier acknowledgements must at least be sent.
                # `acks` is true while any of them is unconfirmed.
                if acks and not self._stopped():
                    # `post` sends without waiting for replies, and is false if some remain unsent.
                    are_all_sent = self._may_skip_ack_wait() and acks.post()
                    if not are_all_sent:
                        yield from self._confirm()
                if self._stopped():
                    break
                if not message.lost:
                    yield from self._turn(message)
            batch_size = min(2 * batch_size, self._prefetch)
        yield from self._confirm()

    def leave(self) -> Steps[None] | None:
        """End the loop. Return the operation that gives back its messages, if there are any."""
        self._end_turn()
        return self.held.leave()

    def _turn(self, message: LeasedMessage) -> LoopSteps[None]:
        """Yield one message to the program. Afterwards acknowledge it, if `claim` says so."""
        message._yielded = True
        # The program may settle the message by its receipt alone.
        self._caller.client_state.handed_over[message.id, message.delivery] = message
        if self._auto_ack is False:
            message._handed_over = True  # `leave` does not give such a message back
        else:
            self._current = message
            message._ack_in_loop = self._ack_after_block  # called at the end of its `with` block
            self._quick_until = clock() + QUICK_S
        yield Items([message])
        self._end_turn()
        # The program may have continued the loop from another thread or task. Tell the pipeline
        # which one runs the loop now.
        self._acks.own()
        if message.settled:
            return
        if self._auto_ack is None:
            _check_not_skipped(message)
        if not self.claim(message):  # the loop is not the one to acknowledge this message
            return
        if self._acks.is_usable():
            self._acks.add(message, maybe_settled=bool(message._settled_by))
            return
        yield from self._retrying(lambda: leases.ack(message))
        # If the loop was stopped before the reply came, the message may be settled all the same.
        # So stop holding it in any case, or `leave` would give it back.
        self.held.drop(message)
        if message.lost and not message._settled_by:
            self.held.report_lost(message)

    def _end_turn(self) -> None:
        """Detach the current message from this loop, because its turn is over. If its `with` block
        ends later, the block sends an ordinary acknowledgement instead of using the pipeline."""
        if self._current is not None:
            self._current._ack_in_loop = None  # remove the block's callback, `_ack_after_block`
            self._current = None

    def _may_skip_ack_wait(self) -> bool:
        """Return whether the program may continue before the acknowledgements are confirmed.

        It may if the current job was quick, and the leases of its batch are so recent that they
        cannot have expired.
        """
        now = clock()
        return now < self._quick_until and now < self._leases_safe_until and self._acks.is_usable()

    def _ack_after_block(self, message: LeasedMessage) -> bool:
        """Send the acknowledgement at the end of a `with` block, without waiting for the reply.

        Returns False, and sends nothing, if the reply must be waited for.
        """
        if not self._may_skip_ack_wait():
            return False
        # If the program has settled the message, the pipeline must not report a lost lease.
        self._acks.add(message, maybe_settled=bool(message._settled_by))
        self._acks.post()
        return True

    def _confirm(self) -> LoopSteps[None]:
        """Wait until all pipelined acknowledgements are confirmed, or the loop is stopped."""
        if self._acks:
            yield from self._retrying(Confirm)

    def claim(self, message: LeasedMessage) -> bool:
        """Return whether the loop has to acknowledge a message whose turn is over.

        The loop repeats the program's own plain acknowledgement, if that has not succeeded. Only
        with `auto_ack=True` does it acknowledge a skipped message, which it then marks.
        """
        if message.settled or self._auto_ack is False:
            return False
        if message._settled_by:  # the program's call, such as "nack", has not succeeded yet
            return message._settled_by == "ack" and not message._in_block
        if not self._auto_ack:
            return False
        # Another thread may be entering the `with` block right now. It sets `_in_block` and then
        # reads `_auto_acked`. This does the reverse, so at least one of the two sees the other.
        message._auto_acked = True
        if message._in_block or message._settled_by:
            message._auto_acked = False
        return message._auto_acked

    def _wait_for_room(self) -> Generator[Items, None, int]:
        """Wait until fewer than `prefetch` messages are unsettled, or the loop is stopped. Return
        how many more may be leased. Warn once if the program seems not to settle its messages."""
        stuck_at = clock() + self.lease_s
        while True:
            room = self._prefetch - len(self.held)
            if room > 0 or self._stopped():
                return room
            yield Items([None])
            if (
                not self._has_warned
                and clock() > stuck_at
                and len(self.held) >= self._prefetch
                and not any(message._in_block for message in self.held.messages())
            ):
                self._has_warned = True
                self._say(
                    f"consume(auto_ack=False) has been blocked for {self.lease_s:g} s "
                    f"because {self._prefetch} messages (the prefetch limit) are "
                    "unacknowledged: call ack() or nack() on each, or use `with message:`"
                )

    def _lease(self, count: int) -> LoopSteps[list[LeasedMessage]]:
        """Lease up to `count` messages, add them to `held`, and return them. Returns an empty list
        if none arrives within `wait_s`, or the loop is stopped."""
        # While acknowledgements are unconfirmed, a lease request cannot wait for messages. If the
        # queue was just drained, it would probably get nothing. So confirm them first, unless some
        # are unsent: those need a request anyway, and the lease can share it.
        if self._is_drained and self._wait_s != 0 and not self._acks.has_unsent:
            yield from self._confirm()
        deadline = None
        if self._wait_s is not None:
            deadline = clock() + self._wait_s
        while True:
            now = clock()
            if deadline is None:
                left_s = dequeues.WAIT_PIECE_S  # the longest wait of one request
            else:
                left_s = max(deadline - now, 0.0)
            # A wait adds to the request's time limit. So do not wait until the cluster has answered
            # once, or an unreachable cluster would be reported late. Do not wait either if the
            # request follows unconfirmed acknowledgements (`_acks` is true), because that would
            # delay their replies.
            wait_s = 0.0
            if self._has_reached_cluster and not (self._acks and self._acks.is_usable()):
                wait_s = min(left_s, dequeues.WAIT_PIECE_S)
            lease = functools.partial(
                leases.lease_once,
                self._caller,
                self._queue,
                self.lease_s,
                count,
                wait_s,
                self._consumer,
                self._send_after_acks,  # a function that wraps the lease request
            )
            result = yield from self._retrying(lease)  # None if the loop was stopped
            messages = result or []
            if messages or self._stopped() or not left_s:
                for message in messages:
                    self.held.add(message)
                self._leases_safe_until = now + self.extend_every_s
                self._is_drained = len(messages) < count
                return messages

    def _send_after_acks(self, request: Command) -> Command | Confirm:
        """Return what the loop must yield to send this lease request.

        Normally that is the request itself. If acknowledgements are unconfirmed, it is a Confirm,
        which waits for them and sends the request after them in their session. A request that waits
        for messages is sent alone, because it would delay their replies.
        """
        request = request._replace(resumes=self._keeps_asking)
        # `_acks` is true while any is unconfirmed, and usable if this thread may send through it.
        if self._acks and self._acks.is_usable() and not request.wait_s:
            return Confirm(request, self._keeps_asking)
        return request

    def _keeps_asking(self, error: NoAnswerError, shard: Nodes) -> bool:
        """Return whether to keep asking this shard for the outcome of a timed-out request."""
        # The retry rule takes a command, and only looks at its queue. This DESCRIBE is never sent.
        return not self._stopped() and self._retries.resumes(
            encode_describe(self._queue), error, shard
        )

    def _retrying(self, make_operation: Callable[[], Any]) -> LoopSteps[Any]:
        """Run the operation that `make_operation` returns, and again after each transient error.
        Return its result, or None if the loop is stopped first."""
        pause_s = 0.0
        while True:
            operation = make_operation()
            try:
                if isinstance(operation, Generator):
                    result = yield from operation
                else:  # a single request; after a timeout, the client calls the function `resumes`
                    result = yield operation._replace(resumes=self._keeps_asking)
            except (NoAnswerError, RefusedError) as error:
                if not is_transient(error):
                    raise
                if self._stopped():
                    return None
                if not self._has_reached_cluster and isinstance(error, NoAnswerError):
                    raise  # no node has ever answered this loop
                pause_s = self._retries.pause_after(error, pause_s)
            else:
                self._has_reached_cluster = True
                return result
            # The error was a refusal, which is an answer too, or this flag is set already.
            self._has_reached_cluster = True
            retry_at = clock() + pause_s
            while clock() < retry_at:
                yield Items([None])
                if self._stopped():
                    return None


def _check_not_skipped(message: LeasedMessage) -> None:
    """Raise MalformedError if the program has skipped this message, whose turn is over."""
    # Another thread may be leaving the block. It settles the message first, so read in this order.
    if message._in_block or message._settled_by or message.settled:
        return
    message._is_skipped = True
    raise MalformedError(
        f"the consume() loop moved on before message {message.id} was settled, so the message "
        f"stays in the queue {message.queue!r}: process it inside `with message:`, or pass "
        "auto_ack=False to settle it later (threads, tasks, batches), or auto_ack=True to "
        "acknowledge each message when the loop moves on"
    )
