"""Receiver: loads the leader's snapshot into a second machine, which then replaces the first.

The work is done in slices, which are counted in bytes: there is no clock here. What leader and
follower say to each other is in raft/install.py.

If most of the received file is pages, it becomes a page file, so that they are not written again.
"""

from collections import deque
from collections.abc import Iterator

from raftnet.errors import DiskFullError, MalformedError
from raftnet.machine.dismantle import dismantle
from raftnet.machine.machine import Machine
from raftnet.machine.snapshot.state import StateLoader
from raftnet.node.logs.actionlog import WARNING
from raftnet.node.snapshots.rebuild import check_machine
from raftnet.node.state import NodeState
from raftnet.raft.types import SnapshotId, SnapshotMeta
from raftnet.storage.disk import BAD_FILE_ERRORS
from raftnet.storage.pagetable import Place
from raftnet.storage.snapshot import RECEIVED_NAME, SnapshotFile


class Receiver:
    """Loads a snapshot that has arrived."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self._config = state.config.snapshot
        self._building: Iterator[int] | None = None
        self._built: tuple[SnapshotMeta, Machine, list[Place]] | None = None
        self._replaced: Iterator[None] | None = None  # a machine that is given back in slices
        self.pinned_index = 0  # of the snapshot whose pages must stay until it is installed

    @property
    def is_busy(self) -> bool:
        """Whether slices wait to be worked on: the next turn should follow at once."""
        return self._building is not None or self._replaced is not None

    def received(self, identity: SnapshotId) -> None:
        """All bytes of it are here: build it, slice by slice."""
        self._building = self._build(identity)

    def go_on(self) -> None:
        """Do one slice of each kind of work."""
        if self._replaced is not None and next(self._replaced, True):
            self._replaced = None
        self._building = self._slice(self._building)

    def _slice(self, work: Iterator[int] | None) -> Iterator[int] | None:
        """Go on with it for a slice; None where nothing is left."""
        if work is None:
            return None
        left = self._config.slice_bytes
        for size in work:
            left -= size
            if left <= 0:
                return work
        return None

    def _build(self, identity: SnapshotId) -> Iterator[int]:
        """Gives the bytes of each piece that was done."""
        state = self._state
        loader = StateLoader(state.config.machine, state.config.wire, state.new_pager())
        try:
            yield from self._load(loader, identity)
        finally:  # also if the next snapshot replaces this generator
            if self._built is None or self._built[1] is not loader.loaded:
                self._discard(loader.loaded)

    def _load(self, loader: StateLoader, identity: SnapshotId) -> Iterator[int]:
        state, raft = self._state, self._state.raft
        assert raft is not None
        file = None
        try:
            file = SnapshotFile.open(state.store.disk, RECEIVED_NAME)
            meta = file.meta
            if meta.identity != identity or file.cluster_id != state.cluster_id:
                raise MalformedError("it is not the snapshot that the leader announced")
            state.check_state_version(meta.membership)
            if state.stop_reason:
                return
            places: list[Place] = []
            pages = state.pages
            for offset, head, piece in file.blocks():
                if not raft.wants_snapshot(identity):
                    return
                if places or (
                    loader.awaits_pages
                    and pages is not None
                    and 1 - offset / meta.size >= pages.RECEIVED_SHARE_MIN
                ):
                    places.append(file.page_place(offset, head, piece))
                else:
                    loader.feed(piece)
                yield len(piece)
            if not raft.wants_snapshot(identity):  # the next one may be arriving in its file
                return
            if places and pages is not None:
                extents = pages.take_over(RECEIVED_NAME, meta.index, places)
                places = [extent.place for extent in extents]
                loader.adopt(extents)
            machine = loader.finish()
            check_machine(machine, file)
        except (*BAD_FILE_ERRORS, MalformedError, DiskFullError) as error:
            state.actions.say("install", "rejected the received snapshot: %s", error, level=WARNING)
            raft.snapshot_refused(identity)
            return
        finally:
            if file is not None:
                file.close()
        if raft.snapshot_received(meta):
            self._forget()
            self._built, self.pinned_index = (meta, machine, places), meta.index

    def forget_up_to(self, index: int) -> None:
        """Let go of a received snapshot once the current one, at this index, is at least as new."""
        if index >= self.pinned_index:
            self._forget()

    def _forget(self) -> None:
        if self._built is not None:
            self._discard(self._built[1])
        self._built, self.pinned_index = None, 0

    def _discard(self, machine: Machine) -> None:
        """Free a machine that was not installed. It has cycles, and nodes run no collector."""
        deque(dismantle(machine, self._config.slice_messages), maxlen=0)

    def take_machine(self, meta: SnapshotMeta) -> tuple[Machine, list[Place]]:
        """Return the machine that was built, and the places of its pages if the received file has
        become their page file. Begin to free the current machine."""
        assert self._built is not None and self._built[0] == meta
        (_, machine, places), self._built = self._built, None
        before, background = self._state.machine, self._state.background
        replaced = dismantle(before, self._config.slice_messages)
        if not before.is_lent:
            self._replaced = replaced
        else:  # the background uses it still
            background.run(lambda: deque(replaced, maxlen=0))
        return machine, places
