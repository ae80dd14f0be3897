"""A loop over the messages of a queue: what it asks, one request after the other.

Rules: a message is acknowledged when the next one is asked for. Whoever performs this extends the
leases of `held` meanwhile (`lost`), and gives back what is `left` when the loop ends, however that
happens: a generator that is closed cannot ask for anything more.

No answer within the time limit ends the loop at its beginning only: later it goes on asking, so
that a consumer outlives an outage.
"""

import functools
from collections.abc import Callable, Generator
from typing import Any

from raftnet.client.calls import dequeues, leases
from raftnet.client.calls.known import Known
from raftnet.client.calls.steps import Command, Given, Items, Operation, Steps
from raftnet.client.clocks import clock
from raftnet.client.operations import (
    bounded_count,
    bounded_milliseconds,
    milliseconds,
    short_text,
)
from raftnet.client.receipts import LeasedMessage
from raftnet.client.times import Time
from raftnet.errors import ErrorCode, NoAnswerError, RefusedError
from raftnet.wire.queueresults import Outcome

EXTENDS = 3                 # how often a lease is extended within its time
_HEAL = (ErrorCode.DISK_FULL, ErrorCode.SESSION_LIMIT)      # by themselves, or by their operators


class Consuming:
    """One loop. `stopped` says whether its end is asked for; `wait_s`: it ends where no message
    came for so long; `ending`: what ends a message whose turn is over; `say` gets a line where
    something takes long, or a lease was lost."""

    def __init__(self, known: Known, queue: bytes, lease_s: Time, prefetch: int,
                 wait_s: Time | None, consumer: str | None, stopped: Callable[[], bool],
                 say: Callable[[str], None],
                 ending: Callable[[LeasedMessage], Operation[list[Outcome]]] = leases.ack):
        lease_ms = bounded_milliseconds(lease_s, "lease_s", "lease_ms_max")
        bounded_count(prefetch, "dequeue_count_max")
        short_text(consumer or "", "consumer")
        self.held: dict[int, LeasedMessage] = {}    # by id: given out, or waiting for their turn
        self.extend_every_s = lease_ms / 1000 / EXTENDS
        self._known = known
        self._queue = queue
        self._lease_s = lease_ms / 1000
        self._prefetch = prefetch
        self._wait_s = None if wait_s is None else milliseconds(wait_s, "wait_s") / 1000
        self._consumer = consumer
        self._stopped = stopped
        self._say = say
        self._ending = ending
        # Taken at once: more each time that all went well. A message that ends every consumer must
        # not take others along: whatever is given back counts as delivered.
        self._count = 1
        self._began = False                         # a node has answered
        self._extended: list[str] = []              # receipts, of the newest extension
        self._doubtful: set[str] = set()            # those that were stale then

    def steps(self) -> Given:
        """Items of one message each."""
        while not self._stopped():
            found = yield from self._lease()
            if not found and self._wait_s is not None:
                return
            for message in found:
                if self._stopped():
                    return
                if not message.lost:
                    yield Items([message])
                    yield from self._end(message)
                self.held.pop(message.id, None)
            self._count = min(2 * self._count, self._prefetch)

    def _lease(self) -> Steps[list[LeasedMessage]]:
        end = None if self._wait_s is None else clock() + self._wait_s
        while True:
            left = dequeues.WAIT_PIECE_S if end is None else max(end - clock(), 0.0)
            # A wait has its own time on top of the time limit: the first answer must come sooner.
            wait_s = min(left, dequeues.WAIT_PIECE_S) if self._began else 0.0
            found = yield from self._patiently(functools.partial(
                leases.lease_once, self._known, self._queue, self._lease_s, self._count, wait_s,
                self._consumer))
            if found or self._stopped() or not left:
                self.held |= {message.id: message for message in found or ()}
                return found or []

    def _end(self, message: LeasedMessage) -> Steps[None]:
        """It was dealt with. Where nobody answers any more it is not given back either: perhaps it
        is gone already."""
        if not message.settled:
            yield from self._patiently(lambda: self._ending(message))

    def _patiently(self, operation: Callable[[], Operation[Any]]) -> Steps[Any]:
        """Its result; None where the end is asked for before anybody answers."""
        while True:
            asked = operation()
            try:
                found = (yield from asked) if isinstance(asked, Generator) else (yield asked)
            except NoAnswerError as error:
                if self._stopped():
                    return None
                if not self._began:
                    raise
                self._say(f"{error}; trying on")
            except RefusedError as error:
                if error.code not in _HEAL or not self._began:
                    raise
                self._say(f"{error}; trying on")
            else:
                self._began = True
                return found

    # --- beside the loop

    def extend(self) -> Command[list[Outcome]] | None:
        """To be performed each `extend_every_s` seconds, and its result given to `extended`; None
        where nothing is held."""
        self._extended = [message.receipt for message in list(self.held.values())
                          if not message.settled]
        return leases.extend(self._extended, self._lease_s) if self._extended else None

    def extended(self, outcomes: list[Outcome]) -> None:
        """A lease has ended if that is said twice: at first, an acknowledgement may be on its
        way."""
        stale = {receipt for receipt, outcome in zip(self._extended, outcomes, strict=True)
                 if outcome == Outcome.STALE}
        ended = stale & self._doubtful
        lost = [message for message in list(self.held.values())
                if message.receipt in ended and not message.settled]
        for message in reversed(lost):      # who sees the first one lost must not begin the next
            message.note_end(lost=True)
        for message in lost:
            self._say(f"message {message.id}: its lease ended before the work did, and others "
                      "get it: was this program, or the network, held up for longer than "
                      f"{self._lease_s:g} s?")
        self._doubtful = stale

    def left(self) -> Command[list[Outcome]] | None:
        """Gives back what is still held; None where that is nothing."""
        found = [message for message in self.held.values() if not message.settled]
        return leases.nack(found, 0.0, "") if found else None


