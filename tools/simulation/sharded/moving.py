"""The operators and movers of a simulated store. Both run the real steps, and die at any point."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from raftnet.client.calls.operation import Steps
from raftnet.client.calls.store import Store
from raftnet.errors import NoAnswerError, RaftnetError, RefusedError
from raftnet.shards.moves import MAX_SIZE, Moves, deliver
from tools.simulation.promises import InvariantError
from tools.simulation.sharded.process import Process

_TIMEOUT_S = 8.0
_LOOK_MS = 40  # between two looks for nodes that need a mover
_KILL_PERCENT = 2  # of an operator's requests
_STALL_PERCENT = 8  # of a mover's requests
_STALL_MS_MAX = 3_000


def form(process: Process) -> Steps[None]:
    """Add all shards to the first, and deal the slots."""
    for shard in process.store.shards[1:]:
        while True:
            with suppress(RaftnetError):  # until both clusters have formed and upgraded
                yield from Store(process.router()).add(list(shard.nodes))
                break
            yield process.sleep(100, 200)
    while True:
        with suppress(NoAnswerError):
            return (yield from Moves(Store(process.router()), MAX_SIZE, bool).rebalance())


class Operator(Process):
    """One `raftnet shards` command. When it has ended, the next one starts with an empty map."""

    def __init__(self, store: Any, name: str) -> None:
        super().__init__(store, name, store.any_shard(), _TIMEOUT_S)
        self.start(self._command())

    def _command(self) -> Steps[None]:
        store, choose = Store(self.router()), self.random.choice
        moves = Moves(store, MAX_SIZE, bool)
        yield self.sleep(0, 300)
        with suppress(NoAnswerError, RefusedError):
            if self.scheduler.chance(10):
                yield from moves.rebalance()
            elif self.scheduler.chance(20):
                yield from store.look_and_sync()
            else:
                roots = choose([user.roots for user in self.store.users] + [self.store.roots])
                yield from moves.move(
                    self.random.sample(roots, self.random.randint(1, len(roots))),
                    self.random.randint(1, len(self.store.shards)),
                )

    def before_request(self) -> Iterator[int]:
        """Die now and then."""
        if self.store.is_ending or self.scheduler.chance(_KILL_PERCENT):
            self.store.used["killed commands"] += not self.store.is_ending
            self.kill()
            yield 0

    def kill(self) -> None:
        """End, and start the next command."""
        super().kill()
        if not self.store.is_ending:
            Operator(self.store, self.name)


class Mover(Process):
    """The mover of one node. A stalled one is replaced, and continues beside its successor, as the
    mover of a paused leader does."""

    def __init__(self, store: Any, address: str) -> None:
        super().__init__(store, f"mover of {address}", [address], _TIMEOUT_S)
        self._shard = store.node_at(address).cluster
        self.routes.home.servers = list(self._shard.nodes)
        self.is_replaced = False
        self.start(self._deliver())

    def _deliver(self) -> Steps[None]:
        try:
            with suppress(NoAnswerError):
                yield from deliver(self.router())
        except RefusedError as error:
            if self._shard not in self.store.lost:
                raise InvariantError(f"an install is never refused: {error}") from error
            self.store.used["refused chunks of lost shards"] += 1
            yield self.sleep(200, 500)

    def before_request(self) -> Iterator[int]:
        """Stall now and then, and while a lost shard is cut off from the others."""
        while self._shard in self.store.lost and self.store.loss.holds_movers:
            yield _LOOK_MS
        if not self.store.is_ending and self.scheduler.chance(_STALL_PERCENT):
            self.store.used["stalled movers"] += 1
            self.is_replaced = True
            yield self.random.randint(1, _STALL_MS_MAX)


def run_movers(store: Any, movers: dict[str, Mover]) -> None:
    """Start and kill movers as server/moverprocess.py does, for ever."""
    for shard in store.shards:
        for address, node in shard.nodes.items():
            mover = movers.get(address)
            is_active = mover is not None and mover.is_running and not mover.is_replaced
            is_needed = node.replica is not None and node.state.needs_mover
            if mover is not None and is_active and not is_needed:
                mover.kill()
            elif is_needed and not is_active and not node.paused:
                movers[address] = Mover(store, address)
    store.scheduler.after(_LOOK_MS, lambda: run_movers(store, movers))
