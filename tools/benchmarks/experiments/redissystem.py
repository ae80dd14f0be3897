"""Redis as the experiment measures it: a primary that syncs each write, and replicas of it."""

import re
import socket
from typing import Any, BinaryIO, ClassVar

from raftnet.errors import RaftnetError
from raftnet.wire.address import parse_address
from tools.benchmarks.experiments.servers import Servers
from tools.benchmarks.experiments.system import Conversation, Copy, Write
from tools.processes import HOST, READY_S, NodeProcess, free_ports, wait_until

_ANSWER_S = 30.0
_PAGE = 1_000  # keys a SCAN


def command(*words: bytes) -> bytes:
    """As the protocol has it: an array of strings."""
    return b"*%d\r\n" % len(words) + b"".join(
        b"$%d\r\n%b\r\n" % (len(word), word) for word in words
    )


class _Pipeline(Conversation):
    """SET and DEL, whose answers are one line each."""

    def __init__(self) -> None:
        self._new: list[bytes] = []
        self._unanswered: list[bytes] = []
        self._rest = b""

    def submit(self, writes: list[Write]) -> None:
        self._new += [
            command(b"DEL", key) if value is None else command(b"SET", key, value)
            for key, value in writes
        ]

    def output(self) -> bytes:
        new, self._new = self._new, []
        self._unanswered += new
        return b"".join(new)

    def receive(self, data: bytes) -> int:
        *lines, self._rest = (self._rest + data).split(b"\r\n")
        for line in lines:
            if line.startswith(b"-LOADING"):
                raise ConnectionError("Redis is still loading its data")
            if line.startswith(b"-"):
                raise RaftnetError(f"a write was refused: {line.decode('utf-8', 'replace')}")
        del self._unanswered[: len(lines)]
        return len(lines)

    def lost(self) -> None:
        self._new = self._unanswered + self._new
        self._unanswered, self._rest = [], b""


class Redis(Servers):
    """The first node is the primary, as long as it is there."""

    name = "redis"
    program = "redis-server"
    bulk = (4, 500)
    elects = False
    remarks: ClassVar = {
        "recovery": "Redis on its own has no failover, so it accepts no writes while its primary "
        "is down. The killed primary is restarted immediately, and the report shows the time until "
        "it acknowledges writes again.",
        "removing": "In the step that kills raftnet's leader, a Redis replica is killed instead, "
        "because Redis accepts no writes without its primary.",
    }
    note = (
        "Redis acknowledges a write as soon as its primary has synced it (`appendfsync "
        "always`). The replicas receive the write later."
    )

    @property
    def _primary(self) -> NodeProcess:
        return self.nodes[0]

    def _found(self, count: int) -> None:
        (port,) = free_ports(1)
        self._start_redis(port)
        for _ in range(count - 1):
            self.add()

    def _start_redis(self, port: int, *more: str) -> NodeProcess:
        node = self._start_node(
            port,
            [
                "--bind",
                HOST,
                "--port",
                str(port),
                "--dir",
                "{data}",
                "--save",
                "",
                "--appendonly",
                "yes",
                "--appendfsync",
                "always",
                "--enable-debug-command",
                "local",
                "--repl-diskless-sync-delay",
                "0",
                *more,
            ],
        )
        self._wait_listening(node)
        return node

    def add(self) -> NodeProcess:
        (port,) = free_ports(1)
        node = self._start_redis(
            port, "--replicaof", *map(str, parse_address(self._primary.address))
        )
        wait_until(
            lambda: self._info(node, "master_link_status") == "up",
            READY_S,
            f"{node.address} connects to the primary",
        )
        return node

    def writer(self) -> NodeProcess | None:
        # One that reads its files again answers, and takes no writes yet.
        return self._primary if self._info(self._primary, "loading") == "0" else None

    def conversation(self) -> Conversation:
        return _Pipeline()

    def position(self, node: NodeProcess) -> int:
        if node is self._primary:
            return int(self._info(node, "master_repl_offset") or -1)
        # After a new start of the primary it counts anew, and the replica's number is of before.
        if self._info(node, "master_replid") != self._info(self._primary, "master_replid"):
            return -1
        is_up = self._info(node, "master_link_status") == "up"
        return int(self._info(node, "slave_repl_offset") or -1) if is_up else -1

    def digest(self, node: NodeProcess) -> str:
        found = _ask(node.address, command(b"DEBUG", b"DIGEST"))
        return found.decode()[:8] if isinstance(found, bytes) else "-"

    def copy(self, node: NodeProcess) -> Copy:
        keys: dict[bytes, bytes] = {}
        cursor = b"0"
        while True:
            cursor, page = _ask(node.address, command(b"SCAN", cursor, b"COUNT", b"%d" % _PAGE))
            if page:
                values = _ask(node.address, command(b"MGET", *page))
                keys |= zip(page, values, strict=True)
            if cursor == b"0":
                return Copy(keys, {})

    def _info(self, node: NodeProcess, name: str) -> str:
        """One line of INFO; "" where it does not answer."""
        try:
            text = _ask(node.address, command(b"INFO"))
        except OSError:
            return ""
        found = re.search(rf"^{name}:(.*?)\r?$", text.decode(), re.MULTILINE)
        return found[1] if found else ""


def _ask(address: str, question: bytes) -> Any:  # what the command gives
    """The answer to one command, in Python's values."""
    with socket.create_connection(parse_address(address), _ANSWER_S) as sock:
        sock.sendall(question)
        with sock.makefile("rb") as stream:
            return _read(stream)


def _read(stream: BinaryIO) -> Any:
    line = stream.readline()
    if not line.endswith(b"\r\n"):
        raise ConnectionError("the node closed the connection")
    kind, rest = line[:1], line[1:-2]
    if kind == b"$":
        size = int(rest)
        return None if size < 0 else stream.read(size + 2)[:-2]
    if kind == b"*":
        return [_read(stream) for _ in range(int(rest))]
    if kind == b"-":
        raise RaftnetError(rest.decode("utf-8", "replace"))
    return int(rest) if kind == b":" else rest
