"""Scans: the leader's scans of all queues for the observer's polls.

A *scan* is a request for statistics that makes the leader go through all of its queues. With very
many queues that takes long, so a pause (a *rest*) follows that is ten times as long. A poll waits
only briefly for a scan or a pause. After that it uses the previous scan.
"""

import asyncio
from typing import NamedTuple

from raftnet.client.core.clocks import clock
from raftnet.web.observer.asking import Asking
from raftnet.web.observer.counters import STEADY_S, Counters, RateWindow
from raftnet.wire.statistics import Statistics

QUEUES_SHOWN = 500  # a report has this many of the fullest queues
_REST = 10  # the pause after a scan, as a multiple of its duration
_REST_S_MAX = 15.0  # the longest pause
_QUICK_S = 0.1  # a scan that takes no longer than this needs no pause
_FEW_QUEUES = 1_000  # a scan of at most this many queues needs no pause
_WAIT_S = 2.0  # a poll's longest wait for a pause, and for a scan; Prometheus allows a scrape 10 s


class Scan(NamedTuple):
    """A node's statistics. `counters` is None if they lack the queues."""

    told: Statistics
    counters: Counters | None


def rest_s(told: Statistics, took_s: float) -> float:
    """Return the pause after a scan that took `took_s` and had the reply `told`. A quick scan needs
    none. Neither does a scan of few queues: if that was slow, the cause was the network or a
    stalled leader, and a pause would not help."""
    if took_s <= _QUICK_S or (told.all_queues.get("queues") or 0) <= _FEW_QUEUES:
        return 0.0
    return min(_REST * took_s, _REST_S_MAX)


class Scans:
    """The scans of one cluster, one at a time."""

    def __init__(self, asking: Asking) -> None:
        self._requester = asking  # sends requests to single nodes
        self.window = RateWindow(STEADY_S)  # gives each queue's average rates over 30 s
        self._scanned_leader = "", 0  # its address and its term
        self._task: asyncio.Task[None] | None = None
        self._scan_began_at = 0.0
        self._latest: Scan | None = None
        self._rests_until = 0.0

    async def rest(self) -> None:
        """Wait for the end of the pause after the last scan. If that would take longer than
        _WAIT_S, do not wait, and the poll uses the previous scan."""
        left_s = self._rests_until - clock()
        if left_s > _WAIT_S:
            left_s = 0.0
        await asyncio.sleep(left_s)

    async def of_leader(self, address: str, term: int, at: float) -> Scan | None:
        """Return the newest scan for a poll that began at `at`, or None if the leader returns no
        statistics. Starts a new scan if one is due, and waits briefly for it. If the leader's first
        scan takes longer, return its statistics without the queues."""
        if self._scanned_leader != (address, term):
            self._start_over(address, term)
        # A scan is due if none is running, and the pause is over or nearly so.
        if not self._is_running and self._rests_until - clock() <= _WAIT_S:
            self._scan_began_at = clock()
            self._task = asyncio.create_task(self._scan(address, at))
        if self._task is not None:
            # A distant leader may need more than _WAIT_S for any reply, so allow its time limit.
            left_s = self._scan_began_at + max(_WAIT_S, self._requester.limit_s(address)) - clock()
            finished, _ = await asyncio.wait([self._task], timeout=left_s)
            for task in finished:
                task.result()  # raises an unexpected error
        is_first_scan_running = self._latest is None and self._is_running
        if is_first_scan_running:
            return await self.without_queues(address)
        return self._latest  # None if the scan has failed

    async def without_queues(self, address: str) -> Scan | None:
        """Return a node's statistics without its queues, which is quick. Return None if the request
        fails."""
        reply = await self._requester.statistics(address)
        if isinstance(reply, Statistics):
            # The result has the same type as that of a real scan, but no counters of queues.
            return Scan(reply, counters=None)
        return None

    @property
    def _is_running(self) -> bool:
        return self._task is not None and not self._task.done()

    def _start_over(self, address: str, term: int) -> None:
        """Forget the scans of the previous leader."""
        if self._task is not None:
            self._task.cancel()
        self._scanned_leader = address, term
        self._task = None
        self._latest = None
        self._rests_until = 0.0

    async def _scan(self, address: str, at: float) -> None:
        """Ask the leader for its queues, store the result, and set the pause before the next scan.
        `at` is when the poll began, by the monotonic clock, and becomes the time of the
        counters."""
        reply = await self._requester.statistics(address, QUEUES_SHOWN)
        if isinstance(reply, str):  # an error's text: forget the previous scan, and set no pause
            self._latest = None
            return
        counters = Counters(reply, at)
        self.window.add(counters)  # for the queues' average rates
        self._latest = Scan(reply, counters)
        self._rests_until = clock() + rest_s(reply, clock() - self._scan_began_at)
