"""Crowds at a secured leader: many clients that connect at once, and many connections that never
authenticate. Each part has its own cluster on loopback, with the default timeouts."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Self

from raftnet.client import AsyncClient, Client, Endpoint
from raftnet.client.core.endpoint import endpoint_of
from raftnet.config import NetConfig
from raftnet.security.tls import RECORD_BYTES, Tls
from raftnet.server.system.descriptors import allow_descriptors
from raftnet.wire.address import parse_address
from tests.cluster.endurance.measures import MIB, peak_bytes, rss_bytes
from tests.support import timelimits
from tests.support.load import LoadThread
from tools.processes import LocalCluster, NodeProcess, wait_until

CLIENTS = 1_000
STRANGERS = 5_000
NEWCOMERS = 20  # one alone could be lucky
_ARRIVAL_S = 0.37  # between them
_GROWTH_BYTES_MAX = 100 * MIB
_LIMIT_S = 120.0
_DRIP_S = 1.0
_OWN_DESCRIPTORS = 200


def connect_at_once(secret: str, say: Callable[[str], None]) -> None:
    """Connect CLIENTS clients at the same moment; each enqueues one message."""
    allow_descriptors(CLIENTS + _OWN_DESCRIPTORS)
    with _secured(secret) as (cluster, leader, url):
        term = leader.wait_ready().term
        took_s = asyncio.run(_enqueue_at_once(endpoint_of(url).at([leader.address])))
        elections = cluster.leader().wait_ready().term - term
        with Client(url, _LIMIT_S) as client:
            found = sorted(int(each.text) for each in client.queue("q").dequeue_many(2 * CLIENTS))
    assert found == list(range(CLIENTS)), f"{len(found)} messages of {CLIENTS} clients"
    say(f"{CLIENTS} clients at once: all served in {took_s:.1f} s, {elections} elections")
    timelimits.at_most(f"serving {CLIENTS} clients that connect at once", took_s, 5, "s")
    timelimits.at_most("elections while they connect", elections, 0)


async def _enqueue_at_once(endpoint: Endpoint) -> float:
    async with contextlib.AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(AsyncClient(endpoint, _LIMIT_S)) for _ in range(CLIENTS)
        ]
        began_s = time.monotonic()
        await asyncio.gather(
            *(client.queue("q").enqueue(str(number)) for number, client in enumerate(clients))
        )
        return time.monotonic() - began_s


def serve_among_strangers(secret: str, say: Callable[[str], None]) -> None:
    """Keep STRANGERS unauthenticated connections open while one client works and others connect."""
    allow_descriptors(STRANGERS + _OWN_DESCRIPTORS)
    with _secured(secret) as (cluster, leader, url), Client(url, _LIMIT_S) as connected:
        _enqueue(connected)
        term, before = leader.wait_ready().term, rss_bytes(leader.pid)
        with _Strangers(endpoint_of(url).at([leader.address])) as strangers:
            wait_until(
                lambda: strangers.closed >= NetConfig().strangers_max or strangers.error,
                _LIMIT_S,
                "the node closes strangers to make room",
            )
            calls_s, waits_s = _use(connected, url)
        growth = peak_bytes(leader.pid) - before
        elections = cluster.leader().wait_ready().term - term
        assert connected.queue("q").size().messages == 1 + 2 * NEWCOMERS, "not all were enqueued"
    say(
        f"{STRANGERS} strangers, opened again {strangers.closed} times: the slowest of {NEWCOMERS} "
        f"new clients took {max(waits_s):.1f} s, the slowest call of a connected client "
        f"{max(calls_s):.2f} s; the node grew by {growth / MIB:.0f} MiB; {elections} elections"
    )
    assert growth < _GROWTH_BYTES_MAX, f"the node grew by {growth / MIB:.0f} MiB"
    timelimits.at_most(f"a new client among {STRANGERS} strangers", max(waits_s), 10, "s")
    timelimits.at_most("a call of a connected client among them", max(calls_s), 1, "s")
    timelimits.at_most("elections among them", elections, 0)


def _use(connected: Client, url: str) -> tuple[list[float], list[float]]:
    """Return the durations of the connected client's calls, and of new clients' first calls."""

    def newcomer() -> float:
        with Client(url, _LIMIT_S) as client:
            return _enqueue(client)

    calls_s, newcomers = [], []
    with ThreadPoolExecutor(NEWCOMERS) as pool:
        for _ in range(NEWCOMERS):
            newcomers.append(pool.submit(newcomer))
            calls_s.append(_enqueue(connected))
            time.sleep(_ARRIVAL_S)
    return calls_s, [each.result() for each in newcomers]


def _enqueue(client: Client) -> float:
    began_s = time.monotonic()
    client.queue("q").enqueue("hello")
    return time.monotonic() - began_s


class _Strangers(LoadThread):
    """Connections that never send AUTH. Each is opened again when the node closes it. A context
    manager."""

    def __init__(self, endpoint: Endpoint):
        super().__init__("strangers")
        self._endpoint = endpoint
        self._hello = Tls.client(endpoint.credentials).handshake()
        self.closed = 0

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_) -> None:
        self.end()
        assert self.error is None, f"the strangers failed: {self.error!r}"

    def work(self) -> None:
        asyncio.run(self._run())

    async def _run(self) -> None:
        manners = (self._stay_silent, self._send_half_a_hello, self._shake_hands, self._drip)
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(self._keep_open(manners[number % len(manners)]))
                for number in range(STRANGERS)
            ]
            while not self._stop_event.is_set():
                await asyncio.sleep(0.1)
            for task in tasks:
                task.cancel()

    async def _keep_open(self, manner) -> None:
        address = parse_address(self._endpoint.address)
        while not self._stop_event.is_set():
            with contextlib.suppress(ConnectionError, TimeoutError):
                reader, writer = await asyncio.open_connection(*address)
                with contextlib.closing(writer):
                    await manner(reader, writer)
                    assert not await reader.read(1), "a stranger got more than the handshake"
            self.closed += 1

    async def _stay_silent(self, reader, writer) -> None:
        pass

    async def _send_half_a_hello(self, reader, writer) -> None:
        writer.write(self._hello[: len(self._hello) // 2])

    async def _shake_hands(self, reader, writer) -> None:
        tls = Tls.client(self._endpoint.credentials)
        writer.write(tls.handshake())
        while not tls.is_established and (data := await reader.read(RECORD_BYTES)):
            writer.write(tls.handshake(data))

    async def _drip(self, reader, writer) -> None:
        for byte in self._hello[:-1]:
            writer.write(bytes([byte]))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_DRIP_S):
                    assert not await reader.read(1), "an incomplete hello was answered"
                    return


@contextlib.contextmanager
def _secured(secret: str) -> Iterator[tuple[LocalCluster, NodeProcess, str]]:
    """Yield a running cluster, its leader, and the URL of a write token."""
    with LocalCluster(3, status_s=_LIMIT_S, secret=secret) as cluster:
        with Client(cluster.start().endpoint, _LIMIT_S) as client:
            url = client.create_token("crowd")
        yield cluster, cluster.leader(), url
        for node in cluster.nodes:
            assert node.running and "Traceback" not in node.log_text(), node.last_line()
