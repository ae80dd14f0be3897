"""Answers a scrape: asks the observer, and formats all metrics.

The fullest queues are labelled by name. The rest are summed under the empty name, which no queue
has. Celery's reply queues are left out, because each health check would start new series. An
unreachable node has no samples, and does not fail the scrape. Work that is slow with many queues
runs in a thread, off the event loop.
"""

import asyncio
from collections.abc import Iterator, Mapping

from raftnet.client.values.checks import to_bytes
from raftnet.report.shardfindings import view_of
from raftnet.web.metrics.format import head, label_of, lines, pairs
from raftnet.web.metrics.rising import COUNTED, Rising
from raftnet.web.metrics.table import METRICS, Scrape
from raftnet.web.observer.counters import sums_without
from raftnet.web.observer.observer import Observer
from raftnet.wire.celeryqueues import is_celery_replies
from raftnet.wire.statistics import QueueStatistics, Statistics

_LINES_A_PIECE = 2_000
# These gauges are also summed for the rest.
_HELD = ("ready", "leased", "delayed", "behind", "held_bytes", "waiting", "paused")


class Scraper:
    """The source of /metrics. `requests` counts this process's responses by route and status."""

    def __init__(self, observer: Observer, requests: Mapping[tuple[str, int], int]) -> None:
        self._observer = observer
        self._requests = requests
        self._fullest, self._all = Rising(), Rising()
        self._alone = asyncio.Lock()  # one scrape of all queues at a time

    async def text(self, with_all_queues: bool) -> Iterator[str]:
        """Return the metrics text in pieces."""
        report = await self._observer.look()
        leader, queues, figures = report.leader, report.queues, report.look.figures
        rows: list[tuple[str, QueueStatistics]] = []
        if leader is not None and queues is not None:
            if with_all_queues:
                async with self._alone:
                    named = await self._observer.every_queue(leader)
                    rows = await asyncio.to_thread(_rows, self._all, leader, named, queues.sums)
            else:
                rows = _rows(self._fullest, leader, queues.queues, queues.sums)
        # a node may have been asked by two addresses
        nodes = list({told.address: told for told in report.told.values()}.values())
        return _pieces(
            Scrape(
                nodes,
                rows,
                self._requests,
                len(report.view.clusters),
                view_of(report.view),
                figures.records if figures else (),
            )
        )


def _rows(
    rising: Rising,
    leader: Statistics,
    named: Mapping[str, QueueStatistics],
    sums: Mapping[str, int | None],
) -> list[tuple[str, QueueStatistics]]:
    replies = {name: queue for name, queue in named.items() if is_celery_replies(to_bytes(name))}
    named = {name: queue for name, queue in named.items() if name not in replies}
    sums = sums_without(sums, replies.values())
    counters, rest_counters = rising.take(leader, named, sums)
    rows = [
        (
            pairs(queue=label_of(name.encode("utf-8", "surrogateescape"))),
            queue.of(name, queue.columns() | dict(zip(COUNTED, counters[name], strict=True))),
        )
        for name, queue in named.items()
    ]
    held = [
        max(
            0,
            (sums.get(column) or 0) - sum(getattr(queue, column) or 0 for queue in named.values()),
        )
        for column in _HELD
    ]
    if (sums.get("queues") or 0) > len(named) or any(held) or any(rest_counters):
        rest = dict(zip((*_HELD, *COUNTED), (*held, *rest_counters), strict=True))
        rows.append((pairs(queue=""), QueueStatistics.of("", rest)))
    return rows


def _pieces(scrape: Scrape) -> Iterator[str]:
    piece: list[str] = []
    for metric in METRICS:
        piece.append(head(metric.name, metric.kind, metric.text))
        for line in lines(metric.name, metric.samples(scrape)):
            piece.append(line)
            if len(piece) == _LINES_A_PIECE:
                yield "".join(piece)
                piece.clear()
    yield "".join(piece)
