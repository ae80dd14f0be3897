"""Loss: shards of a simulated store that are lost for good, and the commands that give them up.

A lost shard is either dead, or only cut off from those commands. In the second case its mover and
the other operators keep using it, which the surviving shards must withstand.
"""

from collections.abc import Iterator
from typing import Any

from raftnet.client.calls.operation import Steps
from raftnet.client.calls.store import Store
from raftnet.errors import NoAnswerError, RefusedError
from raftnet.shards.recovery import Recovery
from raftnet.wire.shards import slots_in
from raftnet.wire.slots import slot_of
from tools.simulation.promises import InvariantError
from tools.simulation.sharded.process import Process

_TIMEOUT_S = 8.0
_START_S = 1_800_000_000  # Unix time at the start of a run
_NEVER_MS = 10**12
_WAIT_MS_MAX = 4_000  # for a move of a shard that is to be lost
_KILL_PERCENT = 1  # of a command's requests
_STALL_PERCENT = 2
_STALL_MS_MAX = 6_000


class Loss:
    """The loss of one shard or, in larger stores, sometimes two."""

    def __init__(self, store: Any) -> None:
        self._store, scheduler = store, store.scheduler
        count = 2 if len(store.shards) > 2 and scheduler.chance(20) else 1
        self._victims = scheduler.random.sample(store.shards, count)
        self._latest_ms = scheduler.now_ms + scheduler.randint(0, _WAIT_MS_MAX)
        self._emptied = 0  # the set of slots that started empty
        self.numbers = sorted(shard.number for shard in self._victims)
        self.is_given_up = False
        self.last_error = ""
        self._is_apart = scheduler.chance(60)

    @property
    def holds_movers(self) -> bool:
        """Whether the lost shards' movers must wait, to continue while the slots are dealt."""
        return self._is_apart and not (self._emptied or self.is_given_up)

    def strike(self) -> str:
        """Lose the shards if one of them is in a move, or the time has come. Otherwise say why."""
        store, scheduler = self._store, self._store.scheduler
        is_moving = any(
            {parcel.label.source, parcel.label.target} & {*self.numbers}
            for shard in store.shards
            if (parcel := shard.machine.shards.parcel)
        )
        if not is_moving and scheduler.now_ms < self._latest_ms:
            return "no shard is lost yet"
        store.lost = self._victims
        are_dead = scheduler.chance(40)
        store.used["dead shards" if are_dead else "shards that were cut off"] += len(self._victims)
        store.used["losses during a move"] += is_moving
        for shard in self._victims:
            shard.note("", f"shard {shard.number} is lost")
            shard.faults.end()
            for node in shard.nodes.values() if are_dead else ():
                node.down_until_ms = _NEVER_MS
                if node.running:
                    node.crash(power_loss=False)
        for number in (1, 2):
            _GivingUp(store, f"operator{number} of the loss", self)
        return ""

    def held(self) -> int:
        """Return the set of slots that the lost shards own, or have in a parcel."""
        slots = 0
        for table in (shard.machine.shards for shard in self._store.lost):
            slots |= table.owned | (table.parcel.label.slots if table.parcel else 0)
        return slots

    def check_gain(self, shard: Any, gained: int, parcel_before: Any) -> None:
        """Record the slots that a survivor has begun empty. Their data must really be lost."""
        store, table = self._store, shard.machine.shards
        parcels = [each.machine.shards.parcel for each in store.shards]
        if shard in store.lost or any(
            parcel
            and parcel.label.target == shard.number
            and parcel.label.slots == gained
            and all(table.map.epochs[slot] == epoch for slot, epoch in parcel.label.rows)
            for parcel in parcels
        ):
            return
        if parcel_before and parcel_before.label.target in self.numbers:
            store.used["slots taken back"] += (gained & parcel_before.label.slots).bit_count()
            gained &= ~parcel_before.label.slots
        spared = gained & ~self.held()
        for each in store.survivors:
            if (parcel := each.machine.shards.parcel) and parcel.label.target in self.numbers:
                spared |= gained & parcel.label.slots
        if spared:
            raise InvariantError(
                "a slot starts empty only if its data is lost: slot "
                f"{slots_in(spared)[0]} on shard {shard.number}"
            )
        self._emptied |= gained

    def restart(self, user: Any) -> None:
        """Start a user again, as a new client that expects its lost names to be empty."""
        for root in user.roots:
            if self._emptied >> slot_of(root) & 1:
                user.forget(root)
        user.connect_to(any_survivor(self._store))
        user.start(user.work())


def any_survivor(store: Any) -> list[str]:
    """Return the addresses of a random shard that is not lost."""
    return list(store.scheduler.random.choice(store.survivors).nodes)


class _GivingUp(Process):
    """One `raftnet shards remove --accept-loss`. If it fails, dies or stalls, another starts."""

    def __init__(self, store: Any, name: str, loss: Loss) -> None:
        super().__init__(store, name, any_survivor(store), _TIMEOUT_S)
        self._loss, self._is_replaced = loss, False
        self.start(self._command())

    def _command(self) -> Steps[None]:
        store = Store(self.router())
        yield self.sleep(0, 300)
        try:
            yield from Recovery(store, [], lambda: _START_S + self.scheduler.now_ms / 1000).give_up(
                self._loss.numbers
            )
            yield from store.sync()
            self._loss.is_given_up |= not store.unsynced()
        except (NoAnswerError, RefusedError) as error:
            self._loss.last_error = str(error)

    def reaches(self, node: Any) -> bool:
        """The lost shards do not answer this command."""
        return node.running and node.cluster not in self.store.lost

    def before_request(self) -> Iterator[int]:
        """Die or stall now and then."""
        if self.scheduler.chance(_KILL_PERCENT):
            self.kill()
            yield 0
        elif self.scheduler.chance(_STALL_PERCENT):
            self._replace()
            yield self.random.randint(1, _STALL_MS_MAX)

    def kill(self) -> None:
        """End, and start the next command."""
        super().kill()
        self._replace()

    def _replace(self) -> None:
        if not (self._is_replaced or self._loss.is_given_up):
            self._is_replaced = True
            _GivingUp(self.store, self.name, self._loss)
