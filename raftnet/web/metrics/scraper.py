"""Answers a scrape of Prometheus: has the observer poll the nodes, and formats all metrics.

The fullest queues are labelled by name (the *named* queues). The *rest* are summed under the empty
name, which no queue has. Celery's reply queues are left out, because each health check would start
new series. An unreachable node has no samples, and does not fail the scrape. Work that is slow with
many queues runs in a thread, off the event loop.
"""

import asyncio
from collections.abc import Iterator, Mapping

from raftnet.client.values.checks import to_bytes
from raftnet.report.findings.shards import view_of
from raftnet.web.metrics.format import head, label_of, lines, pairs
from raftnet.web.metrics.rising import COUNTED, Rising
from raftnet.web.metrics.table import METRICS, Scrape
from raftnet.web.observer.counters import sums_without
from raftnet.web.observer.observer import Observer
from raftnet.wire.celeryqueues import is_celery_replies
from raftnet.wire.statistics import QueueStatistics, Statistics

_LINES_A_PIECE = 2_000
# These gauges are also summed for the rest.
_GAUGES = ("ready", "leased", "delayed", "behind", "held_bytes", "waiting", "paused")


class Scraper:
    """The source of /metrics. `requests` counts this process's responses by route and status."""

    def __init__(self, observer: Observer, requests: Mapping[tuple[str, int], int]) -> None:
        self._observer = observer
        self._requests = requests
        # A Rising remembers the counters of earlier scrapes, so that they never jump or fall.
        # Scrapes that name the fullest queues have one, and scrapes that name all queues another.
        self._counters_of_fullest = Rising()
        self._counters_of_all = Rising()
        self._all_queues_lock = asyncio.Lock()  # one scrape of all queues at a time

    async def text(self, with_all_queues: bool) -> Iterator[str]:
        """Poll the nodes, and return the metrics text in pieces. With `with_all_queues`, every
        queue is labelled by name, and not only the fullest ones."""
        report = await self._observer.look()
        leader = report.leader  # the leader's statistics
        scan = report.queues  # `scan.queues` has the fullest queues, `scan.sums` the totals
        rows: list[tuple[str, QueueStatistics]] = []
        if leader is not None and scan is not None:
            if with_all_queues:
                async with self._all_queues_lock:
                    named = await self._observer.every_queue(leader)
                    rows = await asyncio.to_thread(
                        _rows, self._counters_of_all, leader, named, scan.sums
                    )
            else:
                rows = _rows(self._counters_of_fullest, leader, scan.queues, scan.sums)
        # A node may have been asked at two addresses, so keep one reply for each node.
        all_statistics = report.told.values()
        nodes = {statistics.address: statistics for statistics in all_statistics}
        cluster = report.view
        scrape = Scrape(
            nodes=list(nodes.values()),
            queues=rows,
            requests=self._requests,
            clusters=len(cluster.clusters),
            view=view_of(cluster),  # its shard number and map, or None
        )
        task_statistics = report.look.figures  # published by worker pools
        if task_statistics:
            scrape.records = task_statistics.records
        return _pieces(scrape)


def _rows(
    rising: Rising,
    leader: Statistics,
    named: Mapping[str, QueueStatistics],
    sums: Mapping[str, int | None],
) -> list[tuple[str, QueueStatistics]]:
    """Return the label and the numbers of each named queue, followed by a row for the rest unless
    there is nothing in it. `sums` has the sums of all queues."""
    reply_queues = {
        name: queue for name, queue in named.items() if is_celery_replies(to_bytes(name))
    }
    named = {name: queue for name, queue in named.items() if name not in reply_queues}
    sums = sums_without(sums, reply_queues.values())
    # `take` records this scrape, and replaces the leader's raw counters by ones that never jump or
    # fall. Each result is a tuple, with a value for each column name in COUNTED.
    counters, rest_counters = rising.take(leader, named, sums)

    rows = []
    for name, queue in named.items():
        label = pairs(queue=label_of(name.encode("utf-8", "surrogateescape")))
        columns = queue.columns() | dict(zip(COUNTED, counters[name], strict=True))
        rows.append((label, QueueStatistics.of(name, columns)))

    rest = {}
    for column in _GAUGES:
        in_named = sum(getattr(queue, column) or 0 for queue in named.values())
        rest[column] = max(0, (sums.get(column) or 0) - in_named)
    rest.update(zip(COUNTED, rest_counters, strict=True))
    has_unnamed_queues = (sums.get("queues") or 0) > len(named)
    if has_unnamed_queues or any(rest.values()):
        rows.append((pairs(queue=""), QueueStatistics.of("", rest)))
    return rows


def _pieces(scrape: Scrape) -> Iterator[str]:
    """Yield the text of all metrics, in pieces of about _LINES_A_PIECE lines."""
    piece: list[str] = []
    for metric in METRICS:
        piece.append(head(metric.name, metric.kind, metric.text))
        for line in lines(metric.name, metric.samples(scrape)):
            piece.append(line)
            if len(piece) == _LINES_A_PIECE:
                yield "".join(piece)
                piece.clear()
    yield "".join(piece)
