"""Dequeues and leases that wait: replicated state like the messages, so that nobody has to
poll.

Rules: a wait knows its queue by name only, so that no cycle comes into being. The order of asking
is the order of the dict. What ends a wait is decided in executor.py and machine.py.
"""

from dataclasses import dataclass

from raftnet.machine.containers.deadlines import Deadlines


@dataclass(slots=True)
class Wait:
    """One dequeue or lease that has no answer yet."""

    session: bytes
    first_sequence: int
    deadline_ms: int        # replicated time
    number: int             # order of asking: equal deadlines end in this order
    queue: bytes            # name
    count: int              # messages it wants at most
    lease_ms: int = 0       # for so long; 0: for ever, it is a dequeue
    consumer: bytes = b""   # of a lease
    tells_sent: bool = False        # a lease with the newer form of result
    options: int = 0        # of a RECEIVE


class Waits:
    """All waits, by (session, sequence) and by deadline."""

    __slots__ = ("pending", "next_number", "_deadlines")

    def __init__(self):
        self.pending: dict[tuple[bytes, int], Wait] = {}            # in order of asking
        self.next_number = 1        # Invariant: above that of every wait
        self._deadlines = Deadlines()                               # (time, number, wait)

    def begin(self, session: bytes, first_sequence: int, deadline_ms: int, queue: bytes,
              count: int, lease_ms: int = 0, consumer: bytes = b"",
              tells_sent: bool = False, options: int = 0) -> Wait:
        """A new wait, behind all others."""
        wait = Wait(session, first_sequence, deadline_ms, self.next_number, queue, count, lease_ms,
                    consumer, tells_sent, options)
        self.next_number += 1
        self.restore(wait)
        return wait

    def restore(self, wait: Wait) -> None:
        """One that is numbered, behind all others: new, or out of a snapshot."""
        self.pending[wait.session, wait.first_sequence] = wait
        self._deadlines.add((wait.deadline_ms, wait.number, wait))

    def end(self, wait: Wait) -> None:
        """Forget it: it is answered."""
        del self.pending[wait.session, wait.first_sequence]
        self._deadlines.discard((wait.deadline_ms, wait.number, wait))

    def due_ms(self) -> int:
        """No wait ends by its deadline before this."""
        return self._deadlines.due_ms()

    def earliest(self) -> Wait | None:
        """The wait whose deadline comes first."""
        first = self._deadlines.earliest()
        return None if first is None else first[2]
