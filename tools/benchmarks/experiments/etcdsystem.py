"""etcd as the experiment measures it, over its JSON gateway: it speaks gRPC otherwise, which needs
more than Python has."""

import contextlib
import http.client
import json
import re
import time
from base64 import b64decode, b64encode
from collections import deque

from raftnet.errors import RaftnetError
from raftnet.wire.address import parse_address
from tools.benchmarks.experiments.servers import Servers
from tools.benchmarks.experiments.system import Conversation, Copy, Write
from tools.processes import HOST, READY_S, NodeProcess, free_ports, wait_until

_ANSWER_S = 30.0
_PAGE = 1_000
_RETRY_S = 0.002
_DATA_BYTES_MAX = 8 << 30
_END = b"\r\n\r\n"


def _text(data: bytes) -> str:
    return b64encode(data).decode("ascii")


class _Gateway(Conversation):
    """One POST after the other on a connection."""

    def __init__(self) -> None:
        self._new: deque[bytes] = deque()
        self._unanswered: deque[bytes] = deque()
        self._rest = b""

    def submit(self, writes: list[Write]) -> None:
        for key, value in writes:
            path, body = "/v3/kv/put", {"key": _text(key), "value": _text(value or b"")}
            if value is None:
                path, body = "/v3/kv/deleterange", {"key": _text(key)}
            content = json.dumps(body).encode()
            self._new.append(
                b"POST %b HTTP/1.1\r\nHost: etcd\r\nContent-Length: %d\r\n\r\n%b"
                % (path.encode(), len(content), content)
            )

    def output(self) -> bytes:
        new, self._new = self._new, deque()
        self._unanswered += new
        return b"".join(new)

    def receive(self, data: bytes) -> int:
        self._rest += data
        count = 0
        while (answer := self._take()) is not None:
            if not answer.startswith(b"HTTP/1.1 200"):
                time.sleep(_RETRY_S)  # without a leader, mostly; a write may be repeated
                raise ConnectionError(answer[:200].decode("utf-8", "replace"))
            self._unanswered.popleft()
            count += 1
        return count

    def _take(self) -> bytes | None:
        """A whole answer, if there is one."""
        head, end, rest = self._rest.partition(_END)
        if not end:
            return None
        length = re.search(rb"(?i)\r\ncontent-length: *(\d+)", head)
        if length is not None:
            size = int(length[1])
        elif rest.endswith(b"0\r\n\r\n"):  # chunked: nothing follows before the next question
            size = len(rest)
        else:
            return None
        if len(rest) < size:
            return None
        self._rest = rest[size:]
        return head

    def lost(self) -> None:
        self._new = self._unanswered + self._new
        self._unanswered, self._rest = deque(), b""


class Etcd(Servers):
    """Members are named by their client address."""

    name = "etcd"
    program = "etcd"
    bulk = (64, 1)
    note = (
        "The clients write to etcd through its JSON gateway, which is slower than gRPC. Each "
        "connection has one write in flight at a time."
    )
    _elected = re.compile(r'"ts":"([^"]+)"[^\n]* elected leader [0-9a-f]+ at term')

    def __init__(self) -> None:
        super().__init__()
        self._peers: dict[str, str] = {}  # client address -> URL for other members

    def _found(self, count: int) -> None:
        ports = free_ports(2 * count)
        self._peers = {
            f"{HOST}:{port}": f"http://{HOST}:{peer}"
            for port, peer in zip(ports[:count], ports[count:], strict=True)
        }
        for address in list(self._peers):
            self._start_etcd(address, "new")
        for node in self.nodes:
            self._wait_listening(node)
        self.leader()

    def _start_etcd(self, address: str, state: str) -> NodeProcess:
        return self._start_node(
            parse_address(address)[1],
            [
                "--name",
                address,
                "--data-dir",
                "{data}",
                "--listen-client-urls",
                f"http://{address}",
                "--advertise-client-urls",
                f"http://{address}",
                "--listen-peer-urls",
                self._peers[address],
                "--initial-advertise-peer-urls",
                self._peers[address],
                "--initial-cluster",
                ",".join(f"{name}={url}" for name, url in self._peers.items()),
                "--initial-cluster-state",
                state,
                "--logger",
                "zap",
                "--quota-backend-bytes",
                str(_DATA_BYTES_MAX),
            ],
        )

    def add(self) -> NodeProcess:
        port, peer = free_ports(2)
        address, url = f"{HOST}:{port}", f"http://{HOST}:{peer}"

        def added() -> bool:
            # A member that is not yet heard for long enough lets no other one in.
            with contextlib.suppress(RaftnetError):
                return bool(self._ask(self.leader(), "cluster/member/add", {"peerURLs": [url]}))
            return False

        wait_until(added, READY_S, "etcd adds a member")
        self._peers[address] = url
        node = self._start_etcd(address, "existing")
        self._wait_listening(node)
        self.wait_everywhere([node])
        return node

    def _forget(self, node: NodeProcess) -> None:
        url = self._peers.pop(node.address)
        other = next(each for each in self.running if each is not node)
        members = self._ask(other, "cluster/member/list", {})["members"]
        number = next(member["ID"] for member in members if url in member["peerURLs"])

        def removed() -> bool:
            with contextlib.suppress(RaftnetError):
                return bool(self._ask(other, "cluster/member/remove", {"ID": number}))
            return False

        wait_until(removed, READY_S, "etcd removes a member")

    def conversation(self) -> Conversation:
        return _Gateway()

    def writer(self) -> NodeProcess | None:
        for node in self.running:
            with contextlib.suppress(OSError, RaftnetError):
                status = self._status(node)
                if status.get("leader", "") == status["header"]["member_id"]:
                    return node
        return None

    def position(self, node: NodeProcess) -> int:
        with contextlib.suppress(OSError, RaftnetError):
            return int(self._status(node).get("raftAppliedIndex", -1))
        return -1

    def digest(self, node: NodeProcess) -> str:
        return format(int(self._ask(node, "maintenance/hash", {}).get("hash", 0)), "08x")

    def copy(self, node: NodeProcess) -> Copy:
        keys: dict[bytes, bytes] = {}
        begin = b"\0"
        while True:
            found = self._ask(
                node,
                "kv/range",
                {
                    "key": _text(begin),
                    "range_end": _text(b"\0"),
                    "limit": _PAGE,
                    "serializable": True,
                },
            )
            page = {
                b64decode(item["key"]): b64decode(item.get("value", ""))
                for item in found.get("kvs", ())
            }
            keys |= page
            if not found.get("more"):
                return Copy(keys, {})
            begin = max(page) + b"\0"

    def _status(self, node: NodeProcess) -> dict:
        return self._ask(node, "maintenance/status", {})

    def _ask(self, node: NodeProcess, what: str, body: dict) -> dict:
        """Raises OSError, or RaftnetError with etcd's reason."""
        link = http.client.HTTPConnection(*parse_address(node.address), timeout=_ANSWER_S)
        with contextlib.closing(link):
            try:
                link.request("POST", f"/v3/{what}", json.dumps(body))
                answer = link.getresponse()
                found = json.loads(answer.read())
            except (http.client.HTTPException, ValueError) as error:
                raise ConnectionError(str(error)) from error
        if answer.status != http.client.OK:
            raise RaftnetError(f"etcd: {found.get('error', found)}")
        return found
