"""Receiver: loads the leader's snapshot into a second machine, which then replaces the first.

A *machine* is the replicated state in memory. Loading and freeing one are done in slices, so that
the event loop keeps running. Slices are measured in bytes or messages, because there is no clock
here. The messages between leader and follower are in raft/install.py.

*Pages* are blocks of message bodies that a node keeps on disk, and a page's *place* is its file and
offset. A received snapshot has its pages at the end. If they are most of the file, the file itself
becomes a page file, so that they are not written again.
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
        self._loading: Iterator[int] | None = None  # yields the bytes of each step
        # A loaded snapshot that is not installed yet: its metadata, its machine, and its pages.
        self._built: tuple[SnapshotMeta, Machine, list[Place]] | None = None
        self._freeing: Iterator[None] | None = None  # the steps that free the replaced machine
        # The last log index of that snapshot, or 0. Its pages on disk must not be released.
        self.pinned_index = 0

    @property
    def is_busy(self) -> bool:
        """Whether work is left, so that the next turn should follow at once."""
        return self._loading is not None or self._freeing is not None

    def received(self, identity: SnapshotId) -> None:
        """Start loading a snapshot whose last bytes have arrived. `go_on` does the work."""
        self._loading = self._build(identity)

    def go_on(self) -> None:
        """Do one slice of freeing the replaced machine, and one of loading the new one."""
        if self._freeing is not None:
            is_freed = next(self._freeing, True)  # each step yields None, so True is the end
            if is_freed:
                self._freeing = None
        self._loading = self._run_slice(self._loading)

    def _run_slice(self, work: Iterator[int] | None) -> Iterator[int] | None:
        """Advance `work`, which yields the bytes of each step, by about `slice_bytes`.

        Return `work` if more is left to do, and None if it has finished.
        """
        if work is None:
            return None
        left_bytes = self._config.slice_bytes
        for size in work:
            left_bytes -= size
            if left_bytes <= 0:
                return work
        return None

    def _build(self, identity: SnapshotId) -> Iterator[int]:
        """Run `_load` with a new machine, and free that machine unless the load succeeds."""
        state = self._state
        loader = StateLoader(state.config.machine, state.config.wire, state.new_pager())
        try:
            yield from self._load(loader, identity)
        finally:  # also if the next snapshot replaces this generator
            # After a success, `_built` is (metadata, the loader's machine, pages).
            if self._built is None or self._built[1] is not loader.loaded:
                self._discard(loader.loaded)

    def _load(self, loader: StateLoader, identity: SnapshotId) -> Iterator[int]:
        """Load the received file, and yield the size of each piece that is done.

        On success, the result is in `_built`. A bad file is logged and reported to Raft. The load
        ends early if Raft no longer wants the snapshot.
        """
        state = self._state
        raft = state.raft
        assert raft is not None
        file = None
        try:
            file = SnapshotFile.open(state.store.disk, RECEIVED_NAME)
            meta = file.meta
            if meta.identity != identity or file.cluster_id != state.cluster_id:
                raise MalformedError("it is not the snapshot that the leader announced")
            state.check_state_version(meta.membership)
            if state.stop_reason:  # that check has found this release too old for the snapshot
                return
            places: list[Place] = []
            page_files = state.pages  # None if this node keeps no bodies on disk
            # Each block of the file has a header and one piece of the state, which may be a page.
            for offset, header, piece in file.blocks():
                if not raft.wants_snapshot(identity):
                    return
                # Once only pages are left, and they are a large share of the file, leave them all
                # in the file and only record their places.
                stays_in_file = bool(places)  # true if the previous piece has stayed
                if not stays_in_file and loader.awaits_pages and page_files is not None:
                    remaining_share = 1 - offset / meta.size
                    stays_in_file = remaining_share >= page_files.RECEIVED_SHARE_MIN
                if stays_in_file:
                    places.append(file.page_place(offset, header, piece))
                else:
                    loader.feed(piece)
                yield len(piece)
            if not raft.wants_snapshot(identity):  # a newer snapshot may be overwriting the file
                return
            if places and page_files is not None:
                # Turn the received file into a page file, and give its pages to the machine.
                extents = page_files.take_over(RECEIVED_NAME, meta.index, places)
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
            self._forget_loaded()
            self._built = meta, machine, places
            self.pinned_index = meta.index  # keep its pages until it is installed

    def forget_up_to(self, index: int) -> None:
        """Drop the received snapshot if the current one, which ends at `index`, is not older."""
        if index >= self.pinned_index:  # the received snapshot ends at `pinned_index`
            self._forget_loaded()

    def _forget_loaded(self) -> None:
        """Free `_built`, the snapshot that is loaded but not installed, if there is one."""
        if self._built is not None:
            _, machine, _ = self._built
            self._discard(machine)
        self._built = None
        self.pinned_index = 0  # its pages on disk may be released

    def _discard(self, machine: Machine) -> None:
        """Free a machine that was not installed.

        It has reference cycles, and nodes run without the cyclic collector, so it is taken apart.
        """
        deque(dismantle(machine, self._config.slice_messages), maxlen=0)  # run all steps

    def take_machine(self, meta: SnapshotMeta) -> tuple[Machine, list[Place]]:
        """Return the loaded machine and the places of its pages, and begin to free the current one.

        The list of places is empty unless the received file has become a page file.
        """
        assert self._built is not None and self._built[0] == meta
        _, machine, places = self._built
        self._built = None
        old_machine = self._state.machine
        steps = dismantle(old_machine, self._config.slice_messages)
        if old_machine.is_lent:  # the background thread still uses it, so free it there afterwards
            # A deque without capacity runs the generator to its end, and stores nothing.
            self._state.background.run(lambda: deque(steps, maxlen=0))
        else:
            self._freeing = steps  # `go_on` runs them
        return machine, places
