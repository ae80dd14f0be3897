"""SimulatedStore: several simulated clusters that form one store, from one seed.

Each cluster has its own faults and Raft invariants. Meanwhile users make calls, and three operators
move their names. The committed entries of each shard are also applied to a machine outside the
nodes, on which the invariants of the map are checked. In some runs, shards are then lost for good.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import Any
from unittest.mock import patch

from raftnet.client.calls import routing
from raftnet.client.core import routes
from raftnet.machine.machine import Machine
from raftnet.machine.sharding import parcels
from raftnet.machine.snapshot import shardsection
from raftnet.raft.entry import Entry
from raftnet.shards import moves
from raftnet.wire import moves as wiremoves
from raftnet.wire import shards as wire
from raftnet.wire.shards import ALL_SLOTS, slots_in
from raftnet.wire.slots import FIRST_SHARD
from tools.simulation.cluster import Profile, SimulatedCluster
from tools.simulation.collector import collector_off
from tools.simulation.events import Scheduler
from tools.simulation.network import NetworkProfile, SimulatedNetwork
from tools.simulation.node import SimulatedNode
from tools.simulation.promises import InvariantError
from tools.simulation.settling import Settling
from tools.simulation.sharded import moving
from tools.simulation.sharded.losing import Loss
from tools.simulation.sharded.process import Process
from tools.simulation.sharded.users import (
    KeyUser,
    QueueUser,
    StreamUser,
    User,
    WatchUser,
)
from tools.simulation.trace import Trace

# The members stay the same, and all clocks run at the same speed, so that users can check times.
FAULTS = (
    "crash",
    "power loss",
    "all crash",
    "pause",
    "isolate",
    "one way",
    "slow link",
    "slow disk",
    "hung disk",
    "full disk",
    "failing disk",
    "left behind",
)
STORE_DURATION_MS = 12_000  # of the faults
_USERS = (QueueUser, QueueUser, KeyUser, StreamUser, WatchUser)
_AGE_MS_MAX = 5_000  # one shard may be started so much later than another
_LIMIT_MS = 60_000  # to form the store, and to finish after the faults
_STEP_MS = 100


class _Shard(SimulatedCluster):
    """A cluster without clients of its own. `machine` has applied all committed entries."""

    def __init__(
        self, store: SimulatedStore, number: int, count: int, profile: Profile, tiny_pages: bool
    ) -> None:
        self._store, self.number = store, number
        super().__init__(
            store.seed * 256 + number,
            count,
            0,
            profile,
            workers=0,
            tiny_pages=tiny_pages,
            beside=store,
        )
        self.machine = Machine(self.config.machine, self.config.wire)
        start_ms = self.scheduler.randint(0, _AGE_MS_MAX)
        for node in self.nodes.values():
            node.down_until_ms = start_ms

    def new_address(self) -> str:
        """Return an address in this shard's own subnet."""
        return super().new_address().replace("127.0.0.", f"127.0.{self.number}.")

    def _committed(self, entry: Entry) -> None:
        table = self.machine.shards
        parcel, owned = table.parcel, table.owned
        self.machine.apply(entry)
        self._store.check(self, parcel)
        if self._store.loss and (gained := table.owned & ~owned):
            self._store.loss.check_gain(self, gained, parcel)


class SimulatedStore:
    """`count` shards of `nodes` nodes each. The seed draws what `profile` and `network` omit.
    With `loses_shards`, the run goes on with the loss of some shards."""

    def __init__(
        self,
        seed: int,
        count: int = 3,
        nodes: int = 3,
        profile: Profile | None = None,
        network: NetworkProfile | None = None,
        echo: Callable[[str], None] | None = None,
        tiny_pages: bool = False,
        loses_shards: bool = False,
    ) -> None:
        self.seed = seed
        self.scheduler, self.trace = Scheduler(seed), Trace(echo)
        self.profile = profile or self._draw_profile()
        self.profile.network = network or self.profile.network
        self.network = SimulatedNetwork(self.scheduler, self.profile.network)
        self.used: Counter[str] = Counter()
        self.is_ending = False  # of a phase: users and operators stop
        self.will_lose = loses_shards and count > 1
        self.loss: Loss | None = None
        self.lost: list[_Shard] = []
        self.shards = [
            _Shard(self, number, nodes, self.profile, tiny_pages) for number in range(1, count + 1)
        ]
        self.users: list[User] = [
            kind(self, f"user{number}", self.any_shard()) for number, kind in enumerate(_USERS)
        ]
        self.roots = tuple(root for user in self.users for root in user.roots)

    def _draw_profile(self) -> Profile:
        randint, chance = self.scheduler.randint, self.scheduler.chance
        delay = randint(0, 15) if chance(40) else 1
        loss, duplicate, reorder = (randint(0, 4) if chance(40) else 0 for _ in range(3))
        return Profile(
            NetworkProfile(delay, randint(0, delay), loss, duplicate, reorder),
            randint(2_000, 12_000),
            tuple(name for name in FAULTS if chance(60)),
        )

    def any_shard(self) -> list[str]:
        """Return the addresses of a random shard."""
        return list(self.scheduler.random.choice(self.shards).nodes)

    @property
    def survivors(self) -> list[_Shard]:
        """The shards that are not lost."""
        return [shard for shard in self.shards if shard not in self.lost]

    def node_at(self, address: str) -> SimulatedNode:
        """Return the node at an address of any shard."""
        return next(shard.nodes[address] for shard in self.shards if address in shard.nodes)

    # --- a run

    @collector_off()
    def run(self, faults_ms: int, steps: int | None = None) -> None:
        """Form the store, run it with faults, repair them and check. Raises InvariantError."""
        first, network = self.shards[0], replace(self.network.profile)
        with self._simulated_library():
            moving.run_movers(self, {})
            founder = Process(self, "founder", list(first.nodes), 8.0 * first.slowness)
            founder.start(moving.form(founder))
            self._await(lambda: "the store has not formed" if founder.is_running else "")
            for user in self.users:
                user.start(user.work())
            for shard in self.shards:
                shard.faults.begin()
            self._start_operators()
            phase_ms = faults_ms * first.slowness // (2 if self.will_lose else 1)
            first.run_until(self.scheduler.now_ms + phase_ms, steps)
            self._end_phase()
            if self.will_lose:
                self.network.profile = network
                self._lose_shards(phase_ms // 2)
            for shard in self.survivors:
                Settling(shard).converge()

    def _start_operators(self) -> None:
        self.is_ending = False
        for number in (1, 2, 3):
            moving.Operator(self, f"operator{number}")

    def _end_phase(self) -> None:
        """Repair the faults, and wait until the users and the moves have finished."""
        self.is_ending = True
        for shard in self.survivors:
            Settling(shard).heal()
        self._await(self._what_is_missing)

    def _lose_shards(self, phase_ms: int) -> None:
        """Lose shards among moves and faults, and give them up. The users pause meanwhile, so that
        each knows what must be left of its names."""
        first = self.shards[0]
        for shard in self.shards:
            shard.faults.begin_again()
        self._start_operators()
        self.loss = loss = Loss(self)
        self._await(loss.strike)
        end_ms = self.scheduler.now_ms + 5 * phase_ms
        self._await(lambda: "" if loss.is_given_up or self.scheduler.now_ms > end_ms else "a loss")
        self._end_phase()
        self.will_lose = False
        self._start_operators()
        for user in self.users:
            loss.restart(user)
        first.run_until(self.scheduler.now_ms + phase_ms)
        self._end_phase()

    @contextmanager
    def _simulated_library(self) -> Iterator[None]:
        """Give the client library the simulated clock, and cut parcels into small chunks."""
        chunk_bytes = self.scheduler.random.choice((150, 400, 2_000, wire.CHUNK_BYTES))
        with ExitStack() as stack:
            for module in (routing, moves, routes):
                stack.enter_context(
                    patch.object(module, "clock", lambda: self.scheduler.now_ms / 1000)
                )
            for module in (wire, wiremoves, parcels, shardsection):
                stack.enter_context(patch.object(module, "CHUNK_BYTES", chunk_bytes))
            yield

    def _await(self, what_is_missing: Callable[[], str]) -> None:
        first = self.shards[0]
        end_ms = self.scheduler.now_ms + _LIMIT_MS * first.slowness**2
        while missing := what_is_missing():
            if self.scheduler.now_ms >= end_ms:
                raise InvariantError(f"liveness: {missing}")
            first.run_until(self.scheduler.now_ms + _STEP_MS)

    def _what_is_missing(self) -> str:
        if self.loss and not self.loss.is_given_up:
            return f"the lost shards are not given up: {self.loss.last_error}"
        for shard in self.survivors:
            if shard.machine.shards.parcel is not None:
                return f"shard {shard.number} still has a parcel"
        return next((f"{user.name} is still waiting" for user in self.users if user.is_running), "")

    # --- after each committed entry

    def check(self, shard: _Shard, parcel_before: Any) -> None:
        """Check the shard that has committed an entry, and the map if that has changed."""
        table, executor = shard.machine.shards, shard.machine.executor
        for name in (*executor.queues.by_name, *executor.kv.by_key):
            if not table.owns(name):
                raise InvariantError(
                    f"a shard holds only names that it owns: shard {shard.number} "
                    f"has {name.decode()}"
                )
        if table.has_changed or table.parcel is not parcel_before:
            table.has_changed = False
            self.used["moves"] += table.parcel is not None and parcel_before is None
            self._check_owners()

    def _check_owners(self) -> None:
        tables = [shard.machine.shards for shard in self.survivors if shard.machine.shards.number]
        if sum(table.is_here[FIRST_SHARD] for table in tables) > 1:
            raise InvariantError("at most one shard has the master copy of the tokens")
        owned, in_parcels = 0, self.loss.held() if self.loss else 0
        for table in tables:
            if both := owned & table.owned:
                raise InvariantError(
                    f"a slot has at most one owner: slot {slots_in(both)[0]} is "
                    f"on shard {table.number} and on another"
                )
            owned |= table.owned
            in_parcels |= table.parcel.label.slots if table.parcel else 0
        if lost := ALL_SLOTS & ~owned & ~in_parcels:
            raise InvariantError(
                f"a slot has an owner or is in a parcel: slot {slots_in(lost)[0]} has neither"
            )
