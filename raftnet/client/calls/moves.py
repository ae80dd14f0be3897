"""Moves: the commands that start them, and the steps of the mover that completes them.

A command only checks the target, sends PACK and waits. From PACK on, the move continues without it.
"""

from collections.abc import Callable
from typing import NamedTuple

from raftnet.client.calls.routing import Router
from raftnet.client.calls.steps import Command, Question, Steps, read
from raftnet.client.calls.store import NOT_SHARDED, Store, refusal
from raftnet.client.core.clocks import clock
from raftnet.client.core.nodes import Nodes
from raftnet.errors import NoAnswerError
from raftnet.input.shellwords import name_words
from raftnet.wire import memory, moves
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.moves import INSTALLED, Obstacle, Packed, Reason
from raftnet.wire.shards import ALL_SLOTS, View, set_of
from raftnet.wire.slots import SLOTS, slot_of
from raftnet.wire.text.describevalues import describe_name, readable_size

MAX_SIZE = 16 * 1024 * 1024     # of one move, unless --max-size says otherwise
MEMORY_DIVISOR = 5              # a parcel needs several times its size while it is installed
LEASE_PAUSE_S = 1.0             # between two PACKs, each of which scans all names
_POLL_S = 0.02


def deliver(router: Router) -> Steps[bool]:
    """Send the parcel of the client's home to its target, and then drop it. Returns False if there
    is no parcel. Several movers may do this at once."""
    store, home = Store(router), router.routes.home
    label = (yield from store.view(home)).parcel
    if label is None:
        return False
    target, number = router.routes.nodes_of(label.target), 0
    while number != INSTALLED:
        data = yield from store.ask(home, read(
            moves.encode_parcel(label.entry, number),
            lambda status, payload: payload if status == Status.OK else None))
        if data is None:        # another mover has finished
            return True
        number = yield from store.ask(target, Command(
            moves.encode_chunk(label, number, data),
            lambda _, payload: moves.decode_chunk_result(payload)))
    yield from store.ask(home, Command(moves.encode_drop(label), lambda *_: None))
    return True


class Move(NamedTuple):
    """A completed move."""

    source: int
    target: int
    slots: int          # the set
    size: int           # of the parcel
    seconds: float      # from PACK until the parcel was dropped


class Moves:
    """The moves of one command. `on_move` is called after each."""

    def __init__(self, store: Store, max_size: int, on_move: Callable[[Move], object]) -> None:
        self._store = store
        self._router = store.router
        self._max_size = max_size
        self._limit = max_size      # of the last PACK
        self._on_move = on_move

    def move(self, names: list[bytes], target: int) -> Steps[None]:
        """Move the slots of these names. That needs only their owners and the target."""
        store, router = self._store, self._router
        home = yield from store.view(router.routes.home)
        if not home.number:
            raise refusal(NOT_SHARDED)
        if target not in store.map.in_use() or store.map.shards[target - 1].is_removed:
            raise refusal(f"there is no shard {target}: `raftnet shards` lists the shards")
        left = set_of(map(slot_of, names))
        while left:
            slot = left.bit_length() - 1
            router.restart(router.timeout_s)
            _, view = yield from router.locate(slot, router.routes.owner_of(slot))
            slots = view.map.slots_of(view.number) & left
            if view.number != target:
                packed = yield from self._pack(view.number, target, slots, 0)
                if packed.obstacles:
                    raise refusal(self._why_not(packed.obstacles[0], names, target))
                slots = packed.slots
            left &= ~slots

    def rebalance(self) -> Steps[None]:
        """Give all shards the same number of slots, with as few moves as possible."""
        store = self._store
        yield from store.look()
        store.need(store.map.in_use())
        yield from self._deal(None)

    def remove(self, number: int) -> Steps[None]:
        """Deal a shard's slots to the others, and take it off the list."""
        store = self._store
        yield from store.look()
        if number == 1:
            raise refusal("shard 1 cannot be removed, because it has the master copy of the list "
                          "of shards and of the tokens")
        if not 1 <= number <= len(store.map.shards):
            raise refusal(f"there is no shard {number}: `raftnet shards` lists the shards")
        store.need(each for each in store.map.in_use()
                   if each != number or each in store.map.owners)
        yield from self._deal(number)
        yield from store.change_list({number: store.map.shards[number - 1]._replace(
            is_removed=True)})
        if number in store.shards and not store.shards[number].view.number:
            del store.shards[number]        # it never joined, and need not
        yield from store.sync()
        yield from self._deal(number)       # another command may have packed for it meanwhile

    def _deal(self, leaving: int | None) -> Steps[None]:
        """Move slots from the shards with too many, or only from `leaving`, to those with too few.
        Raises RefusedError if too few of them can go."""
        store = self._store
        for number in list(store.shards):
            yield from self._wait_until_delivered(number, "nothing was moved")
        stuck: dict[int, list[Obstacle]] = {}
        while True:
            surplus = self._surplus(leaving)
            sources = [number for number, count in surplus.items()
                       if count > 0 and number not in stuck and leaving in (None, number)]
            if not sources:
                break
            source, target = sources[0], min(surplus, key=surplus.__getitem__)
            packed = yield from self._pack(source, target, ALL_SLOTS,
                                           min(surplus[source], -surplus[target]))
            if not packed.slots and packed.obstacles:
                stuck[source] = packed.obstacles
        if stuck:
            raise refusal("; ".join(
                f"{surplus[number]} more slots should leave shard {number}, but "
                + ", ".join(map(self._obstacle_text, obstacles))
                for number, obstacles in stuck.items())
                + ": move linked names together with `raftnet shards move`, and large ones with a "
                  "higher --max-size")

    def _surplus(self, leaving: int | None) -> dict[int, int]:
        """Return how many slots each shard has above its share."""
        shard_map = self._store.map
        counts = {number: shard_map.owners.count(number) for number in self._store.map.in_use()}
        staying = sorted((number for number in counts if number != leaving
                          and not shard_map.shards[number - 1].is_removed),
                         key=lambda number: -counts[number])
        share, extra = divmod(SLOTS, len(staying))
        for place, number in enumerate(staying):
            counts[number] -= share + (place < extra)
        return counts

    # --- one move

    def _pack(self, source: int, target: int, slots: int, count: int) -> Steps[Packed]:
        """Move slots, and wait until the target has them. Waits for an earlier parcel and for
        leases from before the cluster was sharded; returns any other obstacles."""
        store, router = self._store, self._router
        nodes, gives_up = router.routes.nodes_of(source), clock() + router.timeout_s
        while True:
            yield from self._wait_until_delivered(source, "nothing more was moved")
            self._limit = yield from self._check(nodes, source, target)
            began = clock()
            packed = yield from store.ask(nodes, Command(
                moves.encode_pack(slots, target, count, self._limit),
                lambda _, payload: moves.decode_packed(payload)))
            if packed.slots:
                yield from self._wait_until_delivered(source, "the move continues", packed.slots)
                self._on_move(Move(source, target, packed.slots, packed.size, clock() - began))
                return packed._replace(obstacles=[])
            passing = [each for each in packed.obstacles
                       if each.reason in (Reason.PARCEL, Reason.OLD_LEASE)]
            lasting = [each for each in packed.obstacles if each not in passing]
            if not passing or lasting and not count:
                yield from store.view(nodes)
                return packed._replace(obstacles=lasting)
            router.restart(gives_up - clock())
            yield from router.wait(self._obstacle_text(passing[0]) + "; run this again later",
                                   LEASE_PAUSE_S if passing[0].name else _POLL_S)

    def _check(self, nodes: Nodes, source: int, target: int) -> Steps[int]:
        """Return the limit for a PACK. Raises an error unless the target can install it, because
        there is no undo."""
        store = self._store
        for number, each in ((source, nodes), (target, self._router.routes.nodes_of(target))):
            try:
                store.shards[number] = yield from store.state(each)
            except NoAnswerError as error:
                store.problems[number] = error.problem or str(error)
            store.need([number])
        ours, theirs = store.shards[source], store.shards[target]
        if ours.leader.state_version > theirs.leader.state_version:
            raise refusal(f"shards {source} and {target} have different state versions: finish the "
                          "upgrade of all nodes first")
        if ours.view.map.version < store.map.version:       # it may not know the target
            yield from store.send_map(source)
        use = yield from store.ask(theirs.nodes, Question(
            Kind.MEMORY, b"", Kind.MEMORY_REPLY, lambda _, body: memory.decode_memory_reply(body)))
        free = max(use.limit - use.used, 0) // MEMORY_DIVISOR
        return min(self._max_size, free) if use.limit else self._max_size

    def _wait_until_delivered(self, number: int, outcome: str,
                              slots: int = ALL_SLOTS) -> Steps[View]:
        """Wait until the shard has no parcel with any of these slots."""
        router = self._router
        router.restart(router.timeout_s)
        try:
            while True:
                view = yield from router.view(router.routes.nodes_of(number))
                if view.parcel is None or not view.parcel.slots & slots:
                    return view
                yield from router.wait(f"its parcel has not reached shard {view.parcel.target}",
                                       _POLL_S)
        except NoAnswerError as error:
            raise NoAnswerError(f"timed out while waiting for shard {number} "
                                f"({error.problem or error}); {outcome}", True) from None

    # --- obstacles

    def _obstacle_text(self, obstacle: Obstacle) -> str:
        reason, name, other, size = obstacle
        if reason == Reason.PARCEL:
            return "another move from the same shard is in progress"
        if reason == Reason.OLD_LEASE:
            return f"{describe_name(name)} has a lease from before the cluster was sharded"
        if reason == Reason.LINK:
            return (f"{describe_name(name)} is linked with {describe_name(other)} by a "
                    "subscription or a dead-letter setting")
        return (f"{describe_name(name)} and its neighbours hold about {readable_size(size)}, and "
                f"the limit is {readable_size(self._limit)}")

    def _why_not(self, obstacle: Obstacle, names: list[bytes], target: int) -> str:
        if obstacle.reason == Reason.LINK:
            advice = f"raftnet shards move {name_words([*names, obstacle.other], f'--to {target}')}"
        elif self._limit < self._max_size:
            advice = f"that is a fifth of shard {target}'s free memory, so choose another shard"
        else:
            advice = "raise --max-size, which makes the pause longer"
        return f"{self._obstacle_text(obstacle)}: {advice}"
