"""Pages that stay open all day: PAGES of them cost the nodes and the web process of an idle cluster
together less than CORE_PERCENT_MAX of one core, and write nothing."""

import select
import socket
import time
from collections.abc import Callable

from tests.cluster.endurance.measures import cpu_seconds
from tests.support import timelimits
from tests.web.dashboard.whole import Whole

PAGES = 20
CORE_PERCENT_MAX = 2.0
_SETTLE_S = 3.0
_MOMENTS_MIN = 0.5  # that each page gets in a second


class OpenPagesFailure(Exception):
    """Something does not hold."""


class OpenPagesRun:
    """`say(text)` hears the figures. Raises OpenPagesFailure, RaftnetError."""

    def __init__(self, seconds: float = 30.0, say: Callable[[str], None] = lambda text: None):
        self._seconds = seconds
        self._say = say

    def run(self) -> None:
        """Without pages, then with them."""
        with Whole(3) as whole:
            whole.client.queue("jobs").enqueue("x")
            pids = {"nodes": [node.pid for node in whole.cluster.nodes], "web": [whole.web.pid]}
            without = self._measure(pids, [])
            before = whole.client.leader_status()
            pages = [self._open(whole.address) for _ in range(PAGES)]
            try:
                found = self._measure(pids, pages)
            finally:
                for page in pages:
                    page.close()
            after = whole.client.leader_status()
            # Each new leader appends one entry.
            if after.last_index - before.last_index > after.term - before.term:
                raise OpenPagesFailure("open pages make the log grow")
        cost = found - without
        self._say(f"{PAGES} open pages cost {cost:.2f} % of a core")
        timelimits.at_most(f"pages: CPU for {PAGES} open pages", cost, CORE_PERCENT_MAX, "%")
        timelimits.at_most("pages: elections", after.term - before.term, 0)

    def _open(self, address: str) -> socket.socket:
        """A page's stream."""
        host, port = address.split(":")
        page = socket.create_connection((host, int(port)))
        page.sendall(f"GET /page/stream HTTP/1.1\r\nHost: {address}\r\n\r\n".encode())
        return page

    def _measure(self, pids: dict[str, list[int]], pages: list[socket.socket]) -> float:
        """Percent of a core, while the pages are read."""
        self._read(pages, _SETTLE_S)
        before = {name: sum(map(cpu_seconds, some)) for name, some in pids.items()}
        began = time.monotonic()
        moments = self._read(pages, self._seconds if pages else self._seconds / 2)
        took = time.monotonic() - began
        if pages:
            timelimits.at_least(
                "pages: updates of each page",
                moments / len(pages) / self._seconds,
                _MOMENTS_MIN,
                "per s",
            )
        parts = {
            name: 100 * (sum(map(cpu_seconds, some)) - before[name]) / took
            for name, some in pids.items()
        }
        self._say(
            f"{len(pages)} pages: "
            + ", ".join(f"{name} {percent:.2f} %" for name, percent in parts.items())
        )
        return sum(parts.values())

    @staticmethod
    def _read(pages: list[socket.socket], seconds: float) -> int:
        """How many moments came."""
        end, moments = time.monotonic() + seconds, 0
        while (left := end - time.monotonic()) > 0:
            for page in select.select(pages, [], [], left)[0]:
                data = page.recv(1 << 16)
                if not data:
                    raise OpenPagesFailure("a stream has ended")
                moments += data.count(b"data: ")
        return moments
