"""CostlyRequests: admitted requests that let others go first, and when they may be proposed.

They have much work (machine/cost.py), or follow such a request of their session or client. They
keep their order. No more of them is proposed than can be applied meanwhile. Times are those of the
node's clock.
"""

from collections import deque
from typing import Generic, TypeVar

from raftnet.config import GatewayConfig
from raftnet.machine.cost import OF_A_MS

_LOOK_MS = 5  # between two looks whether the next ones may go
_ABOUT_TO_BE_PROPOSED = -1

Request = TypeVar("Request")
Key = TypeVar("Key")


def _count_down(counts: dict[Key, int], key: Key) -> None:
    counts[key] -= 1
    if not counts[key]:
        del counts[key]


class CostlyRequests(Generic[Request]):
    """Those of one gateway. What a request is, only the gateway knows."""

    def __init__(self, config: GatewayConfig) -> None:
        self._config = config
        self.waiting: deque[tuple[Request, int, bytes, object]] = deque()  # as `put` got them
        self.sessions: dict[bytes, int] = {}  # how many wait of each; one may be NO_SESSION
        self.clients: dict[object, int] = {}  # likewise; the leader's own are None's
        # The entry that has the last ones, until it is applied; 0: none. The next ones may go then,
        # or when that much work takes no longer.
        self.index = 0
        self._from_ms = 0
        self._shared_to_ms = 0  # until then, others count as asking too

    def put(self, request: Request, cost: int, session: bytes, client: object) -> None:
        """Behind all that wait here."""
        self.sessions[session] = self.sessions.get(session, 0) + 1
        self.clients[client] = self.clients.get(client, 0) + 1
        self.waiting.append((request, cost, session, client))

    def mark(self, client: object) -> None:
        """Its requests count as costly until `unmark`, though none of them waits here."""
        self.clients.setdefault(client, 0)

    def unmark(self) -> None:
        """Only clients whose requests wait here are left."""
        self.clients = {client: count for client, count in self.clients.items() if count}

    def next_look_ms(self, now_ms: int) -> int:
        """When to ask `take` again."""
        return max(self._due_ms(now_ms), now_ms + _LOOK_MS)

    def _due_ms(self, now_ms: int) -> int:
        """Requests that have the cluster to themselves run ahead: no node idles then."""
        if not self.index:
            return 0
        is_shared = now_ms < self._shared_to_ms
        return self._from_ms - (0 if is_shared else self._config.costly_ahead_ms)

    def take(self, now_ms: int) -> list[Request]:
        """Those for the next entry; none while the ones before have yet to be applied."""
        waiting = self.waiting
        if not waiting or now_ms < self._due_ms(now_ms):
            return []
        taken: list[Request] = []
        costs, room = 0, self._config.apply_work_max  # more would need the other thread
        if now_ms < self._shared_to_ms:
            room = min(room, self._config.costly_shared_work)
        while waiting and (not costs or costs + waiting[0][1] <= room):
            request, cost, session, client = waiting.popleft()
            taken.append(request)
            _count_down(self.sessions, session)
            _count_down(self.clients, client)
            costs += cost
        begins_ms = max(now_ms, self._from_ms) if self.index else now_ms
        self.index, self._from_ms = _ABOUT_TO_BE_PROPOSED, begins_ms + costs // OF_A_MS
        return taken

    def proposed(self, index: int, now_ms: int) -> None:
        """An entry was proposed while requests wait here or `index` is set: that of those taken
        last, or else one of other clients."""
        if self.index == _ABOUT_TO_BE_PROPOSED:
            self.index = index
        else:
            self._shared_to_ms = now_ms + self._config.costly_shared_ms

    def take_all(self) -> list[Request]:
        """None of them will be proposed."""
        taken = [request for request, _, _, _ in self.waiting]
        self.waiting.clear()
        self.sessions.clear()
        self.clients.clear()
        self.index = 0
        return taken
