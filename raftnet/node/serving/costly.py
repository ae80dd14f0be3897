"""CostlyRequests: admitted requests that let cheaper ones go first, and when they may be proposed.

A request's *cost* estimates the work of applying it, and OF_A_MS units take a millisecond
(machine/cost.py). A request is *costly* if its cost is high, or if it follows such a request of its
session or client.

Costly requests keep their order. They are proposed to Raft in batches, no faster than they can be
applied, so that cheap requests do not wait long behind them. The cluster is *shared* for a while
after another client's entry was proposed, and the batches are smaller then. All times are by the
node's clock.
"""

from collections import deque

from raftnet.config import GatewayConfig
from raftnet.machine.cost import OF_A_MS

_RECHECK_MS = 5  # the shortest time between two checks whether more requests may be proposed
_ABOUT_TO_BE_PROPOSED = -1


def _count_down[Key](counts: dict[Key, int], key: Key) -> None:
    """Decrement a count, and remove it at 0."""
    counts[key] -= 1
    if not counts[key]:
        del counts[key]


class CostlyRequests[Request]:
    """The costly requests of one gateway. A request is opaque to this class.

    `index` is the log index of the last batch while that batch is in flight, and otherwise 0. From
    `take` until `proposed`, the log index is not known yet, and `index` is _ABOUT_TO_BE_PROPOSED.
    """

    def __init__(self, config: GatewayConfig) -> None:
        self._config = config
        # Each item has the arguments of `put`: request, cost, session and client.
        self.waiting: deque[tuple[Request, int, bytes, object]] = deque()
        # The number of waiting requests by session, which may be NO_SESSION, and by client. The
        # client of the leader's own requests is None.
        self.sessions: dict[bytes, int] = {}
        self.clients: dict[object, int] = {}
        self.index = 0  # of the batch in flight; the gateway resets it to 0 once that is applied
        # The estimated time at which the batch in flight will have been applied. From then on, the
        # next batch may be proposed even if `index` is still set.
        self._from_ms = 0
        self._shared_until_ms = 0  # the cluster counts as shared until then; `proposed` extends it

    def put(self, request: Request, cost: int, session: bytes, client: object) -> None:
        """Add a request after all that are waiting."""
        self.sessions[session] = self.sessions.get(session, 0) + 1
        self.clients[client] = self.clients.get(client, 0) + 1
        self.waiting.append((request, cost, session, client))

    def mark(self, client: object) -> None:
        """Make a client's requests count as costly until `unmark`, even if none is waiting."""
        self.clients.setdefault(client, 0)

    def unmark(self) -> None:
        """Undo all calls of `mark`, so that `clients` has only those with waiting requests."""
        self.clients = {client: count for client, count in self.clients.items() if count}

    def next_look_ms(self, now_ms: int) -> int:
        """Return when to call `take` again."""
        return max(self._due_ms(now_ms), now_ms + _RECHECK_MS)

    def _due_ms(self, now_ms: int) -> int:
        """Return when the next batch may be proposed.

        That is the estimated time at which the last batch will have been applied. If the cluster is
        not shared, it is a little earlier, so that no node idles.
        """
        if not self.index:  # no batch is in flight
            return 0
        applied_ms = self._from_ms
        if now_ms < self._shared_until_ms:
            return applied_ms
        return applied_ms - self._config.costly_ahead_ms

    def take(self, now_ms: int) -> list[Request]:
        """Remove and return the next batch, which the caller proposes as one log entry.

        The list is empty until the previous batch is applied, or is expected to be applied soon.
        """
        waiting = self.waiting
        if not waiting or now_ms < self._due_ms(now_ms):
            return []
        taken: list[Request] = []
        total_cost = 0
        cost_max = self._config.apply_work_max  # a costlier entry would need a background thread
        if now_ms < self._shared_until_ms:
            cost_max = min(cost_max, self._config.costly_shared_work)
        while waiting:
            request, cost, session, client = waiting[0]
            if total_cost and total_cost + cost > cost_max:  # the first request is always taken
                break
            waiting.popleft()
            taken.append(request)
            _count_down(self.sessions, session)
            _count_down(self.clients, client)
            total_cost += cost

        begins_ms = now_ms
        if self.index:  # the previous batch is not quite applied yet, and comes first
            begins_ms = max(now_ms, self._from_ms)
        self.index = _ABOUT_TO_BE_PROPOSED
        applied_ms = begins_ms + total_cost // OF_A_MS
        self._from_ms = applied_ms  # the next batch may be proposed from then on
        return taken

    def proposed(self, index: int, now_ms: int) -> None:
        """Note that the log entry `index` was proposed while there are costly requests.

        If `take` has just returned a batch, the entry holds that batch. Otherwise it comes from
        other clients, so the cluster counts as shared.
        """
        if self.index == _ABOUT_TO_BE_PROPOSED:
            self.index = index
        else:
            self._shared_until_ms = now_ms + self._config.costly_shared_ms

    def take_all(self) -> list[Request]:
        """Remove and return all waiting requests, whether or not they are due."""
        taken = [request for request, _, _, _ in self.waiting]
        self.waiting.clear()
        self.sessions.clear()
        self.clients.clear()
        self.index = 0  # forget the batch in flight
        return taken
