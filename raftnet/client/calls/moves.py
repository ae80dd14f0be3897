"""Moves: the commands that start them, and the steps of the mover that completes them.

A command only checks that a move fits (moveroom.py), sends PACK and waits. From PACK on, the move
continues without it. A shard below state version 5 cannot report its sizes, so its slots count as
empty until a PACK says that one is too large.
"""

from collections.abc import Callable
from typing import NamedTuple

from raftnet.client.calls import moveplans, moveroom
from raftnet.client.calls.moveplans import Group, Plan
from raftnet.client.calls.moveroom import Problem, Rank, Space
from raftnet.client.calls.routing import Router
from raftnet.client.calls.steps import (
    Command,
    Question,
    Steps,
    needing_version_4,
    pause,
    read,
)
from raftnet.client.calls.store import NOT_SHARDED, Store, refusal
from raftnet.client.core.clocks import clock
from raftnet.errors import NoAnswerError
from raftnet.input.shellwords import name_words
from raftnet.wire import moves
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.moves import INSTALLED, Load, Obstacle, Packed, Reason, Sizes
from raftnet.wire.operations import Operation
from raftnet.wire.shards import ALL_SLOTS, View, set_of
from raftnet.wire.slots import FIRST_SHARD, slot_of
from raftnet.wire.text.describevalues import describe_name

MAX_SIZE = 16 * 1024 * 1024  # of one move, unless --max-size says otherwise
RETRY_S = 1.0  # between two attempts, each of which scans all names
SETTLE_S = 2.0  # after a move, until all voters have reported its effect
_POLL_S = 0.02
_GROWTH_DIVISOR = 4  # a parcel of several groups leaves room for this much growth
_LINKED = "a subscription or a dead-letter setting"


def deliver(router: Router) -> Steps[bool]:
    """Send the parcel of the client's home to its target, and then drop it. Returns False if there
    is no parcel. Several movers may do this at once."""
    store, home = Store(router), router.routes.home
    label = (yield from store.view(home)).parcel
    if label is None:
        return False
    target, number = router.routes.nodes_of(label.target), 0
    while number != INSTALLED:
        data = yield from store.ask(
            home,
            read(
                moves.encode_parcel(label.entry, number),
                lambda status, payload: payload if status == Status.OK else None,
            ),
        )
        if data is None:  # another mover has finished
            return True
        number = yield from store.ask(
            target,
            Command(
                moves.encode_chunk(label, number, data),
                lambda _, payload: moves.decode_chunk_result(payload),
            ),
        )
    yield from store.ask(home, Command(moves.encode_drop(label), lambda *_: None))
    return True


class Move(NamedTuple):
    """A completed move."""

    source: int
    target: int
    slots: int  # the set
    size: int  # of the parcel
    seconds: float  # from PACK until the parcel was dropped


class Moves:
    """The moves of one command. `on_move` is called after each."""

    def __init__(self, store: Store, max_size: int, on_move: Callable[[Move], object]) -> None:
        self._store = store
        self._router = store.router
        self._max_size = max_size
        self._on_move = on_move
        self._gives_up = clock() + self._router.timeout_s  # unless something moves until then
        self._settled = 0.0  # SETTLE_S after the last move
        self._disk_left: dict[int, int] = {}  # by target, as expected until then
        self._stuck: dict[tuple[int, int], Problem] = {}  # by a group's slots and its target
        self._full: set[int] = set()  # targets that had no room for several groups

    def move(self, names: list[bytes], target: int) -> Steps[None]:
        """Move the slots of these names. That needs only their owners and the target."""
        store, router = self._store, self._router
        yield from needing_version_4(router.find_map(), "sharding requires")
        if target > len(store.map.shards):  # it may be newer than the map
            yield from store.view(router.routes.home)
        if router.routes.map is None:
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
                slots = yield from self._move_together(view.number, target, slots, names)
            left &= ~slots

    def _move_together(
        self, source: int, target: int, slots: int, names: list[bytes]
    ) -> Steps[int]:
        """Try to move the slots in one parcel, and return those that have moved."""
        space = yield from self._space(source, target)
        group = moveplans.group_of(slots, source, (yield from self._sizes(source, slots)).slots)
        space = yield from self._settled_for(group, space)
        if problem := space.problem(group):
            raise refusal(moveroom.text_of([problem]))
        packed = yield from self._pack(space, group, 0)
        for obstacle in packed.obstacles:
            if obstacle.reason == Reason.LINK:
                raise refusal(
                    f"{_link_text(obstacle)}: raftnet shards move "
                    + name_words([*names, obstacle.other], f"--to {target}")
                )
            if obstacle.reason == Reason.SIZE and not self._is_measured(source):
                raise refusal(moveroom.text_of([_problem_of(obstacle, space)]))
        if packed.obstacles:
            yield from self._wait_for(packed.obstacles[0])
        return packed.slots

    def rebalance(self) -> Steps[None]:
        """Give all shards the same number of slots, and about the same amount of data."""
        store = self._store
        yield from store.look()
        store.need(store.map.in_use())
        yield from self._deal(None)

    def remove(self, number: int) -> Steps[None]:
        """Deal a shard's slots to the others, and take it off the list."""
        store = self._store
        yield from store.look()
        if number == store.map.owner_of(FIRST_SHARD):
            raise refusal(
                f"shard {number} cannot be removed, because it has the master copy of "
                "the list of shards and of the tokens"
            )
        if not 1 <= number <= len(store.map.shards):
            raise refusal(f"there is no shard {number}: `raftnet shards` lists the shards")
        store.need(
            each for each in store.map.in_use() if each != number or each in store.map.owners
        )
        yield from self._deal(number)
        yield from store.change_list(
            {number: store.map.shards[number - 1]._replace(is_removed=True)}
        )
        if number in store.shards and not store.shards[number].view.number:
            del store.shards[number]  # it never joined, and need not
        yield from store.sync()
        yield from self._deal(number)  # another command may have packed for it meanwhile

    # --- many moves

    def _deal(self, leaving: int | None) -> Steps[None]:
        """Plan and move until `leaving` is empty, or else until all shards are even. Raises
        RefusedError if slots that should move cannot."""
        store, is_done = self._store, False
        parcels: dict[int, int] = {}

        def may_move(group: Group, target: int) -> bool:
            return (
                target not in self._full
                and (group.slots, target) not in self._stuck
                and not group.old_lease
                and group.load.data_size <= self._max_size
                and group.load.size <= parcels[group.owner]
            )

        while True:
            groups = yield from self._groups(leaving, parcels)
            staying = [
                number
                for number in store.map.in_use()
                if number != leaving and not store.map.shards[number - 1].is_removed
            ]
            shares_data = leaving is None and all(map(self._is_measured, parcels))
            # The data keeps changing, so it is evened out only once.
            planned = moveplans.plan(
                groups, staying, leaving, may_move, shares_data and not is_done
            )
            if planned:
                is_done = yield from self._carry_out(planned)
                continue
            wanted = moveplans.plan(groups, staying, leaving, lambda *_: True, shares_data)
            blocked = {group: to for group, to in wanted.items() if not may_move(group, to)}
            if blocked:
                yield from self._refuse_or_wait(blocked)
                is_done = False
                continue
            surplus = moveplans.surplus_of(groups, staying)
            if leaving is None and (
                linked := [group for group in groups if surplus[group.owner] > 0]
            ):
                raise refusal(
                    moveroom.text_of(
                        [
                            Problem(
                                Rank.LINK,
                                group,
                                "more slots are linked than another shard lacks",
                                f"remove {_LINKED} between them",
                            )
                            for group in linked
                        ]
                    )
                )
            return

    def _groups(self, leaving: int | None, parcels: dict[int, int]) -> Steps[list[Group]]:
        """Return the groups of all slots, with the loads of those that may move. Notes the largest
        parcel that each of their shards can make."""
        store, groups = self._store, []
        for number in list(store.shards):
            yield from self._wait_until_delivered(number, "nothing more was moved")
        shard_map = store.map
        for number in sorted(set(shard_map.owners)):
            slots, sizes = shard_map.slots_of(number), None
            if leaving in (None, number):
                sizes = yield from self._sizes(number, slots)
                parcels[number] = sizes.room.parcel
            groups += moveplans.groups_of(slots, number, sizes.slots if sizes else [])
        return groups

    def _carry_out(self, planned: Plan) -> Steps[bool]:
        """Make the moves, most data first. False: something has stayed, so plan again."""
        routes: dict[tuple[int, int], list[Group]] = {}
        for group, target in planned.items():
            routes.setdefault((group.owner, target), []).append(group)
        for (source, target), groups in sorted(
            routes.items(), key=lambda route: -sum(group.load.size for group in route[1])
        ):
            stuck_before = len(self._stuck)
            while groups and target not in self._full:
                space = yield from self._settled_for(
                    groups[0], (yield from self._space(source, target))
                )
                if problem := space.problem(groups[0]):
                    self._note(problem, target)
                    del groups[0]
                elif not (yield from self._send(space, _take_parcel(groups, space))):
                    return False
            if len(self._stuck) > stuck_before:
                return False
        return True

    def _send(self, space: Space, group: Group) -> Steps[bool]:
        """Move these slots, and return whether all have moved."""
        is_measured = self._is_measured(space.source)
        packed = yield from self._pack(space, group, 0 if is_measured else group.slots.bit_count())
        stuck_before = len(self._stuck)
        for obstacle in packed.obstacles:
            if not is_measured and obstacle.reason != Reason.PARCEL:
                self._note(_problem_of(obstacle, space), space.target)
        if packed.obstacles and not packed.slots and len(self._stuck) == stuck_before:
            yield from self._wait_for(packed.obstacles[0])
        return packed.slots == group.slots

    def _note(self, problem: Problem, target: int) -> None:
        """Leave a group out of the next plans. A target without room for several groups gets
        nothing more, or else it would get all the empty slots."""
        self._stuck[problem.group.slots, target] = problem
        if (
            sum(to == target and each.rank == Rank.TARGET for (_, to), each in self._stuck.items())
            >= moveroom.NAMED_MAX
        ):
            self._full.add(target)

    def _refuse_or_wait(self, blocked: Plan) -> Steps[None]:
        """Raise the error about these moves, unless another attempt may succeed."""
        problems, spaces = [], {}
        for group, target in blocked.items():
            if (route := (group.owner, target)) not in spaces:
                spaces[route] = yield from self._space(*route)
            problem = self._stuck.get((group.slots, target)) or spaces[route].problem(group)
            if problem or group.old_lease:
                problems.append(
                    problem
                    or _problem_of(Obstacle(Reason.OLD_LEASE, group.old_lease), spaces[route])
                )
        problems = problems or list(self._stuck.values())
        leases = [each.group.name for each in problems if each.rank == Rank.LEASE]
        if len(problems) > len(leases):
            raise refusal(moveroom.text_of(problems))
        self._stuck = {key: each for key, each in self._stuck.items() if each.rank != Rank.LEASE}
        yield from self._wait_for(
            Obstacle(Reason.OLD_LEASE, leases[0]) if leases else Obstacle(Reason.SIZE)
        )

    # --- one move

    def _is_measured(self, number: int) -> bool:
        return self._store.shards[number].leader.state_version >= Operation.SIZES.row.since

    def _sizes(self, number: int, slots: int = 0) -> Steps[Sizes]:
        self._store.need([number])
        shard = self._store.shards[number]
        return self._store.ask(
            shard.nodes,
            read(moves.encode_sizes(slots), lambda _, payload: moves.decode_sizes_result(payload))
            if self._is_measured(number)
            else Question(
                Kind.MEMORY,
                b"",
                Kind.MEMORY_REPLY,
                lambda _, body: moveroom.sizes_from_memory(body, shard.leader.disk_full),
            ),
        )

    def _space(self, source: int, target: int) -> Steps[Space]:
        """Wait for an earlier parcel, and return the limits for the next one. Raises an error
        unless the target can install it, because there is no undo."""
        store = self._store
        yield from self._wait_until_delivered(source, "nothing more was moved")
        for number in (source, target):
            try:
                store.shards[number] = yield from store.state(self._router.routes.nodes_of(number))
            except NoAnswerError as error:
                store.problems[number] = error.problem or str(error)
            store.need([number])
        ours, theirs = store.shards[source], store.shards[target]
        if ours.leader.state_version > theirs.leader.state_version:
            raise refusal(
                f"shards {source} and {target} have different state versions: finish the "
                "upgrade of all nodes first"
            )
        if ours.view.map.version < store.map.version:  # it may not know the target
            yield from store.send_map(source)
        parcel = (yield from self._sizes(source)).room.parcel
        room, left, _ = yield from self._sizes(target)
        if clock() < self._settled:
            room = room._replace(disk=min(room.disk, self._disk_left.get(target, room.disk)))
        return Space(source, target, self._max_size, parcel, room, left)

    def _settled_for(self, group: Group, space: Space) -> Steps[Space]:
        """If the group does not fit, look again when the last move no longer distorts the room."""
        if space.problem(group) and (left_s := self._settled - clock()) > 0:
            yield pause(left_s)
            self._settled = 0.0
            return (yield from self._space(space.source, space.target))
        return space

    def _pack(self, space: Space, group: Group, count: int) -> Steps[Packed]:
        """Send a PACK, and wait until the target has the slots."""
        store, (source, target, *_), began = self._store, space, clock()
        nodes = self._router.routes.nodes_of(source)
        packed: Packed = yield from store.ask(
            nodes,
            Command(
                moves.encode_pack(group.slots, target, count, space.limit(group.load)),
                lambda _, payload: moves.decode_packed(payload),
            ),
        )
        if packed.slots:
            yield from self._wait_until_delivered(source, "the move continues", packed.slots)
            self._on_move(Move(source, target, packed.slots, packed.size, clock() - began))
            self._gives_up, self._settled = clock() + self._router.timeout_s, clock() + SETTLE_S
            self._disk_left[target] = max(space.room.disk - packed.size, 0)
        else:
            yield from store.view(nodes)
        return packed

    def _wait_for(self, obstacle: Obstacle) -> Steps[None]:
        """Pause before another attempt. Raises NoAnswerError if nothing has moved for too long."""
        text = (
            "another move from the same shard is in progress"
            if obstacle.reason == Reason.PARCEL
            else f"{describe_name(obstacle.name)} has a lease from before the cluster was sharded"
            if obstacle.reason == Reason.OLD_LEASE
            else _link_text(obstacle)
            if obstacle.reason == Reason.LINK
            else "the slots grow, or the free memory shrinks, too fast for a move"
        )
        self._router.restart(self._gives_up - clock())
        return self._router.wait(
            f"{text}; run this again later",
            _POLL_S if obstacle.reason == Reason.PARCEL else RETRY_S,
        )

    def _wait_until_delivered(
        self, number: int, outcome: str, slots: int = ALL_SLOTS
    ) -> Steps[View]:
        """Wait until the shard has no parcel with any of these slots."""
        router = self._router
        router.restart(router.timeout_s)
        try:
            while True:
                view = yield from router.view(router.routes.nodes_of(number))
                if view.parcel is None or not view.parcel.slots & slots:
                    return view
                yield from router.wait(
                    f"its parcel has not reached shard {view.parcel.target}", _POLL_S
                )
        except NoAnswerError as error:
            raise NoAnswerError(
                f"timed out while waiting for shard {number} ({error.problem or error}); {outcome}",
                True,
            ) from None


def _take_parcel(groups: list[Group], space: Space) -> Group:
    """Remove the first group and as many of the next as fit with it, and return them as one."""
    taken = groups.pop(0)
    while groups:
        size, objects, totals = load = taken.load.plus(groups[0].load)
        if load != taken.load and space.problem(
            taken._replace(
                load=Load(
                    size + size // _GROWTH_DIVISOR, objects + objects // _GROWTH_DIVISOR, totals
                )
            )
        ):
            break
        taken = taken._replace(slots=taken.slots | groups.pop(0).slots, load=load)
    return taken


def _link_text(obstacle: Obstacle) -> str:
    return (
        f"{describe_name(obstacle.name)} is linked with {describe_name(obstacle.other)} by "
        + _LINKED
    )


def _problem_of(obstacle: Obstacle, space: Space) -> Problem:
    """Return the problem of the one slot that an obstacle names."""
    reason, name, other, size = obstacle
    group = Group(1 << slot_of(name), space.source, moveroom.unmeasured(size), name)
    if reason == Reason.LINK:
        return Problem(
            Rank.LINK,
            group,
            _link_text(obstacle),
            "raftnet shards move " + name_words([name, other], f"--to {space.target}"),
        )
    return space.problem(group) or Problem(Rank.LEASE, group, "of an old lease", "wait")
