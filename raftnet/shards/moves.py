"""Moves: the commands that start them, and the steps of the mover that completes them.

A command only checks that a move fits (moveroom.py), sends PACK and waits. From PACK on, the move
continues without the command.

- A *slot* is a hash bucket of names, which one shard owns. A set of slots is an integer with one
  bit for each slot. Shards are numbered from 1, and `store.map` lists them and the slots' owners.
- A *view* is what one shard knows about the store, including its parcel.
- A *parcel* is the data of one move. PACK takes it out of the source shard, which keeps the parcel
  until the target has installed it. A shard has at most one parcel at a time.
- The *mover* is a child process of the source's leader that sends the parcel to the target.
- A *group* is a set of slots that can only move together, because their queues are *linked* by a
  subscription or a dead-letter setting. Its *load* is the size and memory that its data needs.
- A *Space* has the limits of one move: what the source can pack, and what the target can hold.
- An *obstacle* is a reason that PACK gives for leaving slots behind. A *problem* is such a reason
  with advice for the user (moveroom.py). Its `rank` is its kind.
- A shard's *share* is the number of slots that it has when all shards are even.
- An *old lease* is a lease from before the cluster was sharded. Its queue cannot move until it
  ends.
"""

from collections.abc import Callable
from typing import NamedTuple

from raftnet.client.calls.operation import Command, Steps, pause, read
from raftnet.client.calls.routing import Router
from raftnet.client.calls.store import NOT_SHARDED, Store, refusal
from raftnet.client.core.clocks import clock
from raftnet.errors import NoAnswerError
from raftnet.input.quoting import name_words
from raftnet.shards import moveplans, moveroom
from raftnet.shards.moveplans import Group, Plan
from raftnet.shards.moveroom import Problem, Rank, Space
from raftnet.wire import moves
from raftnet.wire.commands import Status
from raftnet.wire.moves import INSTALLED, Load, Obstacle, Packed, Reason, Sizes
from raftnet.wire.shards import ALL_SLOTS, View, set_of
from raftnet.wire.slots import FIRST_SHARD, slot_of
from raftnet.wire.text.describevalues import describe_name

MAX_SIZE = 16 * 1024 * 1024  # of one move, unless --max-size says otherwise
RETRY_S = 1.0  # between two attempts, each of which scans all names
SETTLE_S = 2.0  # after a move, until all voters have reported its effect
_POLL_S = 0.02
_ALL_OR_NONE = 0  # as the most slots of a PACK: pack all of them, or none
_GROWTH_DIVISOR = 4  # a parcel of several groups leaves room to grow by a quarter
_KINDS_OF_LINK = "a subscription or a dead-letter setting"


def deliver(router: Router) -> Steps[bool]:
    """Do the mover's work: send a parcel to its target, chunk by chunk, and then drop it.

    The source is the client's home, the shard at its first address. Returns False if that has no
    parcel. Several movers may do this at once.
    """
    store = Store(router)
    home = router.routes.home
    view = yield from store.view(home)
    label = view.parcel  # describes the parcel; `label.entry` is the log index of its PACK
    if label is None:
        return False
    target = router.routes.nodes_of(label.target)
    chunk_number = 0
    while chunk_number != INSTALLED:
        chunk = yield from store.ask(
            home, read(moves.encode_parcel(label.entry, chunk_number), _read_chunk)
        )
        if chunk is None:  # another mover has finished
            return True
        # The target answers with the number of the next chunk that it needs, or with INSTALLED.
        chunk_number = yield from store.ask(
            target,
            Command(
                moves.encode_chunk(label, chunk_number, chunk),
                lambda _, payload: moves.decode_chunk_result(payload),
            ),
        )
    yield from store.ask(home, Command(moves.encode_drop(label), lambda *_: None))
    return True


def _read_chunk(status: int, payload: bytes) -> bytes | None:
    """Return the chunk in the result of a PARCEL, or None if the parcel is gone."""
    if status == Status.OK:
        return payload
    return None


class Move(NamedTuple):
    """A completed move."""

    source: int
    target: int
    slots: int  # the set of slots that moved
    size: int  # of the parcel
    seconds: float  # from PACK until the parcel was dropped


class Moves:
    """The moves of one command. `on_move` is called after each completed move."""

    def __init__(self, store: Store, max_size: int, on_move: Callable[[Move], object]) -> None:
        self._store = store
        self._router = store.router
        self._max_size = max_size
        self._on_move = on_move
        # When the command stops retrying. Each completed move postpones this.
        self._give_up_at = clock() + self._router.timeout_s
        # When the shards' reports of their room will include the last move (see SETTLE_S).
        self._reports_stale_until = 0.0
        # The free disk space that each target is expected to have. It is used until that time.
        self._disk_left: dict[int, int] = {}
        # Why a group could not move, by the group's slots and its target.
        self._failed_moves: dict[tuple[int, int], Problem] = {}
        self._full_targets: set[int] = set()  # targets that had no room for several groups

    def move(self, names: list[bytes], target: int) -> Steps[None]:
        """Move the slots of these names to the shard `target`. Only their owners and the target
        need to be available."""
        store = self._store
        router = self._router
        yield from router.find_map()
        # `store.map` is `router.routes.map`, or an empty map if that is None.
        if target > len(store.map.shards):
            # The target may be new. Reading the view of the client's first cluster updates the map.
            yield from store.view(router.routes.home)
        if router.routes.map is None:
            raise refusal(NOT_SHARDED)
        # A removed shard counts as in use while it still has slots.
        if target not in store.map.in_use() or store.map.shards[target - 1].is_removed:
            raise refusal(f"there is no shard {target}: `raftnet shards` lists the shards")
        remaining = set_of(map(slot_of, names))
        while remaining:
            # Find the owner of the highest slot, and move all remaining slots of that owner.
            slot = remaining.bit_length() - 1
            router.restart(router.timeout_s)  # each search gets a new time limit
            _, view = yield from router.locate(slot, router.routes.owner_of(slot))
            slots = view.map.slots_of(view.number) & remaining
            if view.number != target:
                slots = yield from self._move_together(view.number, target, slots, names)
            remaining &= ~slots

    def _move_together(
        self, source: int, target: int, slots: int, names: list[bytes]
    ) -> Steps[int]:
        """Try to move the slots in one parcel, and return the set of slots that have moved.

        Raises RefusedError if they do not fit, or are linked with another slot. After any other
        obstacle, this pauses so that the caller can retry. `names` are only for the error's advice.
        """
        space = yield from self._read_space(source, target)
        sizes = yield from self._read_sizes(source, slots)
        slot_loads = sizes.slots
        group = moveplans.group_of(slots, source, slot_loads)
        # Just after another move, the shards' reports of their free space may be stale.
        space = yield from self._reread_if_stale(group, space)
        problem = space.problem(group)
        if problem:
            raise refusal(moveroom.text_of([problem]))
        packed = yield from self._pack(space, group)
        for obstacle in packed.obstacles:
            if obstacle.reason == Reason.LINK:
                raise refusal(
                    f"{_link_text(obstacle)}: raftnet shards move "
                    + name_words([*names, obstacle.other], f"--to {target}")
                )
        if packed.obstacles:
            yield from self._wait_for(packed.obstacles[0])
        return packed.slots

    def rebalance(self) -> Steps[None]:
        """Give all shards the same number of slots, and about the same amount of data."""
        store = self._store
        yield from store.look()  # reads the state of all shards
        store.need(store.map.in_use())  # raises unless all of them are available
        yield from self._redistribute(leaving=None)

    def remove(self, number: int) -> Steps[None]:
        """Move a shard's slots to the other shards, and mark it as removed in the list of
        shards."""
        store = self._store
        yield from store.look()  # reads the state of all shards
        master = store.map.owner_of(FIRST_SHARD)  # FIRST_SHARD is the pseudo-slot of the tokens
        if number == master:
            raise refusal(
                f"shard {number} cannot be removed, because it has the master copy of "
                "the list of shards and of the tokens"
            )
        if not 1 <= number <= len(store.map.shards):
            raise refusal(f"there is no shard {number}: `raftnet shards` lists the shards")
        # Raise unless all shards are available. The shard that leaves is needed only if it still
        # owns slots.
        store.need(
            shard for shard in store.map.in_use() if shard != number or shard in store.map.owners
        )
        yield from self._redistribute(leaving=number)
        removed_entry = store.map.shards[number - 1]._replace(is_removed=True)
        yield from store.change_list({number: removed_entry})
        # `store.shards` has the shards that have answered, by number, and `sync` sends each the
        # map. A cluster that has never joined (its `view.number` is 0) would join by getting it.
        if number in store.shards and not store.shards[number].view.number:
            del store.shards[number]
        yield from store.sync()
        # Another command may have started a move to this shard meanwhile.
        yield from self._redistribute(leaving=number)

    # --- many moves

    def _redistribute(self, leaving: int | None) -> Steps[None]:
        """Plan and make moves until the shard `leaving` is empty or, if that is None, until all
        shards are even. Raises RefusedError if slots that should move cannot."""
        store = self._store
        has_completed_plan = False
        # The largest parcel that each source can make, by shard number. `_read_groups` fills it.
        parcel_limits: dict[int, int] = {}

        def may_move(group: Group, target: int) -> bool:
            return (
                target not in self._full_targets
                and (group.slots, target) not in self._failed_moves
                and not group.old_lease
                # --max-size limits `data_size`, which is `size` without the keys' overhead.
                and group.load.data_size <= self._max_size
                and group.load.size <= parcel_limits[group.owner]
            )

        while True:
            groups = yield from self._read_groups(leaving, parcel_limits)
            staying = [
                number
                for number in store.map.in_use()
                if number != leaving and not store.map.shards[number - 1].is_removed
            ]
            # A rebalance evens out the data as well as the slots. The data keeps changing, so after
            # a completed plan only the slots are evened out.
            evens_out_data = leaving is None
            planned = moveplans.plan(
                groups, staying, leaving, may_move, evens_out_data and not has_completed_plan
            )
            if planned:
                has_completed_plan = yield from self._carry_out(planned)
                continue

            # No possible move is left. A plan that ignores all limits shows the blocked moves,
            # including those that would even out the data.
            ideal = moveplans.plan(groups, staying, leaving, lambda *_: True, evens_out_data)
            blocked = {
                group: target for group, target in ideal.items() if not may_move(group, target)
            }
            if blocked:
                yield from self._refuse_or_wait(blocked)
                has_completed_plan = False  # so that the next plan may include these moves
                continue

            # A shard may still be above its share. Then each of its groups has too many slots to
            # move without making the shards uneven again.
            surplus = moveplans.surplus_of(groups, staying)
            if leaving is None:
                problems = [_too_many_linked(group) for group in groups if surplus[group.owner] > 0]
                if problems:
                    raise refusal(moveroom.text_of(problems))
            return

    def _read_groups(
        self, leaving: int | None, parcel_limits: dict[int, int]
    ) -> Steps[list[Group]]:
        """Wait for the moves in progress, and return the groups of all slots.

        Sizes are read only from the possible sources: the shard `leaving`, or all shards if that is
        None. The largest parcel that each source can make is stored in `parcel_limits`.
        """
        store = self._store
        for number in list(store.shards):
            yield from self._wait_until_delivered(number, timeout_note="nothing more was moved")
        shard_map = store.map
        groups = []
        for number in sorted(set(shard_map.owners)):
            slots = shard_map.slots_of(number)
            slot_loads = []
            if leaving is None or leaving == number:
                sizes = yield from self._read_sizes(number, slots)
                parcel_limits[number] = sizes.room.parcel  # the most bytes that it can pack
                slot_loads = sizes.slots  # a list with the load of each slot that is not empty
            groups += moveplans.groups_of(slots, number, slot_loads)
        return groups

    def _carry_out(self, planned: Plan) -> Steps[bool]:
        """Make the planned moves, beginning with the source and target that exchange the most data.

        Returns False if an attempt has failed, so that the caller must plan again. Moves to a
        target that is already known to be full are skipped without an attempt.
        """
        groups_by_route: dict[tuple[int, int], list[Group]] = {}  # by (source, target)
        for group, target in planned.items():
            groups_by_route.setdefault((group.owner, target), []).append(group)

        def data_on(route: tuple[int, int]) -> int:
            return sum(group.load.size for group in groups_by_route[route])

        for source, target in sorted(groups_by_route, key=data_on, reverse=True):
            groups = groups_by_route[source, target]
            failures_before = len(self._failed_moves)
            while groups and target not in self._full_targets:
                space = yield from self._read_space(source, target)
                # Just after a move, the shards' reports of their free space may be stale.
                space = yield from self._reread_if_stale(groups[0], space)
                problem = space.problem(groups[0])
                if problem:
                    self._record_failed_move(problem, target)
                    del groups[0]
                    continue
                combined_group = _pop_groups_that_fit(groups, space)
                have_all_moved = yield from self._move_group(space, combined_group)
                if not have_all_moved:
                    return False
            if len(self._failed_moves) > failures_before:
                return False
        return True

    def _move_group(self, space: Space, group: Group) -> Steps[bool]:
        """Move the group's slots in one parcel, and return whether all of them have moved."""
        packed = yield from self._pack(space, group)
        if packed.obstacles:  # the next plan is the same, so pause first
            yield from self._wait_for(packed.obstacles[0])
        return packed.slots == group.slots

    def _record_failed_move(self, problem: Problem, target: int) -> None:
        """Record that a group cannot move to the target, so that the next plans avoid that move.

        Once a target has lacked room for five groups (NAMED_MAX), it counts as full and gets
        nothing more. Otherwise it would get all the empty slots, which always fit. The shards would
        then have the same number of slots, and only look even.
        """
        self._failed_moves[problem.group.slots, target] = problem
        groups_without_room = 0
        for (_, failed_target), failed_problem in self._failed_moves.items():
            if failed_target == target and failed_problem.rank == Rank.TARGET:  # it lacked room
                groups_without_room += 1
        if groups_without_room >= moveroom.NAMED_MAX:
            self._full_targets.add(target)

    def _refuse_or_wait(self, blocked: Plan) -> Steps[None]:
        """Raise RefusedError with the reason why these moves are blocked, or pause before a retry.

        `blocked` has the target of each group. A retry may succeed if the only problems are old
        leases, or if there is no problem at all.
        """
        problems = []
        spaces = {}  # by (source, target)
        for group, target in blocked.items():
            route = (group.owner, target)
            if route not in spaces:
                spaces[route] = yield from self._read_space(group.owner, target)
            space = spaces[route]
            problem = self._failed_moves.get((group.slots, target)) or space.problem(group)
            if problem:
                problems.append(problem)
            elif group.old_lease:  # the name of a queue that has an old lease
                leased = group._replace(name=group.old_lease)
                problems.append(Problem(Rank.LEASE, leased, "of an old lease", advice="wait"))
        if not problems:
            # A move may be blocked only because earlier failures have made its target count as
            # full. Report those failures.
            problems = list(self._failed_moves.values())

        # For an old lease, the group's `name` is the queue that has the lease.
        leased_queues = [problem.group.name for problem in problems if problem.rank == Rank.LEASE]
        has_lasting_problem = len(problems) > len(leased_queues)
        if has_lasting_problem:
            raise refusal(moveroom.text_of(problems))
        # The old leases may end during the pause, so let the next plan try their groups again.
        self._failed_moves = {
            move: problem
            for move, problem in self._failed_moves.items()
            if problem.rank != Rank.LEASE
        }
        if leased_queues:
            yield from self._wait_for(Obstacle(Reason.OLD_LEASE, leased_queues[0]))
        else:  # the sizes or the free memory have changed since the plan was made
            yield from self._wait_for(Obstacle(Reason.SIZE))

    # --- one move

    def _read_sizes(self, number: int, slots: int = 0) -> Steps[Sizes]:
        """Read a shard's free memory and disk space for a move, and the loads of these slots."""
        self._store.need([number])  # raises unless the shard is available
        shard = self._store.shards[number]
        question = read(
            moves.encode_sizes(slots), lambda _, payload: moves.decode_sizes_result(payload)
        )
        return self._store.ask(shard.nodes, question)

    def _read_space(self, source: int, target: int) -> Steps[Space]:
        """Wait until the source has no parcel, and return the limits for its next parcel. Raises an
        error unless the target can install a parcel, because a PACK cannot be undone."""
        store = self._store
        yield from self._wait_until_delivered(source, timeout_note="nothing more was moved")
        for number in (source, target):  # read their state again; `need` raises if one is unusable
            try:
                store.shards[number] = yield from store.state(self._router.routes.nodes_of(number))
            except NoAnswerError as error:
                store.problems[number] = error.problem or str(error)
            store.need([number])
        source_state = store.shards[source]
        target_state = store.shards[target]
        # During an upgrade, the target may be unable to install the source's parcel.
        if source_state.leader.state_version > target_state.leader.state_version:
            raise refusal(
                f"shards {source} and {target} have different state versions: finish the "
                "upgrade of all nodes first"
            )
        if source_state.view.map.version < store.map.version:  # it may not know the target yet
            yield from store.send_map(source)
        source_sizes = yield from self._read_sizes(source)
        packable_size = source_sizes.room.parcel
        # The target's free memory and disk space, and how many more keys, schedules and so on it
        # may hold.
        target_room, counts_left, _ = yield from self._read_sizes(target)
        # Shortly after a move, the target's report may not include that move's disk space yet.
        if clock() < self._reports_stale_until:
            expected_disk = self._disk_left.get(target, target_room.disk)
            target_room = target_room._replace(disk=min(target_room.disk, expected_disk))
        return Space(source, target, self._max_size, packable_size, target_room, counts_left)

    def _reread_if_stale(self, group: Group, space: Space) -> Steps[Space]:
        """Return the limits by which to judge the group; normally `space` itself.

        For a short time after a move, the shards' reports of their free space are stale. If the
        group does not fit during that time, wait for its end, and read the limits again.
        """
        if not space.problem(group):
            return space
        left_s = self._reports_stale_until - clock()
        if left_s <= 0:
            return space
        yield pause(left_s)
        self._reports_stale_until = 0.0
        return (yield from self._read_space(space.source, space.target))

    def _pack(self, space: Space, group: Group) -> Steps[Packed]:
        """Send a PACK, wait until the target has the packed slots, and return the PACK's result."""
        store = self._store
        source = space.source
        target = space.target
        began = clock()
        nodes = self._router.routes.nodes_of(source)
        bytes_max = space.limit(group.load)  # the slots may have grown, but the parcel must fit
        packed: Packed = yield from store.ask(
            nodes,
            Command(
                moves.encode_pack(group.slots, target, _ALL_OR_NONE, bytes_max),
                lambda _, payload: moves.decode_packed(payload),
            ),
        )
        if packed.slots:
            yield from self._wait_until_delivered(
                source, timeout_note="the move continues", slots=packed.slots
            )
            self._on_move(Move(source, target, packed.slots, packed.size, clock() - began))
            self._give_up_at = clock() + self._router.timeout_s  # progress renews the time limit
            # The target reports its new free space only after a while. Use an estimate until then.
            self._reports_stale_until = clock() + SETTLE_S
            self._disk_left[target] = max(space.room.disk - packed.size, 0)
        else:
            yield from store.view(nodes)  # updates the client's map
        return packed

    def _wait_for(self, obstacle: Obstacle) -> Steps[None]:
        """Pause before another attempt. If nothing has moved for too long, raise a NoAnswerError
        that describes the obstacle."""
        pause_s = RETRY_S
        if obstacle.reason == Reason.PARCEL:
            text = "another move from the same shard is in progress"
            pause_s = _POLL_S
        elif obstacle.reason == Reason.OLD_LEASE:
            text = f"{describe_name(obstacle.name)} has a lease from before the cluster was sharded"
        elif obstacle.reason == Reason.LINK:
            text = _link_text(obstacle)
        else:  # Reason.SIZE: the slots did fit when they were checked
            text = "the slots grow, or the free memory shrinks, too fast for a move"
        # Set the router's time limit. `wait` then pauses, or raises with the text if time is up.
        self._router.restart(self._give_up_at - clock())
        return self._router.wait(f"{text}; run this again later", pause_s)

    def _wait_until_delivered(
        self, number: int, timeout_note: str, slots: int = ALL_SLOTS
    ) -> Steps[View]:
        """Wait until the shard has no parcel with any of these slots, and return its view. After a
        timeout, the error's text ends with `timeout_note`, such as "nothing more was moved"."""
        router = self._router
        router.restart(router.timeout_s)  # a new time limit
        try:
            while True:
                view = yield from router.view(router.routes.nodes_of(number))
                if view.parcel is None or not view.parcel.slots & slots:
                    return view
                # `wait` pauses, or raises NoAnswerError with this text if the time is up.
                yield from router.wait(
                    f"its parcel has not reached shard {view.parcel.target}", _POLL_S
                )
        except NoAnswerError as error:
            raise NoAnswerError(
                f"timed out while waiting for shard {number} ({error.problem or error}); "
                f"{timeout_note}",
                known=True,  # no request has an unknown outcome, because this only reads
            ) from None


def _pop_groups_that_fit(groups: list[Group], space: Space) -> Group:
    """Remove the first group from the list, and as many of the next groups as fit into the same
    parcel. Return them as one group."""
    taken = groups.pop(0)
    while groups:
        load = taken.load.plus(groups[0].load)
        if load != taken.load:  # an empty group always fits
            # Leave a margin, because the slots may grow before they are packed.
            grown_load = Load(
                load.size + load.size // _GROWTH_DIVISOR,  # bytes in the parcel
                load.objects + load.objects // _GROWTH_DIVISOR,  # bytes of memory for objects
                load.totals,  # the numbers of keys, schedules and so on, without a margin
            )
            if space.problem(taken._replace(load=grown_load)):
                break
        added = groups.pop(0)
        taken = taken._replace(slots=taken.slots | added.slots, load=load)
    return taken


def _too_many_linked(group: Group) -> Problem:
    """Return the problem of a group that has too many slots for a rebalance to move it. Any other
    shard that took the group would exceed its share."""
    return Problem(
        Rank.LINK,
        group,
        reason="more slots are linked than another shard lacks",
        advice=f"remove {_KINDS_OF_LINK} between them",
    )


def _link_text(obstacle: Obstacle) -> str:
    return (
        f"{describe_name(obstacle.name)} is linked with {describe_name(obstacle.other)} by "
        + _KINDS_OF_LINK
    )
