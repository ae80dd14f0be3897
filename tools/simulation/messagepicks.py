"""Random commands on single messages, for simulated workers and for the machine's random tests.

Random ids would almost always be unknown. So the commands name messages that exist, and first draw
a state, which makes rare states as likely as common ones.
"""

from collections import deque
from collections.abc import Callable, Sequence
from random import Random
from typing import NamedTuple

from raftnet.wire import commands, listings, messagecommands, queuecommands
from raftnet.wire.listings import ALL_STATES, DELAYED, START, Position, Query, State

_TEXTS = (b"", b"", b"", b"A", b"1", b"..", b"NO", b"why", b"Bad", b"expired", b"ttl", b"overflow")
_CANCELLABLE = ALL_STATES & ~State.LEASED


class Target(NamedTuple):
    """A message that a command may name."""

    queue: bytes
    state: State
    id: int


class MessagePicks:
    """The commands of one client. `look` returns the messages that exist."""

    def __init__(
        self, random: Random, queues: Sequence[bytes], look: Callable[[], list[Target]]
    ) -> None:
        self._random = random
        self._queues = queues
        self._look = look
        self._named: deque[int] = deque([1], maxlen=8)  # many of these are gone by now
        self._unfinished: deque[Query] = deque(maxlen=4)  # the next pages of earlier listings

    def cancel(self) -> bytes:
        """Return a CANCEL_MESSAGES."""
        return messagecommands.encode_cancel_messages(*self._ids(_CANCELLABLE))

    def promote(self) -> bytes:
        """Return a PROMOTE or a PROMOTE_WITH."""
        delay = messagecommands.NewDelay(
            self._random.choice((0, 0, 0, 1, 60, 900)), since_enqueue=self._random.random() < 0.5
        )
        return messagecommands.encode_promote(*self._ids(DELAYED), delay)

    def transaction(self, other: Callable[[], bytes]) -> bytes:
        """Return a transaction that cancels or promotes. Some abort at their last command."""
        choose = self._random.choice
        makers = [choose((self.cancel, self.cancel, self.promote))]
        makers += [
            choose((self.cancel, self.promote, self.listing, other, other))
            for _ in range(choose((0, 1, 1, 2)))
        ]
        self._random.shuffle(makers)
        pieces = [make() for make in makers]
        if self._random.random() < 0.35:
            pieces.append(queuecommands.encode_ack([(0, 0)]))  # always stale
        return commands.encode_execute(pieces)

    def _ids(self, states: int) -> tuple[bytes, list[int]]:
        """Return a queue and some ids. Most commands name only messages in these states."""
        choose, chance = self._random.choice, self._random.random
        targets, is_careless = self._look(), chance() < 0.3
        suitable = [one for one in targets if is_careless or one.state & states] or targets
        if not suitable:
            return choose(self._queues), [choose(self._named)]
        first = self._target(suitable)
        neighbours = [one for one in suitable if one.queue == first.queue]
        ids = [first.id, *(self._target(neighbours).id for _ in range(choose((0, 0, 0, 1, 2, 3))))]
        if is_careless and chance() < 0.5:
            wrong = choose((choose(self._named), choose(targets).id, 0, 2**64 - 1))
            ids.insert(self._random.randint(0, len(ids)), wrong)
        self._named += ids
        return first.queue, ids

    def _target(self, targets: list[Target]) -> Target:
        state = self._random.choice(sorted({one.state for one in targets}))
        return self._random.choice([one for one in targets if one.state == state])

    def waiters(self, awaited: Sequence[bytes] = ()) -> bytes:
        """Return a WAITERS, if possible for one of these queues, which have waiters."""
        choose = self._random.choice
        return listings.encode_waiters(choose(awaited or self._queues), choose((1, 2, 9, 9, 9, 0)))

    def listing(self) -> bytes:
        """Return a LIST_MESSAGES, which often continues an earlier one."""
        choose, chance, randint = self._random.choice, self._random.random, self._random.randint
        if self._unfinished and chance() < 0.6:
            query = self._unfinished.popleft()
            if chance() < 0.2:
                query = query._replace(states=randint(1, ALL_STATES))
            return listings.encode_list_messages(query)
        targets = self._look()
        target = (
            self._target(targets)
            if targets and chance() < 0.9
            else Target(choose(self._queues), State.READY, choose(self._named))
        )
        invented = Position(
            choose(list(State)[:-1]),
            choose((0, 1, 7, target.id)),
            target.id,
            choose((b"", b"g", b"h")),
        )
        return listings.encode_list_messages(
            Query(
                target.queue,
                choose((ALL_STATES, ALL_STATES, target.state, randint(1, ALL_STATES)))
                | (0, State.WAITING, listings.TELL_WAITING)[target.id % 3],
                choose((target.id, choose(self._named))) if chance() < 0.2 else 0,
                choose(_TEXTS) if chance() < 0.5 else b"",
                invented if chance() < 0.15 else START,
                choose((listings.WHOLE_BODY, 0, 3)),
                choose((listings.ALL_EVENTS, 0, 1, 2)),
                choose((1, 1, 2, 3, 20)) if chance() < 0.97 else choose((0, 1_001)),
            )
        )

    def listed(self, command: bytes, payload: bytes) -> None:
        """Remember the cursor of a page. The command is given without its length."""
        following = listings.decode_page(payload).following
        if following != START:
            query = listings.decode_list_messages(command)
            self._unfinished.append(query._replace(after=following))
