"""A thousand clients wait for a message over HTTP. That costs little memory and hardly any time of
a processor, and each of them gets the message that comes.
"""

import selectors
import socket
import time
from collections.abc import Callable

from raftnet.client import Client
from raftnet.wire.address import parse_address
from tests.cluster.endurance import measures
from tests.cluster.endurance.webclient import WebFailure
from tests.support import launch, timelimits
from tools.processes import LocalCluster, wait_until

CLIENTS = 1_000
_MEMORY_BYTES_MAX = 100 << 20
_CORE_SHARE_MAX = 0.05  # the web process and all nodes together
_LIMIT_S = 60.0
_QUEUE = "waited-for"
_REQUEST = (
    f"POST /queues/{_QUEUE}/take?wait=3600 HTTP/1.1\r\nHost: localhost\r\n"
    "User-Agent: curl/7.88.1\r\nAccept: */*\r\n\r\n"
).encode()


class WebWaitsRun:
    """The clients wait for `seconds`; `say(text)` hears the figures. Raises WebFailure,
    RaftnetError."""

    def __init__(self, seconds: float, say: Callable[[str], None] = lambda text: None) -> None:
        self._seconds = seconds
        self._say = say

    def run(self) -> None:
        """On a cluster of three."""
        with LocalCluster(3).start() as cluster:
            web = launch.Web(cluster)
            web.start()
            sockets = []
            try:
                for _ in range(CLIENTS):
                    sockets.append(socket.create_connection(parse_address(web.address), _LIMIT_S))
                    sockets[-1].sendall(_REQUEST)
                with Client(cluster.addresses, _LIMIT_S) as client:
                    wait_until(
                        lambda: client.queue(_QUEUE).describe().waiting == CLIENTS,
                        _LIMIT_S,
                        f"{CLIENTS} wait",
                    )
                    self._measure(web, [node.pid or 0 for node in cluster.nodes])
                    client.queue(_QUEUE).enqueue_batch([b"%04d" % each for each in range(CLIENTS)])
                    self._receive(sockets)
                    wait_until(
                        lambda: not client.queue(_QUEUE).describe().leased,
                        _LIMIT_S,
                        "all are acknowledged",
                    )
            finally:
                for sock in sockets:
                    sock.close()
                web.kill()

    def _measure(self, web: launch.Web, nodes: list[int]) -> None:
        pids = [web.pid, *nodes]
        before = [measures.cpu_seconds(pid) for pid in pids]
        time.sleep(self._seconds)
        shares = [
            (measures.cpu_seconds(pid) - used) / self._seconds
            for pid, used in zip(pids, before, strict=True)
        ]
        memory = measures.peak_bytes(web.pid)
        self._say(
            f"{CLIENTS} clients wait: {memory >> 20} MiB, {100 * shares[0]:.1f} % of a core; "
            f"with the nodes {100 * sum(shares):.1f} %"
        )
        timelimits.at_most(
            f"webwaits: CPU for {CLIENTS} waiting clients",
            100 * sum(shares),
            100 * _CORE_SHARE_MAX,
            "%",
        )
        if memory > _MEMORY_BYTES_MAX:
            raise WebFailure(f"{CLIENTS} waiting clients cost {memory >> 20} MiB")

    def _receive(self, sockets: list[socket.socket]) -> None:
        """Each has one, and none is there twice."""
        began, found = time.monotonic(), set()
        with selectors.DefaultSelector() as selector:
            for sock in sockets:
                selector.register(sock, selectors.EVENT_READ)
            while len(found) < len(sockets):
                ready = selector.select(_LIMIT_S)
                if not ready:
                    raise WebFailure(f"only {len(found)} of {len(sockets)} clients got a message")
                for key, _ in ready:
                    sock = key.fileobj
                    assert isinstance(sock, socket.socket)
                    answer = sock.recv(4096)
                    if not answer.startswith(b"HTTP/1.1 200 "):
                        raise WebFailure(f"instead of a message came {answer!r}")
                    found.add(answer[-4:])
                    selector.unregister(sock)
        self._say(f"then {len(found)} messages came, within {time.monotonic() - began:.2f} s")
