"""The requests of a consume() loop over the messages of a queue.

By default a message is acknowledged when the next one is asked for, unless its `with` block is open
or the program gives it back. With `auto_ack` off the program settles every message, and the loop
waits while `prefetch` of them are unsettled. The caller extends the leases in `held`, and calls
`leave` when the loop ends, however that happens: a closed generator cannot send anything.

The loop does not wait for the acknowledgement of a quick job (acks.py), whether the next turn or
the end of its `with` block sends it. It does wait if the lease is old enough to be in doubt, so
that a consumer that has lost the cluster starts no jobs that other consumers may have by now.

The loop outlasts transient errors (retrying.py). A timeout ends it only if no node has accepted or
answered any of its requests.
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
    `wait_s`. `say` receives a line about each long delay and each lost lease. `ending` returns the
    operation that settles a processed message; only the default is pipelined."""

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
        self._wait_s = None if wait_s is None else milliseconds(wait_s, "wait_s") / 1000
        self._consumer = consumer
        self._stopped = stopped
        self._say = say
        self._auto_ack = auto_ack
        self._ending = ending
        self._retries = RetryRule(caller.client_state.routes, say)
        self._began = False  # a node has answered
        self._told_stuck = False
        self._acks: AckPipeline
        self._current: LeasedMessage | None = None  # the message whose turn it is
        self._quick_until = 0.0  # by `clock`: for the current job
        self._fresh_until = 0.0  # the same for the leases of the current batch
        self._is_drained = False  # the last lease got less than it asked for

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
        count, self._acks = 1, acks
        acks.own()
        while True:
            room = self._prefetch if self._auto_ack else (yield from self._wait_for_room())
            if self._stopped():
                break
            found = yield from self._lease(min(count, room))
            if not found and self._wait_s is not None:
                return
            for message in found:
                if acks and not (self._stopped() or self._may_go_on() and acks.post()):
                    yield from self._confirm()
                if self._stopped():
                    break
                if not message.lost:
                    yield from self._turn(message)
            count = min(2 * count, self._prefetch)
        yield from self._confirm()

    def leave(self) -> Steps[None] | None:
        """End the loop. Return the operation that gives back its messages, if there are any."""
        self._end_turn()
        return self.held.leave()

    def _turn(self, message: LeasedMessage) -> LoopSteps[None]:
        message._yielded = True
        if not self._auto_ack:
            message._handed_over = True
            self._caller.client_state.handed_over[message.id, message.delivery] = message
        else:
            self._current, message._ack_in_loop = message, self._ack_after_block
            self._quick_until, self._caller.used_receipt = clock() + QUICK_S, False
        yield Items([message])
        self._end_turn()
        self._acks.own()  # another thread or task may have asked for this turn
        if not self.claim(message):
            return
        if self._ending is leases.ack and self._acks.is_usable():
            self._acks.add(message, self._is_maybe_settled(message))
            return
        yield from self._retrying(lambda: self._ending(message))
        self.held.drop(message)  # if nobody answered, it may be gone: it is not given back
        if message.lost and not self._is_maybe_settled(message):
            self.held.report_lost(message)

    def _is_maybe_settled(self, message: LeasedMessage) -> bool:
        """Return whether the program itself may have made the receipt stale."""
        return self._caller.used_receipt or bool(message._settled_by)

    def _end_turn(self) -> None:
        if self._current is not None:
            self._current._ack_in_loop = None
            self._current = None

    def _may_go_on(self) -> bool:
        """Return whether the program may continue before the acknowledgements are confirmed."""
        now = clock()
        return now < self._quick_until and now < self._fresh_until and self._acks.is_usable()

    def _ack_after_block(self, message: LeasedMessage) -> bool:
        """Send the acknowledgement at the end of a `with` block, unless it must be waited for."""
        if not self._may_go_on():
            return False
        self._acks.add(message, self._is_maybe_settled(message))
        self._acks.post()
        return True

    def _confirm(self) -> LoopSteps[None]:
        if self._acks:
            yield from self._retrying(Confirm)

    def claim(self, message: LeasedMessage) -> bool:
        """Return whether the loop has to acknowledge a message whose turn is over, and mark it."""
        if message.settled or not self._auto_ack:
            return False
        message._auto_acked = True  # first: another thread may be entering its block just now
        if message._in_block or message._settled_by not in ("", "ack"):
            message._auto_acked = False
        return message._auto_acked

    def _wait_for_room(self) -> Generator[Items, None, int]:
        """Return how many more messages may be out, once that is at least one."""
        stuck_at = clock() + self.lease_s
        while (room := self._prefetch - len(self.held)) <= 0 and not self._stopped():
            yield Items([None])
            if (
                not self._told_stuck
                and clock() > stuck_at
                and len(self.held) >= self._prefetch
                and not any(message._in_block for message in self.held.messages())
            ):
                self._told_stuck = True
                self._say(
                    f"consume(auto_ack=False) has been blocked for {self.lease_s:g} s "
                    f"because {self._prefetch} messages (the prefetch limit) are "
                    "unacknowledged: call ack() or nack() on each, or use `with message:`"
                )
        return room

    def _lease(self, count: int) -> LoopSteps[list[LeasedMessage]]:
        if self._is_drained and self._wait_s != 0 and not self._acks.has_unsent:
            yield from self._confirm()  # a lease that does not wait would probably be wasted
        end = None if self._wait_s is None else clock() + self._wait_s
        while True:
            now = clock()
            left = dequeues.WAIT_PIECE_S if end is None else max(end - now, 0.0)
            # A wait adds to the time limit, so the first request does not wait. Nor does one that
            # follows acknowledgements, whose replies would have to wait too.
            waits = self._began and not (self._acks and self._acks.is_usable())
            found = yield from self._retrying(
                functools.partial(
                    leases.lease_once,
                    self._caller,
                    self._queue,
                    self.lease_s,
                    count,
                    min(left, dequeues.WAIT_PIECE_S) if waits else 0.0,
                    self._consumer,
                    self._after_acks,
                )
            )
            if found or self._stopped() or not left:
                for message in found or ():
                    self.held.add(message)
                self._fresh_until = now + self.extend_every_s
                self._is_drained = len(found or ()) < count
                return found or []

    def _after_acks(self, lease: Command) -> Command | Confirm:
        lease = lease._replace(resumes=self._resumes)
        follows = self._acks and self._acks.is_usable() and not lease.wait_s
        return Confirm(lease, self._resumes) if follows else lease

    def _resumes(self, error: NoAnswerError, shard: Nodes) -> bool:
        return not self._stopped() and self._retries.resumes(
            encode_describe(self._queue), error, shard
        )

    def _retrying(self, operation: Callable[[], Any]) -> LoopSteps[Any]:
        """Retry an operation and return its result, or None if the loop is stopped first."""
        pause_s = 0.0
        while True:
            asked = operation()
            try:
                found = (
                    (yield from asked)
                    if isinstance(asked, Generator)
                    else (yield asked._replace(resumes=self._resumes))
                )
            except (NoAnswerError, RefusedError) as error:
                if not is_transient(error):
                    raise
                if self._stopped():
                    return None
                if not self._began and isinstance(error, NoAnswerError):
                    raise
                pause_s = self._retries.pause_after(error, pause_s)
            else:
                self._began = True
                return found
            self._began, until = True, clock() + pause_s
            while clock() < until:
                yield Items([None])
                if self._stopped():
                    return None
