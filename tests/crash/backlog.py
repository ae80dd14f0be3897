"""The crash test's backlog: a paged queue whose head and tail keep moving, so that the nodes write
and free pages, and replace their snapshots, while they are killed."""

import threading

from raftnet.client import Client, Endpoint
from tests.cluster.endurance.pagednodes import bodies, data_of
from tests.support.load import LoadThread
from tools.processes import LocalCluster

ARGUMENTS = ("--memory", "96M", "--snapshot-after", "512K", "--keep-log", "256K")
QUEUE = "backlog"
LENGTH = 16_000  # messages: 8 MiB
_STEP = 250
_PIECE = 4_000  # messages that fit into one reply
_REST_S = 0.05


class Backlog(LoadThread):
    """The queue's only client, so it knows every body that the queue must hold."""

    def __init__(self, endpoint: Endpoint, timeout_s: float, stop: threading.Event):
        super().__init__("backlog", stop)
        self.first = 0  # the number of the body at the head
        self._endpoint = endpoint
        self._timeout_s = timeout_s

    def fill(self) -> None:
        with Client(self._endpoint, self._timeout_s) as client:
            for first in range(0, LENGTH, _STEP):
                client.queue(QUEUE).enqueue_batch(bodies(QUEUE, first, first + _STEP))

    def work(self) -> None:
        with Client(self._endpoint, self._timeout_s) as client:
            queue = client.queue(QUEUE)
            while not self._stop_event.wait(_REST_S):
                first, last = self.first, self.first + LENGTH
                queue.enqueue_batch(bodies(QUEUE, last, last + _STEP))
                taken = data_of(queue.dequeue_many(_STEP))
                assert taken == bodies(QUEUE, first, first + _STEP), f"wrong bodies from {first} on"
                self.first += _STEP

    def violations(self, cluster: LocalCluster, client: Client) -> list[str]:
        """Drain the queue after this thread has ended, and compare each node's own copy."""
        found = [f"{self.name}: {self.error!r}"] if self.error is not None else []
        queue = client.queue(QUEUE)
        for first in range(self.first, self.first + LENGTH, _PIECE):
            expected = bodies(QUEUE, first, first + _PIECE)
            found += [
                f"{address} has wrong bodies from {first} on"
                for address in cluster.wait_settled(self._timeout_s)
                if data_of(queue.peek(_PIECE, local=address)) != expected
            ]
            queue.dequeue_many(_PIECE)
        return found + ["the backlog is too long"] * bool(queue.size().messages)
