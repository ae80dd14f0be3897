"""raftnet as the experiment measures it: nodes of this version, written to by client sessions."""

import re
import time
from typing import ClassVar

from raftnet import VERSION
from raftnet.client import Client
from raftnet.client.blocking.connection import Connection
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.session import RETRY_ELSEWHERE, RETRY_HERE, ClientSession
from raftnet.errors import FrameError, MalformedError, RaftnetError
from raftnet.wire import commands, kvcommands, requests
from raftnet.wire.commands import Status
from raftnet.wire.frames import FrameReader, Kind, encode_frame
from tools.benchmarks.experiments.system import Conversation, Copy, System, Write, free_memory
from tools.processes import (
    HOST,
    READY_S,
    LocalCluster,
    NodeProcess,
    free_ports,
    wait_until,
)

_ANSWER_S = 2.0
_RETRY_S = 0.002
_MEMORY_MIN = 64 << 20
_STATUS_FRAME = encode_frame(Kind.STATUS, 1, b"")


class _Session(Conversation):
    """Exactly once, over any number of connections."""

    def __init__(self) -> None:
        self._session = ClientSession()
        self._reader = FrameReader()

    def submit(self, writes: list[Write]) -> None:
        self._session.submit_many(
            [
                kvcommands.encode_kv_delete(key)
                if value is None
                else kvcommands.encode_kv_put(key, value)
                for key, value in writes
            ]
        )

    def output(self) -> bytes:
        return self._session.output(clock())

    def receive(self, data: bytes) -> int:
        for kind, request_id, body in self._reader.feed(data):
            refusal = self._session.receive(kind, request_id, body)
            if refusal is None:
                continue
            if refusal.code in RETRY_ELSEWHERE:
                raise ConnectionError(refusal.text)
            if refusal.code not in RETRY_HERE:
                raise RaftnetError(f"a write was refused: {refusal.text}")
            time.sleep(_RETRY_S)
        if self._reader.error is not None:
            raise self._reader.error
        answers = self._session.take_answers()
        for answer in answers:
            for status, payload in answer.results or ():
                if status not in (Status.OK, Status.EMPTY):
                    raise RaftnetError(
                        f"a write failed: {commands.Status(status).name} "
                        f"{payload.decode('utf-8', 'replace')}"
                    )
        return sum(answer.count for answer in answers)

    def lost(self) -> None:
        self._session.connection_lost()
        self._reader = FrameReader()


class Raftnet(System):
    """A LocalCluster. `memory_bytes`: of each node; 0: its share of what is free."""

    name = "raftnet"
    bulk = (4, 500)
    remarks: ClassVar = {
        "amounts": "A raftnet follower applies a write when it learns that the write is committed. "
        "It learns this from the next write, or from the next heartbeat about 100 ms later.",
        "recovery": "When a process is killed, its connections close, so the other nodes notice "
        "immediately. If the leader just stops responding, as in a power failure, they notice "
        "after about 1 s.",
    }
    _elected = re.compile(r"^\[[^]]+\] \[([^]]+)\] leader .*: elected leader$", re.MULTILINE)

    def __init__(self, memory_bytes: int = 0) -> None:
        super().__init__()
        self._memory_bytes = memory_bytes
        self._cluster: LocalCluster | None = None
        self._links: dict[str, Connection] = {}

    @property
    def version(self) -> str:
        return VERSION

    def start(self, count: int) -> None:
        self.close()
        # They share this machine; a snapshot in the making needs as much again.
        memory = self._memory_bytes or max(_MEMORY_MIN, free_memory() // (2 * count))
        self._cluster = LocalCluster(count, arguments=["--memory", str(memory)])
        self.nodes = self._cluster.nodes
        self._cluster.start()

    def close(self) -> None:
        for link in self._links.values():
            link.close()
        self._links.clear()
        if self._cluster is not None:
            self._cluster.close()
        self._cluster, self.nodes = None, []

    def add(self) -> NodeProcess:
        assert self._cluster is not None
        address = f"{HOST}:{free_ports(1)[0]}"
        node = self._cluster.add(address, [address, "--join", self.leader().address])
        node.start().wait_ready()
        wait_until(lambda: self._is_voter(address), READY_S, f"{address} becomes a voter")
        return node

    def _is_voter(self, address: str) -> bool:
        status = self.leader().status()
        return status is not None and any(
            member.address == address and member.voter for member in status.members
        )

    def remove(self, node: NodeProcess) -> None:
        with self._client() as client:
            client.remove(node.address)
        node.kill()
        self.nodes.remove(node)

    def _client(self) -> Client:
        assert self._cluster is not None
        return Client(self._cluster.endpoint.at(node.address for node in self.running))

    def conversation(self) -> Conversation:
        return _Session()

    def dial_target(self, node: NodeProcess) -> Endpoint:
        return node.endpoint

    def writer(self) -> NodeProcess | None:
        found = {
            node.address: status for node in self.running if (status := node.status()) is not None
        }
        leaders = [
            status for status in found.values() if status.role == "leader" and status.founded
        ]
        newest = max(leaders, key=lambda status: status.term, default=None)
        return next(
            (node for node in self.nodes if newest is not None and node.address == newest.address),
            None,
        )

    def position(self, node: NodeProcess) -> int:
        status = self._status(node)
        return -1 if status is None else status.applied_index

    def digest(self, node: NodeProcess) -> str:
        status = self._status(node)
        return "-" if status is None else f"{status.digest:08x}"

    def _status(self, node: NodeProcess) -> requests.NodeStatus | None:
        """Over a connection that stays: asked often, when a moment is looked for."""
        deadline = clock() + _ANSWER_S
        try:
            link = self._links.get(node.address)
            if link is None:
                link = self._links[node.address] = Connection(node.endpoint, deadline)
            link.send(_STATUS_FRAME, deadline)
            frames: list[tuple[int, int, bytes]] = []
            while not frames:
                frames = link.receive(deadline)
            return requests.decode_status(frames[0][2])
        except OSError, FrameError, MalformedError:
            lost = self._links.pop(node.address, None)
            if lost is not None:
                lost.close()
            return None

    def copy(self, node: NodeProcess) -> Copy:
        with self._client() as client:
            keys = {key: value for key, _, value in client.kv_list(local=node.address)}
            queues = {}
            for name, size in client.queues(local=node.address):
                messages = client.queue(name).peek(size, local=node.address) if size else []
                queues[name] = [(message.id, message.data) for message in messages]
        return Copy(keys, queues)
