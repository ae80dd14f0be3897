"""Replicas in one process: clocks, disks and frames move only when a test says so.

Rules: each node has a SimulatedDisk and a clock of its own; frames travel as bytes; a connection
that one node dials is greeted as server/network/peers.py does it.
No sockets, no threads, no sleeping.
"""

import random
import unittest
import weakref

from raftnet.config import Config
from raftnet.errors import DiskFullError, ErrorCode
from raftnet.node.replica import Replica
from raftnet.node.snapshots.rebuild import make_snapshot
from raftnet.node.state import NodeState, Start
from raftnet.raft.membership import QuorumRule
from raftnet.storage.pagefiles import PageFiles
from raftnet.storage.store import Store
from raftnet.wire import commands, requests
from raftnet.wire.frames import Kind
from raftnet.wire.raftmessages import encode_message
from raftnet.wire.requests import NO_CLUSTER
from tools.simulation.disk import SimulatedDisk

STEP_MS = 20


class Lines:
    """In the place of an ActionLog: keeps the lines."""

    state = None
    level = 0

    def __init__(self):
        self.lines: list[str] = []

    def say(self, kind, text, *values, level=0):
        """One action."""
        if callable(text):
            text, values = text(*values), ()
        if text:
            self.lines.append(text % values if values else text)


class InlinePages(PageFiles):
    """Page files without a thread and without padding."""

    BLOCK_BYTES = 1

    def run(self, work):
        work()
        self.free_dead()


class Ports:
    """Both ports of a replica: they keep what a turn wants until the test goes on."""

    def __init__(self):
        self.messages: list[tuple] = []     # (node id, message)
        self.frames: list[tuple] = []       # (address, kind, body)
        self.answers: list[tuple] = []      # (client, request id, kind, body)
        self.jobs: list = []
        self.orders: list = []              # snapshots to be made
        self.peers_changed = False
        self.replica = None                 # a weak proxy

    def send(self, node_id, message):
        """As in raftnet/node/ports.py, like all that follow."""
        self.messages.append((node_id, message))

    def send_frame(self, address, kind, body):
        self.frames.append((address, kind, body))

    def answer(self, client, request_id, kind, body):
        self.answers.append((client, request_id, kind, body))

    tell = answer

    def disconnect(self, client, code, text):
        self.answer(client, 0, Kind.ERROR, requests.encode_error(code, text))
        self.replica.access.forget(client)
        self.replica.client_gone(client)

    def backlog(self, client):
        return 0

    def dial(self):
        self.peers_changed = True

    def flush(self):
        pass

    def write(self, jobs):
        self.jobs += jobs
        return 0

    def make_snapshot(self, order, capture):
        if capture is not None:     # as a fork would
            capture.pieces, capture.pages = list(capture.pieces), list(capture.pages)
        self.orders.append(order)
        self.capture = capture

    def hurry(self):
        pass

    def take(self, name: str) -> list:
        """What is in that list, which is empty then."""
        found = getattr(self, name)
        setattr(self, name, [])
        return found


class Node:
    """A replica and what surrounds it."""

    def __init__(self, start: Start, config: Config, randint, disk=None):
        self.begin = start
        self.config = config
        self.randint = randint
        self.disk = disk or SimulatedDisk(start.address)
        self.memory_bytes = 1               # in use; counts where the config has a limit
        self.start()

    def start(self) -> None:
        """Begin a life from what the disk holds."""
        self.lines = Lines()
        self.clock_ms = 0
        self.disk_slow = False
        self.ports = Ports()
        self.up: dict[str, bool] = {}       # dialled and greeted: address -> welcome messages?
        self.shown = NO_CLUSTER             # the cluster id in those greetings
        store = Store.open(self.disk, lambda: self.randint(1, 2**64 - 1), self.lines.lines.append,
                           self.config.raft.log_memory_bytes_max)
        self.replica = Replica(self.config, store, self.begin, self.randint, self.lines,
                               self.ports, self.ports, measure=lambda near: self.memory_bytes,
                               pages=InlinePages(self.disk))
        self.ports.replica = weakref.proxy(self.replica)
        self.targets: list[str] = []        # where it holds connections, as of its last change

    @property
    def state(self) -> NodeState:
        """Of the replica."""
        return self.replica.state

    def turn(self) -> Ports:
        """One turn of its own; in the ports is what it wants, of earlier ones too."""
        self.replica.turn()
        return self.ports

    def restart(self) -> None:
        """kill -9 and start."""
        self.disk.kill()
        self.start()

    def wipe(self) -> None:
        """The directory is emptied."""
        self.disk = SimulatedDisk(self.begin.address)
        self.start()


class Nodes:
    """Nodes by address, and the frames between them."""

    def __init__(self, seed: int = 1, config: Config | None = None):
        self.randint = random.Random(seed).randint
        self.config = config or Config()
        self.nodes: dict[str, Node] = {}
        self.aliases: dict[str, str] = {}           # other names of nodes: name -> address
        self.down: set[str] = set()
        self.cut: set[tuple[str, str]] = set()      # (from, to) that nothing passes
        self.answers: list[tuple] = []              # to clients
        self.loaded: list[int] = []                 # how many entries each APPEND had

    def add(self, address: str, **start) -> Node:
        """A node that runs; the rest as of Start."""
        self.nodes[address] = Node(Start(address, **start), self.config, self.randint)
        return self.nodes[address]

    def founders(self, *addresses: str, rule=QuorumRule.MAJORITY) -> list[Node]:
        """Founders with one list."""
        return [self.add(address, founders=list(addresses), quorum_rule=rule)
                for address in addresses]

    def alive(self) -> list[Node]:
        """The nodes that run."""
        return [node for address, node in self.nodes.items() if address not in self.down]

    def reaches(self, sender: str, receiver: str) -> bool:
        """Whether a frame passes."""
        receiver = self.aliases.get(receiver, receiver)
        return (receiver in self.nodes and not {sender, receiver} & self.down
                and (sender, receiver) not in self.cut)

    def at(self, name: str) -> Node:
        """The node at that address, or of that other name."""
        return self.nodes[self.aliases.get(name, name)]

    def kill(self, address: str) -> None:
        """The process ends."""
        self.down.add(address)
        for node in self.nodes.values():
            node.up.pop(address, None)

    def revive(self, address: str) -> None:
        """It starts again from its disk."""
        self.down.discard(address)
        self.nodes[address].restart()

    def greet(self, sender: str, receiver: str) -> None:
        """`sender` dials `receiver`: greeting and answer."""
        a, b = self.nodes[sender], self.at(receiver)
        hello = a.replica.handshake.hello()
        refusal = b.replica.handshake.greeted(hello)
        if refusal is not None:
            a.replica.handshake.refused(receiver, *refusal)
            return
        answer = b.replica.handshake.hello()
        if a.replica.handshake.greeted(answer, receiver) is not None:
            return
        first = receiver not in a.up
        ready = answer.cluster_id == a.state.cluster_id != NO_CLUSTER
        known = (hello.cluster_id == answer.cluster_id)     # as the receiver saw it
        joining = a.state.asking is not None
        if ready and known and not a.up.get(receiver) or first and joining:
            a.replica.peer_connected(receiver, answer, 1)
        a.up[receiver] = ready and known

    def greet_again(self, sender: str, receiver: str) -> None:
        """On a connection that is up: who belongs no more is told so."""
        a, b = self.nodes[sender].replica, self.at(receiver).replica
        refusal = b.handshake.why_unwelcome(a.handshake.hello())
        if refusal is not None:
            a.handshake.refused(receiver, *refusal)
            del self.nodes[sender].up[receiver]

    def connect(self) -> None:
        """Every node holds connections to where it wants to."""
        for node in self.alive():
            address = node.begin.address
            targets = node.targets
            if node.shown != node.state.cluster_id:
                node.shown, node.up = node.state.cluster_id, {}   # all are greeted again ...
                for other in self.nodes.values():
                    other.up.pop(address, None)     # ... and must greet it again
            node.up = {target: up for target, up in node.up.items() if target in targets}
            for target in [target for target, up in node.up.items() if up]:
                self.greet_again(address, target)
            for target in targets:
                if not node.up.get(target) and self.reaches(address, target) and (
                        self.reaches(target, address)):
                    self.greet(address, target)

    def step(self, elapsed_ms: int = STEP_MS, connect: bool = True) -> None:
        """Time passes, and every node has a turn."""
        if connect:
            self.connect()
        for node in self.alive():
            node.clock_ms += elapsed_ms
            node.replica.advance_clock(node.clock_ms)
            self.turn(node)

    def turn(self, node: Node) -> None:
        """One turn; what it sends arrives at once."""
        sender = node.begin.address
        ports = node.turn()
        if ports.peers_changed:
            ports.peers_changed = False
            node.targets = node.state.dial_targets()
        for node_id, message in ports.take("messages"):
            if node.state.raft is None:
                break                           # it has left its cluster since
            address = node.state.address_of(node_id)
            kind, body = encode_message(message)
            if kind == Kind.APPEND:
                self.loaded.append(len(message.entries))
            if node.up.get(address) and self.reaches(sender, address) and (
                    self.at(address).replica.state.node_id == node_id):
                self.at(address).replica.peer_frame(node.state.node_id, kind, body)
        for address, kind, body in ports.take("frames"):
            if address in node.up and self.reaches(sender, address):
                self.at(address).replica.access.admit(("node", sender, address))
                self.at(address).replica.client_frame(("node", sender, address), 1, kind, body)
        self.disk(node)
        for order in ports.take("orders"):
            self.make_snapshot(node, order)
        for client, request_id, kind, body in ports.take("answers"):
            if isinstance(client, tuple) and client[0] == "node":
                if self.reaches(sender, client[1]):
                    self.nodes[client[1]].replica.answered(sender, kind, body)
            else:
                self.answers.append((client, request_id, kind, body))

    def make_snapshot(self, node: Node, order) -> None:
        """Do the work of the snapshot process."""
        if node.ports.capture is None:
            make_snapshot(node.disk, self.config, order,
                          pages=PageFiles(node.disk, is_temporary=True))
        else:
            node.ports.capture.write(node.disk)
        node.replica.snapshots.made(order)

    def disk(self, node: Node) -> None:
        """The disk does what waits, unless it is slow or full."""
        jobs = node.ports.jobs
        if node.disk_slow or not jobs:
            return
        try:
            node.state.store.perform(jobs)
        except DiskFullError:
            node.replica.set_disk_full(True)
            node.replica.votes_durable(jobs[-1].number)
            return
        node.replica.set_disk_full(False)
        node.ports.jobs = []
        node.replica.durable(jobs[-1].number)
        while not node.state.store.compaction_step():
            pass

    def run_until(self, condition, limit_ms: int = 20_000) -> None:
        """Step until `condition()`."""
        for _ in range(limit_ms // STEP_MS):
            if condition():
                return
            self.step()
        raise AssertionError(f"not within {limit_ms} ms: {condition.__name__}")

    # --- who leads, and clients

    def serving(self) -> Node | None:
        """The node that answers clients."""
        for node in self.alive():
            if node.state.why_not_serving() is None:
                return node
        return None

    def settled(self) -> bool:
        """All nodes that run have applied the same, to the end, and one serves."""
        places = {(n.state.machine.applied_index, n.state.machine.digest)
                  for n in self.alive() if n.state.raft is not None}
        leader = self.serving()
        return (leader is not None and len(places) == 1
                and all(n.state.raft is not None for n in self.alive())
                and leader.state.machine.applied_index == leader.state.raft.log.last_index)

    def ask(self, node: Node, kind: int, body: bytes, client="client") -> None:
        """A frame of a client."""
        node.replica.gateway.client_opened(client)
        node.replica.client_frame(client, 5, kind, body)

    def answer_to(self, node: Node, kind: int, body: bytes, client="client"):
        """A client's frame and its answer (kind, body), within some turns."""
        self.answers = []
        self.ask(node, kind, body, client)
        self.run_until(lambda: any(a[0] == client for a in self.answers))
        answer = next(a for a in self.answers if a[0] == client)
        return answer[2], answer[3]

    def enqueue(self, node: Node, *messages: bytes, session=requests.NO_SESSION, first=1):
        """Enqueue at that node; gives (kind, body) of the answer."""
        command = commands.encode_enqueue(b"q", list(messages))
        return self.answer_to(node, Kind.REQUEST,
                              requests.encode_request(session, first, 0, [command]))


class ReplicaCase(unittest.TestCase):
    """Assertions about answers."""

    def assert_error(self, answer, code: ErrorCode) -> str:
        """An ERROR with that code; gives the leader's address in it."""
        kind, body = answer
        self.assertEqual(kind, Kind.ERROR)
        found, leader, text = requests.decode_error(body)
        self.assertEqual(ErrorCode(found), code, text)
        return leader

    def assert_enqueued(self, answer) -> int:
        """A REPLY; gives the first message id."""
        kind, body = answer
        self.assertEqual(kind, Kind.REPLY, body)
        message_id = requests.decode_reply(body).first_message_id
        self.assertIsNotNone(message_id)
        return message_id
