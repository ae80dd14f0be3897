"""The requests of a consume() loop over the messages of a queue.

A message's *turn* lasts from when the loop yields it until the program asks for the next message.
By default a message is acknowledged at the end of its turn, unless its `with` block is open or the
program gives it back. With `auto_ack` off the program settles every message, and the loop waits
while `prefetch` of them are unsettled. The caller extends the leases in `held`, and calls `leave`
when the loop ends, however that happens: a closed generator cannot send anything.

The loop does not wait for the acknowledgement of a quick job (acks.py), whether the next turn or
the end of its `with` block sends it. It does wait if the lease is old enough to be in doubt, so
that a consumer that has lost the cluster starts no jobs that other consumers may have by now.

The loop outlasts transient errors (retrying.py). A timeout ends it only if no node has accepted or
answered any of its requests.

The loop's methods are generators. They yield requests for the client to send, and Items for the
program. `Items([None])` asks the client to pause briefly. The *program* is the user's code.
"""

import functools
from collections.abc import Callable, Generator
from typing import Any

from raftnet.client.calls import dequeues, leases
from raftnet.client.calls.acks import AckPipeline, Confirm
from raftnet.client.calls.heldleases import HeldLeases
from raftnet.client.calls.retrying import RetryRule, is_transient
from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import Command, Items, Operation, Request, Result, Steps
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
from raftnet.wire.queueresults import Outcome

EXTENDS = 3  # how often a lease is extended within its time
FULL_WAIT_S = 0.1  # how often a loop that holds `prefetch` messages checks for a stop
QUICK_S = 0.1  # after a longer job, waiting for its acknowledgement costs little

LoopSteps = Generator[Request | Confirm | Items, Any, Result]


class ConsumeLoop:
    """One consume() loop. It ends when `stopped()` is true, or when no message arrives for
    `wait_s`. `say` receives a line about each long delay and each lost lease.

    `ending` returns the operation that settles a processed message. The default is a plain
    acknowledgement, which can go through the AckPipeline `_acks` without waiting for its reply.
    """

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
        auto_ack: bool = True,
        ending: Callable[[LeasedMessage], Operation[list[Outcome]]] = leases.ack,
    ):
        lease_ms = bounded_milliseconds(lease_s, "lease_s", "lease_ms_max")
        bounded_count(prefetch, "dequeue_count_max", "prefetch")
        short_text(consumer or "", "consumer")
        if not isinstance(auto_ack, bool):
            raise MalformedError(f"auto_ack must be True or False, not {auto_ack!r}")
        self.held = HeldLeases(lease_ms / 1000, say)
        self.lease_s = lease_ms / 1000
        self.extend_every_s = lease_ms / 1000 / EXTENDS
        self._caller = caller
        self._queue = queue
        self._prefetch = prefetch
        self._wait_s: float | None = None
        if wait_s is not None:
            self._wait_s = milliseconds(wait_s, "wait_s") / 1000
        self._consumer = consumer
        self._stopped = stopped
        self._say = say
        self._auto_ack = auto_ack
        self._ending = ending
        self._retries = RetryRule(caller.client_state.routes, say)
        self._was_answered = False  # whether any node has answered this loop
        self._has_warned = False  # whether the warning about a full prefetch was given
        self._acks: AckPipeline
        self._current: LeasedMessage | None = None  # the message whose turn it is
        self._quick_until = 0.0  # by `clock`: until then, the current job counts as quick
        self._fresh_until = 0.0  # by `clock`: until then, the batch's leases are not in doubt
        self._is_drained = False  # whether the last lease got fewer messages than it asked for

    @property
    def extension_pause_s(self) -> float:
        """The time between the last extension of the leases and the next one."""
        if self.held.has_failed:
            return retry_pause_s(self.extend_every_s)
        return self.extend_every_s

    def steps(self, acks: AckPipeline) -> LoopSteps[None]:
        """Yield Items of one message each. An Item of None asks the caller to wait for a change in
        `held`, for FULL_WAIT_S at most."""
        # The batch size doubles after each success. It starts at 1 so that a message that crashes
        # every consumer affects no others: each lease that expires counts as an attempt.
        batch_size = 1
        self._acks = acks
        acks.own()
        while True:
            if self._auto_ack:
                room = self._prefetch
            else:
                room = yield from self._wait_for_room()
            if self._stopped():
                break
            messages = yield from self._lease(min(batch_size, room))
            if not messages and self._wait_s is not None:
                return
            for message in messages:
                # Before the next job starts, earlier acknowledgements must at least be sent.
                # `acks` is true while any of them is unconfirmed.
                if acks and not self._stopped():
                    is_posted = self._may_skip_confirming() and acks.post()
                    if not is_posted:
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
        """Yield one message to the program. Afterwards acknowledge it, unless the program has
        settled it, or has to."""
        message._yielded = True
        if not self._auto_ack:  # the program settles it, perhaps by its receipt alone
            message._handed_over = True
            self._caller.client_state.handed_over[message.id, message.delivery] = message
        else:
            self._current = message
            message._ack_in_loop = self._ack_after_block  # called at the end of its `with` block
            self._quick_until = clock() + QUICK_S
            self._caller.used_receipt = False
        yield Items([message])
        self._end_turn()
        self._acks.own()  # another thread or task may have asked for this turn
        if not self.claim(message):
            return
        if self._ending is leases.ack and self._acks.is_usable():
            self._acks.add(message, self._is_maybe_settled(message))
            return
        yield from self._retrying(lambda: self._ending(message))
        # If the loop was stopped before the reply came, the message may be settled all the same.
        # So stop holding it in any case, or `leave` would give it back.
        self.held.drop(message)
        if message.lost and not self._is_maybe_settled(message):
            self.held.report_lost(message)

    def _is_maybe_settled(self, message: LeasedMessage) -> bool:
        """Return whether the program may have settled the message itself, by a receipt or through
        the message object. A stale receipt then does not mean that the lease was lost."""
        return self._caller.used_receipt or bool(message._settled_by)

    def _end_turn(self) -> None:
        """End the current message's turn. If its `with` block ends later, the block sends an
        ordinary acknowledgement instead of using this loop's pipeline."""
        if self._current is not None:
            self._current._ack_in_loop = None
            self._current = None

    def _may_skip_confirming(self) -> bool:
        """Return whether the program may continue before the acknowledgements are confirmed.

        It may if the current job was quick, and the leases of its batch are so recent that they
        cannot have expired.
        """
        now = clock()
        return now < self._quick_until and now < self._fresh_until and self._acks.is_usable()

    def _ack_after_block(self, message: LeasedMessage) -> bool:
        """Send the acknowledgement at the end of a `with` block, without waiting for the reply. If
        the reply must be waited for, send nothing and return False."""
        if not self._may_skip_confirming():
            return False
        self._acks.add(message, self._is_maybe_settled(message))
        self._acks.post()
        return True

    def _confirm(self) -> LoopSteps[None]:
        """Wait until all pipelined acknowledgements are confirmed, or the loop is stopped."""
        if self._acks:
            yield from self._retrying(Confirm)

    def claim(self, message: LeasedMessage) -> bool:
        """Return whether the loop has to acknowledge a message whose turn is over. If so, mark it
        as acknowledged by the loop. The program keeps a message whose `with` block is open, or that
        it is giving back."""
        if message.settled or not self._auto_ack:
            return False
        # Set the mark before the check, because another thread may be entering the block right now.
        message._auto_acked = True
        # `_settled_by` names the method that the program has called, such as "nack", or is empty.
        if message._in_block or message._settled_by not in ("", "ack"):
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
        # queue was just drained, it would probably get nothing. So confirm them first.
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
            # The loop's first request does not wait, because a wait adds to its time limit. A
            # request that carries acknowledgements does not wait, because that would delay their
            # replies.
            wait_s = 0.0
            if self._was_answered and not (self._acks and self._acks.is_usable()):
                wait_s = min(left_s, dequeues.WAIT_PIECE_S)
            lease = functools.partial(
                leases.lease_once,
                self._caller,
                self._queue,
                self.lease_s,
                count,
                wait_s,
                self._consumer,
                self._after_acks,
            )
            result = yield from self._retrying(lease)  # None if the loop was stopped
            messages = result or []
            if messages or self._stopped() or not left_s:
                for message in messages:
                    self.held.add(message)
                self._fresh_until = now + self.extend_every_s  # the leases are safe until then
                self._is_drained = len(messages) < count
                return messages

    def _after_acks(self, lease: Command) -> Command | Confirm:
        """Return the step that sends a lease. If acknowledgements are unconfirmed and the lease
        does not wait, it follows them in their session."""
        lease = lease._replace(resumes=self._resumes)
        if self._acks and self._acks.is_usable() and not lease.wait_s:
            return Confirm(lease, self._resumes)
        return lease

    def _resumes(self, error: NoAnswerError, shard: Nodes) -> bool:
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
                else:  # a single request; `resumes` lets it continue after a timeout
                    result = yield operation._replace(resumes=self._resumes)
            except (NoAnswerError, RefusedError) as error:
                if not is_transient(error):
                    raise
                if self._stopped():
                    return None
                if not self._was_answered and isinstance(error, NoAnswerError):
                    raise  # no node has ever answered this loop
                pause_s = self._retries.pause_after(error, pause_s)
            else:
                self._was_answered = True
                return result
            retry_at = clock() + pause_s
            self._was_answered = True  # a refusal is an answer too
            while clock() < retry_at:
                yield Items([None])
                if self._stopped():
                    return None
