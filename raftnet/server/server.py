"""Server: a Replica with sockets around it.

One port serves clients, peers and tools. A turn of the loop reads every ready socket, hears of the
disk, lets the clock take effect, and calls the Replica, which sends and writes through `Links` and
`Disk`. The clock goes in whole milliseconds: what depends on nothing else
is done in the first turn of each.
"""

import gc
import random
import signal
import sys
import time
from typing import TYPE_CHECKING

from raftnet.config import Config
from raftnet.errors import (
    ErrorCode, FilesLostError, FrameError, MalformedError, RaftnetError, StorageError)
from raftnet.node.logs.actionlog import ERROR, WARNING, ActionLog
from raftnet.node.logs.progresslog import heartbeat_text
from raftnet.node.ports import ServerNumbers
from raftnet.node.replica import Replica
from raftnet.node.snapshots.rebuild import SnapshotOrder
from raftnet.node.state import Start
from raftnet.server.moverprocess import MoverProcess
from raftnet.server.network.connection import Connection
from raftnet.server.network.foreignprotocol import Foreign, ForeignProtocol
from raftnet.server.network.listener import Listener
from raftnet.server.network.loop import Loop
from raftnet.server.network.peers import Peer, Peers
from raftnet.server.network.sockets import listen, reachable_here
from raftnet.server.ports import ServerDisk, ServerLinks
from raftnet.server.snapshotprocess import SnapshotProcess
from raftnet.server.system.background import BackgroundThread
from raftnet.server.system.diskid import disk_id
from raftnet.server.system.memory import process_memory
from raftnet.server.system.systemcalendar import SystemCalendar
from raftnet.storage.disk import BAD_FILE_ERRORS
from raftnet.storage.filecheck import FileCheck
from raftnet.storage.pagefiles import PageFiles
from raftnet.storage.store import Store
from raftnet.storage.worker import DiskWorker, Progress

if TYPE_CHECKING:
    from raftnet.server.network.security import Security

SWITCH_INTERVAL_S = 0.0002      # the disk thread must get the interpreter back at once
_LATE_MS = 100                  # a turn that comes later than this drains its sockets first
_WAIT_MS_MAX = 150              # a pause that ends within one wait cannot be noticed
_DRAIN_MS_MAX = 100
_STOP_WAIT_S = 10.0
_REPAIR_WAIT_MS = 20_000        # of a node that is asked to stop while it replaces damaged files
_LOOK_MS = 1_000                # between two looks whether the files are still there
_DAMAGE_ADVICE = ("check the disk, then restart the node, which recovers the data from the other "
                  "members or prints what to do")


class Server:
    """One node on a real network and disk. `bind` is where it listens, where that differs;
    `foreign`: another protocol that is served at its port; `security`: its secrets, if any."""

    def __init__(self, config: Config, store: Store, start: Start, actions: ActionLog,
                 bind: str = "", foreign: Foreign | None = None,
                 security: "Security | None" = None):
        assert start.is_secured == (security is not None)
        self.config = config
        self.actions = actions
        self._store = store
        self._loop = Loop(config.net.read_bytes)
        self._dirty: set[Connection] = set()        # connections with output
        self._began = time.monotonic()
        self._progress = Progress()         # of the disk, as heard last
        self._stopping = False
        self._hand_over_deadline_ms: int | None = None
        self._repair_deadline_ms: int | None = None
        listeners = listen(bind or start.address, config.net.listen_backlog)
        self._peers = Peers(self, self._loop, config.net, self._dirty, self._dialled_frames,
                            security)
        self._pages = PageFiles(store.disk)
        self._presence = FileCheck(store, self._pages)
        self._worker = DiskWorker(store, self._loop.wake, self._presence)
        self._snapshots = SnapshotProcess(
            self._loop, config, store.disk.directory,
            lambda text: self.replica.snapshots.progress(text), self._snapshot_ended, self._pages)
        self._mover = MoverProcess(self._loop, actions, lambda: reachable_here(self.listening()[0]),
                                   security.credentials if security else [])
        self._background = BackgroundThread(self._loop.wake)
        memory = process_memory()
        self.replica = Replica(config, store, start, random.SystemRandom().randint, actions,
                               ServerLinks(self, self._peers),
                               ServerDisk(self._worker, self._snapshots), time.monotonic,
                               memory.in_use if memory is not None else None, self._background,
                               self._numbers, SystemCalendar(), self._pages)
        self.replica.state.disk_id = disk_id(store.disk.directory)
        self._loop.before_callbacks = self._elapse
        actions.state = self.replica.state.in_words
        actions.live = lambda: heartbeat_text(self.replica.state)
        self._handover = None if foreign is None else ForeignProtocol(
            foreign, self._loop, actions, self.now_ms,
            lambda: [*map(reachable_here, self.listening()), start.address])
        arguments = (self, self._loop, listeners, self._dirty, self._handover)
        if security is None:
            self._listener = Listener(*arguments)
        else:
            from raftnet.server.auth.securelistener import SecureListener
            self._listener = SecureListener(security, *arguments)
        self._look_ms = 0           # when the next look is due
        self._late_ms = 0           # a wait that ends after this shows that the process was paused
        self._election_timeout_ms = 0       # that the connections' patience follows
        self.damaged_frames = 0             # since the start, on any connection

    def now_ms(self) -> int:
        """Milliseconds since this server began, of a clock that never goes back."""
        return int((time.monotonic() - self._began) * 1000)

    def listening(self) -> list[str]:
        """The addresses at which it does, in numbers."""
        return self._listener.addresses()

    def is_known_at(self, address: str) -> bool:
        """Whether the members know this node by that address already."""
        raft = self.replica.state.raft
        member = None if raft is None else raft.membership.member_at(address)
        return member is not None and member.node_id == self.replica.state.node_id

    # --- running

    def run(self) -> None:
        """Serve until `stop` or a signal; a leader hands over first. Raises StorageError when the
        disk fails, RaftnetError when this node must not go on. The loop runs in another thread, so
        that signals are heard whatever the disk does."""
        sys.setswitchinterval(SWITCH_INTERVAL_S)
        # With many messages a collection stalls the loop. So no operation may build a cycle.
        gc.freeze()
        gc.disable()
        self._worker.run(self._serve)

    def _serve(self) -> bool:
        """The loop; False: the disk kept this thread, and the other one has it now."""
        state, loop = self.replica.state, self._loop
        while not (self._stopping and self._has_repaired() and self.replica.timekeeper.may_stop()
                   and self._has_handed_over()):
            wait_ms = state.due_ms - state.now_ms
            if not 0 <= wait_ms <= _WAIT_MS_MAX:
                wait_ms = 0 if wait_ms < 0 else _WAIT_MS_MAX
            self._late_ms = late_ms = state.now_ms + wait_ms + _LATE_MS
            # One more millisecond: the clock is cut to whole ones.
            loop.wait((wait_ms + 1) / 1000 if wait_ms else 0.0)
            if state.now_ms > late_ms:
                self._drain()
            if not self._turn():
                return False
        return True

    def _elapse(self) -> None:
        """A wait has ended: what was ready is heard now."""
        now_ms = int((time.monotonic() - self._began) * 1000)
        if now_ms != self.replica.state.now_ms:
            self.replica.elapse(now_ms)
            if now_ms > self._late_ms:
                self._late_ms = now_ms + _LATE_MS
                self.replica.resumed()

    def run_until_signal(self) -> None:
        """`run`, ended by SIGINT or SIGTERM; a second one ends the process at once."""
        received = []

        def on_signal(number, frame):
            # No log line here: the handler may interrupt one, with the log's lock held.
            if self._stopping:
                signal.signal(number, signal.SIG_DFL)
                signal.raise_signal(number)
            received.append(number)
            self.stop()
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, on_signal)
        try:
            self.run()
        except StorageError as error:
            reason = self._presence.explain(error)
            if reason is not error:
                raise reason from error
            if isinstance(error, BAD_FILE_ERRORS):
                raise StorageError(f"{error}; {_DAMAGE_ADVICE}") from error
            raise
        for number in received[:1]:
            self.actions.say("stop", "%s: stopping", signal.Signals(number).name)

    def stop(self) -> None:
        """End `run` soon; may be called from any thread."""
        self._stopping = True
        self._loop.wake()

    def close(self) -> None:
        """Sync what was begun, close everything. Raises StorageError, after that, where the disk
        failed or the files are gone: not all that was acknowledged may be kept."""
        self._snapshots.close()
        self._mover.close()
        if self._handover is not None:
            self._handover.close()
        self._background.close()
        done = self._worker.stop(_STOP_WAIT_S)
        self._listener.close()
        self._peers.close()
        self._loop.close()
        if done and self._pages.stop(_STOP_WAIT_S):
            self._store.close()
        self._check_disk()
        if damaged := self._store.damaged_files:
            raise StorageError(f"{damaged[0].damage}; {_DAMAGE_ADVICE}")
        self.actions.say("stop", "stopped; all data is synced to disk" if done
                         else "stopped before the disk had finished writing")

    def _has_repaired(self) -> bool:
        """Before a stop: whether the files hold the state again, or the time for that is up."""
        if not self._store.damaged_files:
            return True
        if self._repair_deadline_ms is None:
            self._repair_deadline_ms = self.now_ms() + _REPAIR_WAIT_MS
            self.actions.say("stop", "replacing the damaged files before stopping", level=WARNING)
        return self.now_ms() >= self._repair_deadline_ms

    def _has_handed_over(self) -> bool:
        """Before a stop: whether nobody relies on this node as the leader any more. Another voter
        that is there and as good as equal takes over; it has an election timeout for that."""
        replica = self.replica
        replica.state.due_ms = 0
        if not replica.state.leads:
            return True
        if self._hand_over_deadline_ms is None:
            timeout_ms = replica.leadership.hand_over("stopping")
            if not timeout_ms:
                return True
            self._hand_over_deadline_ms = self.now_ms() + timeout_ms
        # One that has gone meanwhile stops too: the others elect as soon as this node has gone.
        gone = self._listener.peer(replica.state.raft.transfer_to) is None
        return gone or self.now_ms() >= self._hand_over_deadline_ms

    def _drain(self) -> None:
        """This node was stopped or held up: hear what came meanwhile before any deadline counts."""
        self.actions.say("pause", "this process was paused: reading the messages that arrived in "
                         "the meantime", level=WARNING)
        # Bounded: under load there is always more to read, and the others wait for our answers.
        end_ms = self.now_ms() + _DRAIN_MS_MAX
        while self._loop.wait(0) and self.now_ms() < end_ms:
            pass

    # --- the turn

    def _turn(self) -> bool:
        """What was heard has its effects. False: the disk kept this thread, and the other one runs
        the loop: it does what is left."""
        replica = self.replica
        state = replica.state
        if self._worker.progress is not self._progress:
            self._hear_disk()
        if self._loop.stirred:
            self._loop.stirred = False
            state.due_ms = 0
        if state.stop_reason:
            raise RaftnetError(state.stop_reason)
        is_due = state.now_ms >= state.due_ms
        if not replica.turn():
            return False
        if is_due:
            state.due_ms = min(state.due_ms, self._tick(state.now_ms))
        if self._dirty:
            self.flush()
        return True

    def _numbers(self) -> ServerNumbers:
        numbers = self._listener.numbers(self._worker.free_bytes, self._worker.syncs)
        return numbers._replace(disk_size_bytes=self._worker.size_bytes)

    def _tick(self, now_ms: int) -> int:
        """Deadlines that are no replica's; when the next one is."""
        self._mover.follow(self.replica.state)
        if self.replica.state.raft is not None:
            self._set_patience(self.replica.state.raft.election_timeout_ms)
        if now_ms >= self._look_ms:
            self._look_ms = now_ms + min(_LOOK_MS, self.replica.state.disk_look_ms)
            self._worker.look()
        self.replica.state.disk_free_bytes = self._worker.free_bytes
        self._peers.tick(now_ms)
        self._listener.tick(now_ms)
        self.actions.tick()
        deadlines = [self._peers.next_deadline_ms(now_ms), self._look_ms,
                     *self._listener.deadlines_ms()]
        if self._hand_over_deadline_ms:
            deadlines.append(self._hand_over_deadline_ms)
        return min(deadlines)

    def _set_patience(self, election_timeout_ms: int) -> None:
        """Connections bear silence as long as elections are long."""
        if election_timeout_ms == self._election_timeout_ms:
            return
        self._election_timeout_ms = election_timeout_ms
        self._peers.set_patience(election_timeout_ms)
        self._listener.set_patience(election_timeout_ms)

    def _check_disk(self) -> None:
        failure = self._worker.failure
        if isinstance(failure, FilesLostError):
            raise failure
        if failure is not None:
            raise StorageError(f"{failure}; this node is stopping: fix the disk, then restart the "
                               "node")

    def _hear_disk(self) -> None:
        """The disk has come further."""
        self._check_disk()
        before, progress = self._progress, self._worker.progress
        self._progress = progress
        if progress.full:
            self.replica.votes_durable(progress.voted)
        if progress.full != before.full:
            self.replica.set_disk_full(progress.full)
            if progress.full:
                self.actions.say("disk", "the disk is full: requests are refused until space is "
                                 "freed", level=ERROR)
            else:
                self.actions.say("disk", "the disk has free space again", level=WARNING)
        if progress.floor_synced:
            self.replica.floor_synced()
        if progress.done != before.done:
            self.replica.durable(progress.done)

    def _snapshot_ended(self, order: SnapshotOrder, word: str, text: str) -> None:
        snapshots = self.replica.snapshots
        if word == "damaged" and snapshots.is_from_memory(order):
            raise StorageError(text)
        if word == "made":
            snapshots.made(order)
        else:
            snapshots.failed(order, text, has_died=word == "died")

    # --- what its connections and ports ask

    def flush(self) -> None:
        """Send what waits on any connection."""
        while self._dirty:
            self._dirty.pop().flush()

    def dial(self) -> None:
        """Hold the connections that the replica wants now, and greet anew where that is needed."""
        self._peers.set_targets(self.replica.state.dial_targets())
        self._listener.greet_again()

    def disconnect(self, client: Connection, code: ErrorCode, text: str) -> None:
        """Send a last ERROR, and close the connection at once."""
        self._listener.refuse_and_end(client, code, text)

    def peer_seen(self, address: str) -> None:
        """A node with that address has dialled this one: it can be dialled."""
        self._peers.seen(address)

    def heard_ms(self, node_id: int) -> int:
        """When the last complete frame came from that peer; 0: none on this connection."""
        connection = self._listener.peer(node_id)
        return connection.heard_ms if connection is not None else 0

    def peer_silent(self, node_id: int) -> None:
        """Peers: nothing was answered for long. Its answers may be what is stuck."""
        connection = self._listener.peer(node_id)
        if connection is not None:
            connection.close("no complete frame arrived for a long time")

    def describe_damage(self, error: FrameError) -> str:
        """In words, what is wrong with a frame that came; damaged ones are counted."""
        if error.code != ErrorCode.BAD_FRAME:
            return str(error)
        self.damaged_frames += 1
        return f"{error} (damaged frame number {self.damaged_frames} since the start)"

    # --- dialled connections

    def _dialled_frames(self, peer: Peer, connection: Connection, frames: list) -> None:
        for kind, _, body in frames:
            try:
                self.replica.answered(peer.address, kind, body)
            except MalformedError as error:
                connection.close(str(error))
                return

    def peer_refused(self, address: str) -> bool:
        """Peers: a connection had ended, and dialling it again was refused. Whether that node is
        gone: not while it has a connection to us."""
        if self._listener.has_peer_at(address):
            return False
        self.replica.peer_gone(address)
        return True
