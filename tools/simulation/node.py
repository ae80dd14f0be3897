"""SimulatedNode: a real Replica, Store and Machine with simulated network, disk, clock and chance.

It stands in the place of server.py and command.py: opens the directory, takes turns, hands over
before it stops, and crashes. Its connections with other nodes are in connections.py, what its disk
does in diskwork.py.
"""

from collections import deque
from dataclasses import replace
from itertools import count

from raftnet.config import Config
from raftnet.errors import DiskFullError, ErrorCode, FilesLostError, StorageError
from raftnet.node.replica import Replica
from raftnet.node.state import NodeState, Start
from raftnet.raft.membership import NO_MEMBERSHIP
from raftnet.storage.healing import open_store
from raftnet.storage.pagetable import Place
from raftnet.storage.store import Store
from raftnet.wire import requests
from raftnet.wire.frames import Kind, encode_frame
from tools.simulation.background import SimulatedBackground
from tools.simulation.badsectors import CHECK_MS_MAX, BadSectors
from tools.simulation.calendars import SimulatedCalendar
from tools.simulation.connections import Connections, Link
from tools.simulation.disk import SimulatedDisk
from tools.simulation.diskwork import DiskProfile, DiskWork
from tools.simulation.limits import draw_paging, draw_upkeep
from tools.simulation.pagefiles import FETCHED, REPAIRS, SimulatedPageFiles

_OPENING_FAILS_PERCENT = 4      # of the starts: the disk fails, or the power, in the midst of it
_OPENING_OPERATIONS_MAX = 40
_CUT_MS = 5                     # between two slices of what is applied


class SilentActions:
    """In the place of an ActionLog: keeps nothing."""

    state = None
    level = 100

    def say(self, kind: str, text: str, *values, level: int = 0) -> None:
        """Nothing is kept: the trace of a simulation is its events."""


class _CountedRepairs(SilentActions):
    def __init__(self, counts: dict[str, int]):
        self._counts = counts

    def say(self, kind: str, text: str, *values, level: int = 0) -> None:
        """Count the log lines of repairs."""
        if kind in ("repaired", "fetch"):
            self._counts[REPAIRS if kind == "repaired" else FETCHED] += 1


class SimulatedNode:
    """One node of a simulated cluster; `cluster` knows the others, network and scheduler."""

    def __init__(self, cluster, start: Start, config: Config):
        self.cluster = cluster
        self.scheduler = cluster.scheduler
        self.network = cluster.network
        self.address = start.address
        self.start = start
        self.config = config
        self.disk = SimulatedDisk(start.address)
        self._node_id = 0               # of the directory when it was opened; 0: not yet
        self.damaged = False            # the directory was damaged, and not opened since
        self.damaged_pages: set[Place] = set()      # a fault hit them, and they may be in use
        self.received_pages: set[Place] = set()     # of all its processes
        self.times_healed = 0           # the newest of the directory's files that are set aside
        self.down_until_ms = 0          # nobody starts it before
        self.dies_installing = False    # in the midst of the next install
        self.dies_switching = False     # while the next snapshot of its own replaces the last
        self.old_copy = False           # the directory is an old copy of itself or of another's
        # The newest membership of its log and its index, when the process ended.
        self.last_membership = (0, NO_MEMBERSHIP)
        self.met: dict[int, tuple[int, int]] = {}   # whom this process knows: (boot, process)
        self.disk_profile = DiskProfile()
        self.life = 0                   # how often it was started; what is of an older life is void
        self.running = False
        self.paused = False             # SIGSTOP: time passes, nothing is done
        self.replica: Replica | None = None
        self.clock_permille = 1000      # how fast its monotonic clock runs
        self.calendar = SimulatedCalendar(cluster, start.address)
        self._began_ms = 0
        self._turn_due = False          # something came: a turn follows in the same moment
        self._stopping = False          # SIGTERM came
        self._hand_over_deadline_ms: int | None = None
        self._timer_ms: int | None = None
        self._waiting_events: list = []     # what came while paused
        self.connections = Connections(self)
        self._work = DiskWork(self)
        self.sectors = BadSectors(self)
        self.pages: SimulatedPageFiles | None = None

    @property
    def node_id(self) -> int:
        """Of the directory, as far as it was opened."""
        return self.replica.state.node_id if self.replica is not None else self._node_id

    @node_id.setter
    def node_id(self, node_id: int) -> None:
        self._node_id = node_id

    @property
    def state(self) -> NodeState:
        """Of the replica."""
        return self.replica.state

    # --- life

    def boot(self) -> None:
        """Start the process."""
        assert not self.running
        scheduler = self.scheduler
        self.life += 1
        self.running, self.paused = True, False
        self._began_ms = scheduler.now_ms
        self._timer_ms = None
        self._waiting_events, self._turn_due, self.met = [], False, {}
        self._stopping, self._hand_over_deadline_ms = False, None
        self.connections = Connections(self)
        self._work = DiskWork(self, self.cluster.chosen.random() < 0.5)
        self.sectors = BadSectors(self)
        self.cluster.note(self.address, "start")
        store = self._open()
        if store is not None:
            self._node_id = store.node_id
            self._let_happen(lambda: self._begin(store))

    def _open(self) -> Store | None:
        """The directory; None where it is refused, or the disk fails."""
        scheduler, start, chosen = self.scheduler, self.start, self.cluster.chosen
        failures = self.disk.failures
        if self.cluster.faults.running and chosen.randrange(100) < _OPENING_FAILS_PERCENT:
            place, is_power = chosen.randint(1, _OPENING_OPERATIONS_MAX), chosen.random() < 0.5
            if not self.old_copy:       # each start, also one that fails, makes a copy look newer
                self.disk.fail_at(place, is_power)
        try:
            store = open_store(
                self.disk, [start.join, *start.founders], self.address,
                lambda: scheduler.randint(1, 2**64 - 1),
                lambda text: self.cluster.note(self.address, text),
                self.config.raft.log_memory_bytes_max)
        except DiskFullError:
            self._give_up("failed to start: the disk is full")
            return None
        except StorageError as error:
            self._give_up(f"failed to start: {error}")
            if self.disk.failures == failures:
                self.cluster.refused_to_start(self)
            elif chosen.random() < 0.5:
                self.disk = self.disk.crash(chosen.randint)
            return None
        self.disk.fail_at(0)
        self.cluster.opened(self, store)
        return store

    def _begin(self, store: Store) -> None:
        applied = count()
        if self.cluster.has_tiny_pages:
            self.config = replace(self.config, paging=draw_paging(self._process_seed()),
                                  snapshot=draw_upkeep(self.config.snapshot, self._process_seed()))
        if self.cluster.has_bad_sectors:
            check_ms = min(self.config.snapshot.check_ms, CHECK_MS_MAX)
            self.config = replace(self.config,
                                  snapshot=replace(self.config.snapshot, check_ms=check_ms))
            self.later(0, self.sectors.look)
        self.pages = self.new_page_files()
        self.pages.received = self.received_pages
        # The recorded runs of the broken variants have neither a background nor a memory limit.
        background = SimulatedBackground(f"{self.address} {self.life}", self.scheduler, self.later,
                                         self.turn_soon)
        self.replica = Replica(self.config, store, self.start, self.scheduler.randint,
                               _CountedRepairs(self.cluster.paging_counts), self.connections,
                               self._work, lambda: next(applied) / 1000, self._used_bytes,
                               background if self.cluster.memory else None,
                               calendar=self.calendar, pages=self.pages)
        self.connections.dial_all()
        self.pump()

    def _used_bytes(self, _: int) -> int:
        """Asked only if the cluster has a memory limit."""
        return self.cluster.memory.used_bytes(self.address)

    def new_page_files(self, is_temporary: bool = False) -> SimulatedPageFiles:
        """Return the page files for a process that starts now on this node's disk."""
        cluster = self.cluster
        return SimulatedPageFiles(self._process_seed(), self.disk, cluster.paging_counts,
                                  lambda: cluster.faults.running and bool(cluster.faults.kinds),
                                  is_temporary,
                                  lambda place: place in self.damaged_pages or self.old_copy)

    def check_files(self) -> None:
        """Stop if a page file has lost its name, as the server's FileCheck does."""
        if missing := self.pages.missing():
            raise FilesLostError(f"{self.disk.path(missing[0])}: the file was removed")

    def _process_seed(self) -> str:
        return f"{self.cluster.seed} {self.address} {self.scheduler.now_ms}"

    def _give_up(self, why: str) -> None:
        self.cluster.note(self.address, why)
        self.running = False
        self.disk.kill()
        self.cluster.ended(self)

    def crash(self, power_loss: bool, is_writing: bool = True) -> None:
        """End the process; a power loss also takes what was not synced. With `is_writing`, the
        disk may do a part of its pending work first."""
        self.cluster.note(self.address, "power loss" if power_loss else "kill -9")
        if is_writing:
            self._work.end_in_the_midst()
        self._end()
        if power_loss:
            self.disk = self.disk.crash(self.scheduler.randint)
        self.cluster.ended(self)

    def _end(self) -> None:
        assert self.running
        self.running = False
        if self.replica is not None and self.replica.state.raft is not None:
            log = self.replica.state.raft.log
            self.last_membership = log.membership_index, log.membership
        self.replica = None
        self.connections.end_all()
        self.disk.kill()

    def stop(self) -> None:
        """SIGTERM: a leader hands over first, as in server.py."""
        self._stopping = True
        self.turn_soon()

    def _has_handed_over(self) -> bool:
        replica = self.replica
        if not replica.state.leads:
            return True
        if self._hand_over_deadline_ms is None:
            timeout_ms = replica.leadership.hand_over("stopping")
            if not timeout_ms:
                return True
            self._hand_over_deadline_ms = self._clock_ms() + timeout_ms
            self.later(timeout_ms * 1000 // self.clock_permille + 1, self.turn_soon)
        return self._clock_ms() >= self._hand_over_deadline_ms

    def _stop_now(self) -> None:
        """What was given to the disk is finished."""
        self.cluster.note(self.address, "stopped")
        self._work.finish()
        self._end()
        self.cluster.ended(self)

    def pause(self) -> None:
        """SIGSTOP."""
        self.paused = True

    def resume(self) -> None:
        """SIGCONT: everything that came meanwhile is there at once: in order on each connection,
        in any order between them. All of it is heard before the next turn."""
        self.paused = False
        sources: dict[object, deque] = {}
        for source, event in self._waiting_events:
            sources.setdefault(source, deque()).append(event)
        self._waiting_events = []
        queues = list(sources.values())
        self._elapse()
        self.replica.resumed()
        while queues and self.running:
            place = self.scheduler.randint(0, len(queues) - 1)
            self._let_happen(queues[place].popleft())
            if not queues[place]:
                del queues[place]
        if self.running:
            self._let_happen(self.pump)

    def guard(self, event, source=None) -> None:
        """Let an event of this life happen now, or when the process goes on. `source`: the
        connection that it came on; None: the process itself."""
        if self.paused:
            self._waiting_events.append((source, event))
        else:
            self._elapse()
            self._let_happen(event)

    def _let_happen(self, event) -> None:
        """A disk that fails under the loop itself (founding, joining, reading a page) ends the
        process."""
        try:
            event()
        except StorageError as error:
            self.sectors.judge_stop(error)
            self.cluster.note(self.address, f"stops: {error}")
            # A failed write of meta ends the disk's work too.
            self.crash(power_loss=False, is_writing=not self.cluster.has_bad_sectors)

    def _elapse(self) -> None:
        self.replica.elapse(self._clock_ms())

    def _clock_ms(self) -> int:
        """The node's own monotonic clock."""
        return (self.scheduler.now_ms - self._began_ms) * self.clock_permille // 1000

    def later(self, delay_ms: int, event) -> None:
        life = self.life

        def happen():
            if self.running and self.life == life:
                self.guard(event)
        self.scheduler.after(delay_ms, happen)

    # --- the turn

    def turn_soon(self) -> None:
        """As the server's loop does: what comes in one moment is heard before the turn."""
        if not self._turn_due:
            self._turn_due = True
            self.later(0, self._turn_if_due)

    def _turn_if_due(self) -> None:
        if self._turn_due:      # else one came of itself meanwhile
            self.pump()

    def pump(self) -> None:
        """What one turn of the server's loop does."""
        replica = self.replica
        self._turn_due = False
        self.pages.thread.proceed()
        replica.elapse(self._clock_ms())
        self.cluster.check(self)    # what was heard may have committed by the old membership,
        replica.turn()              # and the turn may begin a new one
        self.cluster.check(self)
        if replica.state.stop_reason:
            self.cluster.note(self.address, f"stops: {replica.state.stop_reason}")
            self.crash(power_loss=False)
            self.cluster.stopped_itself(self)
            return
        self.connections.send_all()
        self._work.begin()
        self.connections.answer_all()
        if self._stopping and replica.timekeeper.may_stop() and self._has_handed_over():
            self._stop_now()
            return
        self._set_timer()

    def _set_timer(self) -> None:
        wait = max(0, self.replica.state.due_ms - self._clock_ms())
        if self.replica.applier.is_cut:
            wait = max(wait, _CUT_MS)   # the turn that was cut short took time
        deadline = self.scheduler.now_ms - (-wait * 1000 // self.clock_permille)
        if self._timer_ms is None or deadline < self._timer_ms:
            self._timer_ms = deadline
            self.later(deadline - self.scheduler.now_ms, lambda: self._timer(deadline))

    def _timer(self, deadline: int) -> None:
        if self._timer_ms == deadline:
            self._timer_ms = None
            self.pump()

    @property
    def disk_idle(self) -> bool:
        """Whether nothing is being written."""
        return not self.running or self._work.idle

    # --- frames

    def arrived(self, link: Link, life: int, frame) -> None:
        """A frame of another node arrives on a connection of this life."""
        if self.running and self.life == life:
            self.guard(lambda: self.connections.frame(link, frame), link)

    def client_opened(self, client) -> None:
        """A client connects."""
        self.replica.gateway.client_opened(client)

    def client_gone(self, client) -> None:
        """A client's connection ends."""
        if self.running:
            self.guard(lambda: (self.replica.client_gone(client), self.turn_soon()),
                       client)

    def client_frame(self, client, life: int, frame) -> None:
        """A client's frame arrives."""
        if self.running and self.life == life and frame is not None:
            self.guard(lambda: self._client_frame(client, frame), client)

    def _client_frame(self, client, frame) -> None:
        kind, request_id, body = frame
        self.cluster.note(self.address, f"<- {client.client.name}", kind, body)
        if kind != Kind.INVITE and self.cluster.is_foreign(self):
            # Clients keep to the cluster that they first saw.
            body = requests.encode_error(ErrorCode.NOT_LEADER, "another cluster")
            client.answer(self, encode_frame(Kind.ERROR, request_id, body))
            return
        self.replica.client_frame(client, request_id, kind, body)
        self.turn_soon()
