"""Stream: one moment after the other, to all pages that are open; and points for the plots.

Rules: however many look, the nodes are asked once. What leaves is what has changed, as bytes that
are made once. While a leader is missing the nodes are asked more often, so that a change is seen as
it happens; while nobody looks only as often as the plots need.
"""

import asyncio
import contextlib
import json
import logging
import os
import time
from collections.abc import AsyncGenerator
from typing import Self

from raftnet.client.aio.client import AsyncClient
from raftnet.report.jsonforms import Object
from raftnet.web.http.messages import Problem
from raftnet.web.observer.clusterreport import ClusterReport
from raftnet.web.observer.observer import Observer
from raftnet.web.page.events import Events
from raftnet.web.page.moment import moment_object
from raftnet.web.page.rings import ALL, STEPS, Point, Rings

PAUSE_S = 1.0               # between two moments
_HASTE_S = 0.2              # the same while the nodes choose a leader
_CHOOSING_S = 10.0          # which takes no longer
_LOG = logging.getLogger(__name__)


class Stream:
    """An asynchronous context manager: within it the cluster is looked at. `plots`: the file for
    the last hours; None: they end with this process."""

    def __init__(self, client: AsyncClient, observer: Observer, plots: str | None,
                 is_read_only: bool) -> None:
        self.client = client
        self.observer = observer
        self.is_read_only = is_read_only
        self.rings = _open_rings(plots)
        self.events = Events(self.rings)
        self.report: ClusterReport | None = None         # the newest
        self._led_at = 0.0                      # when a node led
        self._watchers = 0
        self._wanted = asyncio.Event()          # somebody has begun to look
        self._moment: Object = {}
        self._changed: dict[str, int] = {}      # in which moment each part of it did last
        self._number = 0                        # of the moment
        self._pieces: dict[int, bytes] = {}     # what has changed since another one
        self._next: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    async def __aenter__(self) -> Self:
        self._task = asyncio.create_task(self._run())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._task
        self.rings.close()

    async def _run(self) -> None:
        failed = False
        while True:
            self._wanted.clear()
            try:
                self.report = report = await self.observer.look()
                self._take(report)
                failed = False
            except Exception:       # noqa: BLE001  # logged once, and the next look may do
                if not failed:
                    _LOG.exception("a look at the cluster failed")
                report, failed = None, True
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._wanted.wait(), self._pause_s(report))

    def _pause_s(self, report: ClusterReport | None) -> float:
        """Until the next look."""
        now = time.time()
        if not self._watchers:
            return STEPS[0] + 0.1 - now % STEPS[0]      # each step of the plots has a point
        if report is not None and report.view.leader is not None:
            self._led_at = now
        return _HASTE_S if 0 < now - self._led_at < _CHOOSING_S else PAUSE_S

    def _take(self, report: ClusterReport) -> None:
        self.events.look(report)
        self._record(report)
        if self._watchers:
            self._publish(moment_object(report, self.events, self.is_read_only))

    def _record(self, report: ClusterReport) -> None:
        """Points for the plots. A queue in which nothing happens needs none."""
        counted = report.queues
        if counted is None or counted.all_rates["enqueued"] is None:
            return
        points = [(ALL, _point(counted.sums, counted.all_rates))]
        points += [(name.encode("utf-8", "surrogateescape"), point)
                   for name, queue in counted.queues.items()
                   if any(point := _point(queue._asdict(), counted.rates(queue)))]
        self.rings.add(points, report.moment.time)

    async def newest(self) -> ClusterReport:
        """What was shown last, or how it is now."""
        if self.report is None or not self._watchers or _is_old(self.report.moment.time):
            self.report = await self.observer.look()
        return self.report

    async def leader(self) -> str:
        """The address of the node that leads, whose state is shown. Raises Problem, soon: whoever
        looks asks again."""
        report = await self.newest()
        if report.view.leader is None:
            raise Problem(503, "No node leads just now. This is asked again by itself.")
        return report.view.leader.address

    # --- to those who look

    def _publish(self, moment: Object) -> None:
        self._number += 1
        for name, part in moment.items():
            if name not in self._moment or self._moment[name] != part:
                self._changed[name] = self._number
        self._moment = moment
        self._pieces.clear()
        self._next.set_result(None)
        self._next = asyncio.get_running_loop().create_future()

    def _since(self, number: int) -> bytes:
        """An event of the stream: all that is another than in that moment."""
        piece = self._pieces.get(number)
        if piece is None:
            parts = {name: part for name, part in self._moment.items()
                     if self._changed[name] > number}
            piece = self._pieces[number] = b"data: " + json.dumps(parts).encode() + b"\n\n"
        return piece

    async def follow(self) -> AsyncGenerator[bytes, None]:
        """The moments from now on, the first one whole."""
        self._watchers += 1
        seen = 0
        try:
            if self._watchers == 1:
                self._wanted.set()
            if _is_old(self._moment.get("time", 0.0)):
                await asyncio.shield(self._next)
            while True:
                if seen == self._number:
                    await asyncio.shield(self._next)
                piece, seen = self._since(seen), self._number
                yield piece                 # others may come until a slow reader has it
        finally:
            self._watchers -= 1


def _is_old(moment: float) -> bool:
    """Whether the cluster may be another by now."""
    return time.time() - moment > 3 * PAUSE_S


def _open_rings(path: str | None) -> Rings:
    """In memory alone where the file can't be had; that is said."""
    if path is None:
        return Rings()
    try:
        os.makedirs(os.path.dirname(path) or ".", exist_ok=True)
        return Rings(path)
    except BlockingIOError:
        reason = "another process uses it"
    except OSError as error:
        reason = error.strerror or str(error)
    _LOG.warning("plots will not outlive this process: %s: %s", path, reason)
    return Rings()


def _point(numbers: Object, rates: dict[str, float | None]) -> Point:
    return Point(numbers.get("ready") or 0, numbers.get("leased") or 0,
                 rates["enqueued"] or 0, rates["acknowledged"] or 0)
