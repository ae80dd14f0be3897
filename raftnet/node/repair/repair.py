"""Repair: replaces the damaged pages of a running node, which keeps its identity, vote and log.

While a queue holds a body in a damaged page, the node is stalled: it applies no entries, but still
votes, stores entries and replicates them. It copies those bodies from the other members to new
pages, or takes the snapshot of a member that has moved past them. Then it verifies its other pages,
and takes a snapshot that no longer refers to the damaged ones.
"""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial

from raftnet.errors import ChangeRefusedError, DamagedError
from raftnet.machine.contents.walk import find, walk
from raftnet.machine.paging.page import PagedBody
from raftnet.node.logs.actionlog import ERROR, WARNING
from raftnet.node.repair.donor import Donor, read_intact
from raftnet.node.repair.fetcher import OLDER, PART_BYTES, POLL_MS, Fetcher, Steps
from raftnet.node.snapshots.snapshots import Snapshots
from raftnet.node.state import NodeState
from raftnet.raft.core import Raft
from raftnet.storage.disk import BAD_FILE_ERRORS
from raftnet.storage.pagefiles import RESTART_ADVICE, PageFiles
from raftnet.storage.pagetable import Place
from raftnet.wire.bodies import WANTED_MAX, Bodies, Wanted

_VERIFY_PAGES = 64  # in one step
_WALK_MESSAGES = 20_000  # in one step
_QUEUE_WEIGHT = 20  # a queue counts as so many messages
# A snapshot is faster than single bodies above so many damaged pages, and one part in so many.
_MANY_PAGES, _MANY_PARTS = 128, 8
_STUCK_ROUNDS = 3  # of asking all members
_PAUSE_MS, _PAUSE_MS_MAX = 200, 5_000  # between two rounds; it doubles

_Batch = dict[tuple[bytes, int], PagedBody]  # by queue and id


class Repair:
    """The repairs of one node."""

    def __init__(self, state: NodeState, snapshots: Snapshots) -> None:
        self._state = state
        self._snapshots = snapshots
        self.donor = Donor(state)
        self.fetcher = Fetcher(state)
        self._steps: Steps[None] | None = None
        self._machine: object = None  # that the steps work on
        self._is_verified = bool(state.store.damaged_pages)  # the start has read all pages
        self._members: dict[str, Bodies] = {}  # their last answers
        self._hand_over_ms = 0
        self._read_again: set[Place] = set()  # in vain; a failing disk takes long for each try
        self._has_copies = False  # that no snapshot contains yet

    @property
    def _raft(self) -> Raft:
        assert self._state.raft is not None
        return self._state.raft

    @property
    def _pages(self) -> PageFiles:
        assert self._state.pages is not None
        return self._state.pages

    def tick(self) -> None:
        """Start or continue a repair. Raises DamagedError if only a restart can help."""
        state = self._state
        if state.pages is not None and (
            state.pages.failures or state.damage.is_suspected or self._steps is not None
        ):
            self._note_failures()
            if self._steps is None or self._machine is not state.machine:
                if self._steps is not None:
                    self._steps.close()
                self._steps, self._machine = self._run(), state.machine
            if not (state.is_stalled and state.machine.is_lent):
                if (due_ms := next(self._steps, None)) is None:
                    self._steps = self._machine = None
                else:
                    state.due_ms = min(state.due_ms, due_ms)
            if state.is_stalled and state.leads and state.now_ms >= self._hand_over_ms:
                self._hand_over()
        if self.donor.waiting:
            self.donor.answer()

    def _note_failures(self) -> None:
        damage, failures = self._state.damage, self._pages.failures
        while failures:
            place, text = failures.popleft()
            if not damage.pages:
                self._state.actions.say("damage", "%s; starting a repair", text, level=ERROR)
            damage.found += place not in damage.pages
            damage.pages.setdefault(place, text)

    def _run(self) -> Steps[None]:
        state, damage = self._state, self._state.damage
        while True:
            count, snapshot = len(damage.pages), state.store.snapshot
            is_hit = snapshot is not None and not damage.pages.keys().isdisjoint(snapshot.pages)
            damage.snapshot, damage.wants_snapshot = snapshot if is_hit else None, False
            if self._pages.any_alive(damage.pages):
                yield from self._stall()
            if not self._is_verified:
                yield from self._verify()
            # A snapshot that is being written may refer to the damaged pages too.
            while (count, snapshot) == (len(damage.pages), state.store.snapshot):
                if not is_hit and self._snapshots.is_idle:
                    self._finish()
                    return
                damage.wants_snapshot = is_hit
                yield state.now_ms + 5 * POLL_MS

    def _finish(self) -> None:
        state, damage = self._state, self._state.damage
        self._pages.clear_suspicion()
        if damage.pages:
            state.actions.say(
                "repaired",
                "repaired %d damaged page(s), and nothing was lost; check the disk",
                len(damage.pages),
                level=WARNING,
            )
        damage.pages.clear()
        damage.is_suspected = damage.wants_snapshot = self._is_verified = False

    def _verify(self) -> Steps[None]:
        """Read all pages. Damage seldom hits only one, and the next snapshot cuts the log that
        protects the newest ones."""
        state, places = self._state, self._pages.held()
        for first in range(0, len(places), _VERIFY_PAGES):
            done: list[bool] = []
            self._pages.run(partial(self._pages.verify, places[first : first + _VERIFY_PAGES]))
            self._pages.run(partial(done.append, True))
            while not done:
                yield state.now_ms + POLL_MS
        self._note_failures()
        self._is_verified = True

    def _stall(self) -> Steps[None]:
        """Apply nothing until no queue holds a damaged body."""
        state, rounds, pause_ms = self._state, 0, _PAUSE_MS
        state.is_stalled = self._raft.log.is_stalled = True
        self._hand_over_ms = state.now_ms + self._raft.election_timeout_ms
        try:
            yield 0  # until the machine is no longer lent
            state.machine.compactor.sweep = None
            while missing := (yield from self._copy_bodies("")):
                self._read_again |= missing
                if (yield from self._ask_members(missing)):
                    break
                rounds += 1
                if rounds >= _STUCK_ROUNDS and not self._sources():
                    yield from self._report_stuck()
                end_ms, pause_ms = state.now_ms + pause_ms, min(2 * pause_ms, _PAUSE_MS_MAX)
                while state.now_ms < end_ms:
                    yield end_ms
        finally:
            state.is_stalled = self._raft.log.is_stalled = state.damage.is_stuck = False
            self._members, self._read_again, self._has_copies = {}, set(), False
            self.donor.forget()

    def _report_stuck(self) -> Steps[None]:
        """Save the bodies that were found, so that a restore from this node loses only the rest."""
        state, damage = self._state, self._state.damage
        if self._has_copies or state.store.damaged_files:
            self.donor.forget()
            damage.snapshot, damage.wants_snapshot = state.store.snapshot, True
            yield 0
            damage.wants_snapshot = False
            while not self._snapshots.is_idle:
                yield state.now_ms + POLL_MS
            self._has_copies = damage.snapshot is state.store.snapshot
            damage.snapshot = state.store.snapshot
        if not (damage.is_stuck or self._has_copies):
            damage.is_stuck = True
            state.actions.say("repair stuck", "%s", damage.note, level=ERROR)

    def _ask_members(self, missing: set[Place]) -> Steps[bool]:
        """Ask each member once, and return whether all bodies were found."""
        state, log = self._state, self._raft.log
        others = dict.fromkeys(
            state.address_of(member.node_id)
            for member in log.membership.members
            if member.node_id != state.node_id
        )
        if not others or not state.start.heals:
            raise self._stop_error(missing)
        self._members = members = yield from self.fetcher.bodies(others, [])
        if len(missing) > max(_MANY_PAGES, len(self._pages.held()) // _MANY_PARTS):
            yield from self._fetch_snapshot()
        for address, reply in members.items():
            if reply is not OLDER and not (missing := (yield from self._copy_bodies(address))):
                return True
        if not self._snapshots.is_idle:
            return False
        if state.store.snapshot is None or not missing.issubset(state.store.snapshot.pages):
            raise self._stop_error(missing)  # the log has the bodies of newer pages
        yield from self._fetch_snapshot()
        # Once the stalled member that is furthest ahead is repaired, its snapshot repairs the rest.
        index = min(
            log.commit_index,
            log.stable_index,
            max((reply.applied_index for reply in members.values() if reply.is_stalled), default=0),
        )
        if index > state.machine.applied_index and not self._snapshots.receiver.pinned_index:
            try:
                yield from self.donor.look_ahead(index)
            except BAD_FILE_ERRORS:
                self._snapshots.scrub.start()
        return False

    def _fetch_snapshot(self) -> Steps[None]:
        """Returns only if no member supplies one: `tick` starts again with a new machine."""
        for address in self._sources() if self._snapshots.is_idle else ():
            self._state.damage.is_stuck = False
            self.donor.forget()
            yield from self.fetcher.snapshot(address)

    def _sources(self) -> list[str]:
        """Return the members whose snapshot would repair this node."""
        return [
            address
            for address, reply in self._members.items()
            if not reply.is_stalled and reply.applied_index >= self._state.machine.applied_index
        ]

    def _stop_error(self, missing: set[Place]) -> DamagedError:
        return DamagedError(f"{self._state.damage.pages[min(missing)]}; {RESTART_ADVICE}")

    def _copy_bodies(self, address: str) -> Steps[set[Place]]:
        """Copy the damaged bodies from a member. Without an address, read them here again: a page
        may be cached, or the error may have passed. Returns pages that are still needed."""
        state, missing = self._state, set()
        executor = state.machine.executor
        for batch in self._damaged_bodies():
            # Copies of one message can share a PagedBody, which an earlier batch has replaced.
            if not (batch := {key: body for key, body in batch.items() if self._is_damaged(body)}):
                yield 0
                continue
            places = [body.page.extent.place for body in batch.values()]
            if address:
                messages = find(executor.queues.by_name, batch)
                reply = (
                    yield from self.fetcher.bodies(
                        [address],
                        [
                            Wanted(*key, messages[key].sent_ms, len(body))
                            for key, body in batch.items()
                        ],
                    )
                ).get(address)
                if reply is None or len(reply.bodies) != len(batch):
                    return set(places)
                copies = reply.bodies
            else:
                copies = read_intact(batch.values(), self._read_again)
            for ((name, _), body), place, data in zip(batch.items(), places, copies, strict=True):
                if len(data) == len(body):
                    executor.pager.replace(name, body, data)
                    self._has_copies = True
                else:
                    missing.add(place)
            yield 0
            while executor.pager.store is not None and executor.pager.store.failure is not None:
                yield state.now_ms + 5 * POLL_MS  # else the copies would fill the memory
        return missing

    def _is_damaged(self, body: PagedBody) -> bool:
        return body.page.extent is not None and body.page.extent.place in self._state.damage.pages

    def _damaged_bodies(self) -> Iterator[_Batch]:
        """Yield the bodies in damaged pages, and an empty batch when the loop needs a turn."""
        batch: _Batch = {}
        size = visited = 0
        for name, ids, bodies in walk(self._state.machine.executor.queues.by_name):
            for message_id, body in zip(ids, bodies, strict=True):
                if type(body) is PagedBody and self._is_damaged(body):
                    batch[name, message_id] = body
                    size += len(body)
                    if size >= PART_BYTES or len(batch) == WANTED_MAX:
                        yield batch
                        batch, size = {}, 0
            if (visited := visited + len(ids) + _QUEUE_WEIGHT) >= _WALK_MESSAGES:
                visited = 0
                yield {}
        yield batch

    def _hand_over(self) -> None:
        """Let a voter lead that can serve clients."""
        state, raft = self._state, self._raft
        for node_id, progress in raft.progress.items():
            reply = self._members.get(state.address_of(node_id))
            if reply and not reply.is_stalled and progress.match_index >= raft.log.commit_index:
                with suppress(ChangeRefusedError):  # a learner, or unreachable
                    raft.transfer(node_id)
                    state.actions.say(
                        "transfer",
                        "pages are damaged: transferring leadership to %s",
                        state.address_of(node_id),
                    )
                    self._hand_over_ms = state.now_ms + 4 * raft.election_timeout_ms
                    return
