"""Stream: sends the cluster's state to all open dashboards, and records points for the plots.

Each poll of the nodes gives a *report*. A *moment* is the JSON object that dashboards get from a
report (moment.py). Moments are numbered from 1. A *watcher* is an open dashboard.

The nodes are polled once, however many dashboards are open. Only changes are sent, and they are
encoded once. While there is no leader, polls are more frequent, so that an election is seen as it
happens. While no dashboard is open, they are only as frequent as the plots need.
"""

import asyncio
import contextlib
import json
import logging
import os
import time
from collections.abc import AsyncGenerator
from typing import Self

from raftnet.client.calls.operation import OwnPart
from raftnet.report.jsonforms import Object
from raftnet.web.dashboard.events import Events
from raftnet.web.dashboard.moment import moment_object, shard_of
from raftnet.web.dashboard.othershards import OtherShards, with_other_shards
from raftnet.web.dashboard.recorder import Recorder
from raftnet.web.dashboard.rings import STEPS, Rings
from raftnet.web.http.messages import Problem
from raftnet.web.observer.clusterreport import ClusterReport
from raftnet.web.observer.observer import Observer

PAUSE_S = 1.0  # between two moments
_HASTE_S = 0.2  # between two moments during an election
_ELECTION_S_MAX = 10.0  # an election takes no longer than this
_LOG = logging.getLogger(__name__)


class Stream:
    """An asynchronous context manager that polls the cluster. `plots` is the file that keeps the
    last hours of the plots; with None they are kept in memory only."""

    def __init__(
        self,
        observer: Observer,
        plots: str | None,
        is_read_only: bool,
        other_shards: OtherShards | None = None,
    ) -> None:
        self._other_shards = other_shards
        self.observer = observer
        self.is_read_only = is_read_only
        self.rings = _open_rings(path=plots)  # stores the points of the plots, and the timeline
        self._recorder = Recorder(self.rings)
        self.events = Events(self.rings)
        self.report: ClusterReport | None = None  # the newest report
        self._leader_seen_at = 0.0
        self._watchers = 0  # the number of open dashboards
        self._first_watcher_came = asyncio.Event()  # ends the pause between two polls
        self._moment: Object = {}
        self._number = 0  # the sequence number of the current moment
        self._changed_in: dict[str, int] = {}  # by field: the number of the moment that changed it
        self._encoded_changes: dict[int, bytes] = {}  # the cached results of `_changes_since`
        self._next_moment: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._cluster_id = b""  # the cluster of the first leader that was seen
        self._is_shard = False  # whether that cluster is a shard
        # If another cluster replaces this one, this future gets the message for the process's exit.
        self.replaced: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    def of_shard(self, observer: Observer) -> Stream:
        """Return a stream with the same settings for another shard of the store, which `observer`
        polls. Its plots are kept in memory only."""
        return Stream(observer, None, self.is_read_only, self._other_shards)

    async def __aenter__(self) -> Self:
        self._task = asyncio.create_task(self._run())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._task
        self.rings.close()

    async def _run(self) -> None:
        """Poll the cluster and handle each report, until the task is cancelled."""
        failed = False
        while True:
            self._first_watcher_came.clear()
            try:
                self.report = report = await self.observer.look()
                await self._handle_report(report)
                failed = False
            except Exception:  # noqa: BLE001  # logged once; the next poll may succeed
                if not failed:
                    _LOG.exception("polling the cluster failed")
                report = None
                failed = True
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._first_watcher_came.wait(), self._pause_s(report))

    def _pause_s(self, report: ClusterReport | None) -> float:
        """Return the time until the next poll."""
        now = time.time()
        if not self._watchers:
            # The finest plot has a point for every STEPS[0] seconds. Poll 0.1 s after the next
            # multiple of that time, so that no point is missing.
            return STEPS[0] + 0.1 - now % STEPS[0]
        if report is not None and report.view.leader is not None:
            self._leader_seen_at = now
        leaderless_s = now - self._leader_seen_at
        if 0 < leaderless_s < _ELECTION_S_MAX:
            return _HASTE_S  # an election is probably running
        return PAUSE_S

    async def _handle_report(self, report: ClusterReport) -> None:
        """Record a report's events and points, and publish its moment if a dashboard is open."""
        self._check_cluster(report)
        self.events.look(report)
        if report.queues is not None:  # the leader's counters of the queues
            self._recorder.record(report.queues, report.time_of(report.queues.at))
        else:
            self._recorder.miss(report.moment.time)
        if self._watchers:
            moment = moment_object(report, self.events, self.is_read_only)
            if self._other_shards and "shard" in moment:  # the cluster is one shard of a store
                problems = await self._other_shards.problems(moment["shard"])
                moment["findings"] = with_other_shards(moment["findings"], problems)
            self._publish(moment)

    def _check_cluster(self, report: ClusterReport) -> None:
        """Detect that the cluster that this process first saw has been replaced: another cluster
        has a leader, and no node of the original cluster answers.

        The process's clients cannot move to another cluster, so it has to exit. The future
        `replaced` then gets the message to exit with. This does not apply if the original cluster
        is one shard of a store, because the process also serves the other shards."""
        leader = report.view.leader
        if leader is None or self.replaced.done():
            return
        self._cluster_id = self._cluster_id or leader.cluster_id
        original_id = self._cluster_id
        shard_number = report.look.shard  # 0 for an unsharded cluster
        statuses = report.look.answered.values()
        if shard_number and original_id == leader.cluster_id:
            self._is_shard = True
        elif not self._is_shard and all(status.cluster_id != original_id for status in statuses):
            self.replaced.set_result(
                f"{leader.address} now belongs to cluster {leader.cluster_id.hex()}, but this "
                f"process served cluster {original_id.hex()}: restart it to serve the new cluster"
            )

    async def newest(self) -> ClusterReport:
        """Return the report that was last shown if it is recent, or else a new one."""
        if self.report is None or not self._watchers or _is_old(self.report.moment.time):
            self.report = await self.observer.look()
        return self.report

    async def leader(self) -> str:
        """Return the address of the leader, whose state is shown. Raises Problem instead of waiting
        for one, because the dashboard retries."""
        report = await self.newest()
        if report.view.leader is None:
            raise Problem(503, "The cluster has no leader. Retrying automatically.")
        address = report.view.leader.address
        is_shard = shard_of(report) != 0
        if is_shard:
            # OwnPart is a subclass of str. Given such an address, the client lists only the keys,
            # queues or schedules on this shard, and not those of the whole store.
            return OwnPart(address)
        return address

    # --- sending to dashboards

    def _publish(self, moment: Object) -> None:
        """Make this the current moment, note which fields have changed, and wake all watchers."""
        self._number += 1
        for name, value in moment.items():
            if name not in self._moment or self._moment[name] != value:
                self._changed_in[name] = self._number
        self._moment = moment
        self._encoded_changes.clear()
        self._next_moment.set_result(None)
        self._next_moment = asyncio.get_running_loop().create_future()

    def _changes_since(self, number: int) -> bytes:
        """Return a server-sent event with the fields that have changed since moment `number`. The
        event is cached, because most watchers need the same one."""
        event = self._encoded_changes.get(number)
        if event is None:
            changes = {
                name: value
                for name, value in self._moment.items()
                if self._changed_in[name] > number
            }
            event = b"data: " + json.dumps(changes).encode() + b"\n\n"
            self._encoded_changes[number] = event
        return event

    async def follow(self, login: Object | None = None) -> AsyncGenerator[bytes]:
        """Yield the server-sent events for one watcher: its `login`, if it has one, the first
        moment in full, and then the changes."""
        if login:
            yield b"event: login\ndata: " + json.dumps(login).encode() + b"\n\n"
        self._watchers += 1
        sent_number = 0
        try:
            if self._watchers == 1:
                self._first_watcher_came.set()
            # Moments are made only while a dashboard is open, so the current one may be stale.
            if _is_old(self._moment.get("time", 0.0)):
                await asyncio.shield(self._next_moment)
            while True:
                if sent_number == self._number:
                    await asyncio.shield(self._next_moment)
                event = self._changes_since(sent_number)
                sent_number = self._number
                yield event  # newer moments may arrive while a slow client reads
        finally:
            self._watchers -= 1


def _is_old(data_time: float) -> bool:
    """Return whether data from this time may be stale."""
    return time.time() - data_time > 3 * PAUSE_S


def _open_rings(path: str | None) -> Rings:
    """Open the file for the plots. If that fails, log a warning and keep them in memory."""
    if path is None:
        return Rings()
    try:
        os.makedirs(os.path.dirname(path) or ".", exist_ok=True)
        return Rings(path)
    except BlockingIOError:
        reason = "another process is using the file"
    except OSError as error:
        reason = error.strerror or str(error)
    _LOG.warning("plots are kept in memory only and will be lost on restart: %s: %s", path, reason)
    return Rings()
