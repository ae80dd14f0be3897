"""1. Consistency: whether every node holds what was acknowledged, after load and faults.

Each client writes every key once, and deletes some of its own later, so that what must be there in
the end is known without a doubt. raftnet also gets a queue, of which one client enqueues and
dequeues. When all is acknowledged, each node's own copy is read whole and compared.
"""

import time
from collections import deque
from collections.abc import Iterator
from threading import Event, Thread

from raftnet.client import Client
from raftnet.client.core.endpoint import Endpoint
from tools.benchmarks.experiments.load import Load
from tools.benchmarks.experiments.plan import Experiment
from tools.benchmarks.experiments.raftnetsystem import Raftnet
from tools.benchmarks.experiments.system import System, Write
from tools.processes import NodeProcess

_CLIENTS = 8
_VALUE_BYTES = 100
_DELETED_OF = 4  # one key of so many is deleted again
_QUEUE = "experiment"
_STEADY = 300  # acknowledgements between two faults
_PAUSE_S = 0.3  # that a node is stopped or dead
_REST_S = 0.002
_CLIENT_S = 60.0


class _Known:
    """What was written, by all clients; whole once all is acknowledged."""

    def __init__(self) -> None:
        self.keys: dict[bytes, bytes] = {}

    def writes(self, client: int) -> Iterator[Write]:
        """Without an end."""
        number = 0
        while True:
            number += 1
            key = b"%d-%d" % (client, number)
            self.keys[key] = value = key.ljust(_VALUE_BYTES, b".")
            yield key, value
            if number % _DELETED_OF == 0:
                gone = b"%d-%d" % (client, number // 2)
                if self.keys.pop(gone, None) is not None:
                    yield gone, None


class _QueueUser(Thread):
    """Enqueues numbers, and takes one out after every second."""

    def __init__(self, endpoint: Endpoint) -> None:
        super().__init__(name="queue user", daemon=True)
        self.left: deque[tuple[int, bytes]] = deque()  # what must be in the queue
        self.error: BaseException | None = None
        self.wrong = 0  # messages that came in another order
        self.ends = Event()
        self._endpoint = endpoint

    def run(self) -> None:
        try:
            with Client(self._endpoint, timeout_s=_CLIENT_S) as client:
                queue = client.queue(_QUEUE)
                number = 0
                while not self.ends.is_set():
                    number += 1
                    text = b"message %d" % number
                    self.left.append((queue.enqueue(text), text))
                    if number % 2 == 0:
                        message = queue.dequeue()
                        first = self.left.popleft()
                        self.wrong += message is None or (message.id, message.data) != first
                    self.ends.wait(_REST_S)
        except BaseException as error:  # noqa: BLE001  # raised again by the main thread
            self.error = error


def measure(experiment: Experiment) -> None:
    """A row for each node of each system, and one for each fault."""
    for system in experiment.systems:
        experiment.tell(f"{system.name}: injecting faults under load")
        with system.cluster(experiment.plan.consistency_nodes):
            _measure(experiment, system)


def _measure(experiment: Experiment, system: System) -> None:
    known = _Known()
    user = _QueueUser(system.nodes[0].endpoint.at(node.address for node in system.nodes))
    with Load(system, [known.writes(client) for client in range(_CLIENTS)]) as load:
        if isinstance(system, Raftnet):
            user.start()
        try:
            for number in range(experiment.plan.faults):
                load.wait_for_acks(_STEADY)
                _fault(experiment, system, number)
            load.wait_for_acks(_STEADY)
        finally:
            user.ends.set()
        load.stop()
        acknowledged = sum(ack.writes for ack in load.acks)
    if isinstance(system, Raftnet):
        user.join()
        if user.error is not None:
            raise user.error
    experiment.tell(f"{system.name}: comparing the data of all nodes")
    system.wait_everywhere()
    queues = {_QUEUE: list(user.left)} if isinstance(system, Raftnet) else {}
    for node in system.nodes:
        held = system.copy(node)
        experiment.add(
            "consistency",
            system=system.name,
            node=node.address,
            position=system.position(node),
            digest=system.digest(node),
            acknowledged=acknowledged,
            keys=len(held.keys),
            messages=sum(map(len, held.queues.values())),
            missing=len(known.keys.keys() - held.keys.keys()),
            unexpected=len(held.keys.keys() - known.keys.keys()),
            different=sum(held.keys.get(key, value) != value for key, value in known.keys.items()),
            queue_differs=held.queues != queues or bool(user.wrong),
        )


def _fault(experiment: Experiment, system: System, number: int) -> None:
    """Kills of leaders and of others in turn, a leader that stands still, and all at once."""
    leader = system.leader()
    others = [node for node in system.nodes if node is not leader]
    kind = number % 4
    if kind == 1 and others:
        victims, what = [experiment.random.choice(others)], "kill -9 of a follower"
    elif kind == 3:
        victims, what = list(system.nodes), "kill -9 of all nodes at once"
    else:
        victims, what = [leader], "kill -9 of the leader" if kind == 0 else "the leader stopped"
    experiment.tell(f"{system.name}: {what}")
    experiment.add("faults", system=system.name, fault=what)
    if kind == 2:
        leader.suspend()
        time.sleep(_PAUSE_S)
        leader.resume()
        return
    _kill(victims)
    time.sleep(_PAUSE_S)
    for node in victims:
        node.start()


def _kill(nodes: list[NodeProcess]) -> None:
    for node in nodes:
        node.kill()
