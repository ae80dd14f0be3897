"""The problems of a store's other shards, so that a shard's headline is green only if all are well.

Each shard has its own dashboard. Another shard's problem is one line that links to it.

A *store* is a set of clusters, its *shards*. A *finding* is one statement about a shard, and its
*headline* is the first and most important one. A finding's `level` is WELL if it is green.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable

from raftnet.client.core.clocks import clock
from raftnet.report.findings.kinds import NOW, SOON, WELL
from raftnet.report.jsonforms import Object
from raftnet.web.dashboard.headlines import finding_objects
from raftnet.web.observer.clusterreport import ClusterReport
from raftnet.web.observer.knownstore import KnownStore
from raftnet.web.observer.sharedread import SharedRead

_WAIT_S = 0.5  # after this time, a poll uses the shard's earlier headline
_PAUSE_S_MAX = 5.0  # the longest pause after a slow poll of a shard
_WELL_S_MAX = 15.0  # an older poll does not show that a shard is well
_URGENCY = {WELL: 0, SOON: 1, NOW: 2}


class OtherShards:
    """The headlines of all shards, which their dashboards share. `report_of` polls one shard."""

    def __init__(
        self, store: KnownStore, report_of: Callable[[int], Awaitable[ClusterReport]]
    ) -> None:
        self._store = store
        self._report_of = report_of
        # A cached poll for each shard. After a slow poll, the next one waits up to _PAUSE_S_MAX.
        self._headlines: dict[int, SharedRead[Object]] = defaultdict(
            lambda: SharedRead(rest_max_s=_PAUSE_S_MAX)
        )

    async def problems(self, shown: int) -> list[Object]:
        """Return a finding for each other shard whose headline is not green. `shown` is the number
        of the shard that the dashboard shows."""
        if self._store.map is None:
            return []
        numbers = [number for number in self._store.map.in_use() if number != shown]
        findings = await asyncio.gather(*map(self._finding, numbers))
        return [finding for finding in findings if finding["level"] != WELL]

    async def _finding(self, number: int) -> Object:
        """Return a finding that links to a shard. The level and the detail line come from that
        shard's own top finding. The caller drops the result if the level is WELL."""
        top_finding = await self._headlines[number].get(lambda: self._headline(number), _WAIT_S)
        if isinstance(top_finding, str) or _is_outdated(top_finding):
            # The poll has failed, or is still running. SOON is the amber level.
            top_finding = {"level": SOON, "headline": "It has not answered yet."}
        return {
            "kind": "other_shard",
            "level": top_finding["level"],
            "link": f"?shard={number}#/",
            "headline": f"Shard {number} needs attention.",
            "steps": [(top_finding["headline"], None)],
        }

    async def _headline(self, number: int) -> Object:
        report = await self._report_of(number)
        return finding_objects(report)[0] | {"polled_at": report.moment.at}


def _is_outdated(headline: Object) -> bool:
    """Return whether a headline is green but old, as after a time without an open dashboard."""
    return bool(headline["level"] == WELL and clock() - headline["polled_at"] > _WELL_S_MAX)


def with_other_shards(own: list[Object], problems: list[Object]) -> list[Object]:
    """Return a shard's own findings together with the problems of other shards. One of those
    problems becomes the headline only if it is more urgent than the shard's own headline. If there
    are such problems, the finding of the kind "all_well" is dropped."""
    if not problems:
        return own
    findings = [*own, *sorted(problems, key=_urgency, reverse=True)]
    headline = max([own[0], *problems], key=_urgency)  # the first of the most urgent
    below_headline = [
        finding for finding in findings if finding is not headline and finding["kind"] != "all_well"
    ]
    return [headline, *below_headline]


def _urgency(finding: Object) -> int:
    return _URGENCY[finding["level"]]
