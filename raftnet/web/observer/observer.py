"""Observer: polls all nodes for the dashboard, the metrics and the health checks of a web process.

    observer.look()             the current state of the cluster
    observer.explained()        like look(), for callers that read `findings`: anything that seems
                                stuck is checked twice, a second apart
    observer.queues(...)        a page of queues, sorted and searched by the leader
    observer.figures(...)       the figures that worker pools publish
    observer.health()           a quick check that a leader serves

The first two return a ClusterReport. All are about one cluster: if the servers are shards of one
store, about the shard that is listed first.

Nodes are polled only on demand, and nothing is written to the log. Concurrent callers share one
poll (a "look"), so 20 dashboards and a scraper cost as much as one dashboard. No poll waits long
for a silent node (contact.py), or for a leader that has very many queues (scans.py).
"""

import asyncio
import contextlib
import time
from collections import OrderedDict
from math import inf
from typing import Any, NamedTuple

from raftnet.client.aio import shardmap
from raftnet.client.aio.client import AsyncClient
from raftnet.client.calls import surveys
from raftnet.client.core.clocks import clock
from raftnet.client.running import perform
from raftnet.client.values.poolfigures import Figures
from raftnet.client.values.statistics import BY_NAME
from raftnet.errors import NoAnswerError
from raftnet.report import shardfindings, storeview, why
from raftnet.report.backlogs import Backlogs, may_have_backlogs, read_backlogs
from raftnet.report.clusterview import ClusterView, Look
from raftnet.report.jsonforms import Object, text_object
from raftnet.report.largestfindings import key_count
from raftnet.web.observer.asking import Asking
from raftnet.web.observer.baselines import Baselines
from raftnet.web.observer.clusterreport import ClusterReport, Moment
from raftnet.web.observer.counters import RATED, STEADY_S, Counters, Rates, RateWindow
from raftnet.web.observer.knownstore import KnownStore
from raftnet.web.observer.past import APART_S, Past
from raftnet.web.observer.scans import Scans, rest_s
from raftnet.web.observer.sharedread import SharedRead
from raftnet.wire.requests import NodeStatus
from raftnet.wire.statistics import QueueStatistics, Statistics

EVERY_MAX = 100_000  # maximum number of queues from `every_queue`
_EXPLAINS_S = 10.0  # an older poll cannot show what is stuck now
_HEALTH_S = 0.7  # timeout of a health check
_OTHERS_S = 0.1  # after a leader answered, other clusters' nodes get this long
_LED_S = 1.0  # a leader that answered this recently is not asked again
_LED_S_MAX = 3.0  # a leader is trusted for this long, unless a node contradicts it
_FIGURES_S = 0.5  # then a poll uses the earlier figures of the pools
_BACKLOGS_S = 0.25  # the same for the backlogs
_PAGES_MAX = 100  # cached queries for queues


class Health(NamedTuple):
    """The health of the cluster, as a client sees it."""

    serves: bool
    text: str  # one line


class _Page:
    """A query for queues, and its latest result."""

    def __init__(self) -> None:
        self.steady = RateWindow(STEADY_S)
        self.momentary = RateWindow(APART_S)
        self.asked: asyncio.Task[tuple[Moment, Counters]] | None = None
        self.fresh_until = 0.0


def _rounded(rates: Rates | None) -> Rates:
    if rates is None:
        return dict.fromkeys(RATED)
    return {column: rate and round(rate, 3) for column, rate in rates.items()}


class Observer:
    """The poller of a cluster's nodes. It must be used from one event loop only."""

    def __init__(self, client: AsyncClient, store: KnownStore | None = None) -> None:
        self._client = client
        self._asking = Asking(client)
        # shards
        self.store = store or KnownStore()
        self.store.attach(client)
        self.shard = 0  # the one that is observed; 0: unsharded
        self._listed: set[int] = set()  # those in the server list
        # looks
        self._looking: asyncio.Task[ClusterReport] | None = None
        self._has_asked = False  # the running poll has sent its requests
        self._looks: Past[Look] = Past(_EXPLAINS_S)
        self._scans = Scans(self._asking)
        self._answered: dict[str, float] = {}  # time of the last answer, by address
        self._pages: OrderedDict[tuple[object, ...], _Page] = OrderedDict()
        self._figures = SharedRead[Figures]()
        self._backlogs = SharedRead[Backlogs]()
        self._baselines = Baselines()
        # health
        self._leader: NodeStatus | None = None  # the latest leader that had a quorum
        self._led_at = -inf  # when it reported that
        self._checking: asyncio.Task[Look] | None = None
        self._found: dict[str, NodeStatus | str] = {}  # answers to the latest check
        self._complete: dict[str, NodeStatus | str] = {}  # the last round that ended
        self._has_run = False  # some node has answered this process
        self._led: asyncio.Future[None] | None = None  # done when a leader answers

    def guard(self, client: AsyncClient) -> None:
        """End another client's requests to a named node when this observer finds it silent."""
        shardmap.set_guard(client, self._asking.guard)

    # --- reports

    async def look(self) -> ClusterReport:
        """Return a report from a poll that started after this call did."""
        running = self._looking
        if running is not None and self._has_asked:
            await asyncio.wait([running])
            if self._looking is running:  # else another caller has started a new poll
                self._begin()
        return await self._joined()

    async def explained(self) -> ClusterReport:
        """Return a report like `look`, polling again if its findings need confirmation."""
        report = await self.look()
        while not report.is_sure:
            await asyncio.sleep(report.moment.at + APART_S - clock())
            report = await self._joined()
        return report

    async def _joined(self) -> ClusterReport:
        """Return the result of the running poll, or start a new one."""
        if self._looking is None or self._looking.done():
            self._begin()
        assert self._looking is not None
        return await asyncio.shield(self._looking)  # other callers may wait for it too

    def _begin(self) -> None:
        self._has_asked = False
        self._looking = asyncio.create_task(self._look())

    async def _look(self) -> ClusterReport:
        await self._scans.rest()
        self._has_asked = True
        moment, asking = Moment(clock(), time.time()), self._asking
        own = await self._ask_all({})
        found = own.found
        answered = {a: s for a, s in found.items() if isinstance(s, NodeStatus)}
        self._answered |= dict.fromkeys(answered, moment.time)
        leader = ClusterView(own).leader
        outside = [a for a, s in answered.items() if s.role in ("founding", "joining")]
        scans, said = await asyncio.gather(
            asyncio.gather(
                *(
                    self._scans.of_leader(address, status.term, moment.at)
                    if status is leader
                    else self._scans.without_queues(address)
                    for address, status in answered.items()
                )
            ),
            asyncio.gather(*map(asking.reason, outside)),
        )
        scanned = {a: scan for a, scan in zip(answered, scans, strict=True) if scan is not None}
        numbers = {a: scan.told for a, scan in scanned.items()}
        look = own._replace(
            said=dict(zip(outside, said, strict=True)),
            statistics=numbers,
            memory={a: use for a, each in numbers.items() if (use := why.memory_of(each))},
            limits={a: each.limits for a, each in numbers.items()},
            baselines=self._baselines.advance(moment.at, numbers),
        )
        if not self.shard and all("shard" in each.numbers for each in numbers.values()):
            asking.views.clear()  # the cluster may have become a shard
            if numbers:
                self._start_check()
        counters = None
        for address, each in numbers.items():
            if answered[address] is leader:
                counters = scanned[address].counters
                if key_count(each):
                    look = look._replace(figures=await self.figures(address, _FIGURES_S))
                if may_have_backlogs(each):
                    look = look._replace(backlogs=await self._recent_backlogs(address, each))
        earlier = self._looks.before(moment.at)
        self._looks.note(moment.at, look)
        return ClusterReport(
            moment, look, earlier and earlier[1], numbers, counters, dict(self._answered)
        )

    async def figures(self, leader: str, wait_s: float) -> Figures:
        """Return recent figures of the pools. If they cannot be read, their `gaps` say why."""
        found = await self._figures.get(
            lambda: perform(self._client, lambda _: surveys.figures_at(leader)), wait_s
        )
        return Figures(gaps=[surveys.gap(self.shard, found)]) if isinstance(found, str) else found

    async def _recent_backlogs(self, leader: str, told: Statistics) -> Backlogs:
        """Return the recent backlogs, or none if they cannot be read."""
        found = await self._backlogs.get(
            lambda: perform(self._client, lambda caller: read_backlogs(caller, leader, told)),
            _BACKLOGS_S,
        )
        if isinstance(found, str):
            return Backlogs()
        return found

    # --- queues

    async def queues(
        self,
        count: int = 100,
        order: str = "ready",
        prefix: str = "",
        part: str = "",
        has_ready: bool = False,
        after: QueueStatistics | None = None,
        fold_dead: bool = False,
    ) -> Object:
        """Return the queues that the leader selects for these arguments of Client.statistics.

        Each of `queues` has the columns of `stats` (peers.md, Queue statistics), `queue_base64`
        if its name is not UTF-8, and events per second, which are null if not known yet: `rates`
        over the last STEADY_S, and `momentary_rates` since the previous query. `all_queues` has
        the sums of all queues and their number (`queues`). `time` is in seconds since 1970.
        Raises NoAnswerError if no leader answers."""
        question = count, order, prefix, part, has_ready, after, fold_dead
        page = self._pages.pop(question, None) or _Page()
        self._pages[question] = page
        if len(self._pages) > _PAGES_MAX:
            self._pages.popitem(last=False)
        if page.asked is None or page.asked.done() and clock() >= page.fresh_until:
            page.asked = asyncio.create_task(self._ask_queues(page, *question))
        moment, counters = await asyncio.shield(page.asked)
        queues = []
        for name, queue in counters.queues.items():
            # The polls' window comes first, because it is already full when a query is new.
            steady = self._scans.window.rates(name) or page.steady.rates(name)
            rates = {
                "rates": _rounded(steady),
                "momentary_rates": _rounded(page.momentary.rates(name)),
            }
            queues.append(
                text_object("queue", name.encode("utf-8", "surrogateescape"))
                | queue.columns()
                | rates
            )
        return {"time": round(moment.time, 3), "queues": queues, "all_queues": counters.sums}

    async def _ask_queues(
        self,
        page: _Page,
        count: int,
        order: str,
        prefix: str,
        part: str,
        has_ready: bool,
        after: QueueStatistics | None,
        fold_dead: bool,
    ) -> tuple[Moment, Counters]:
        leader = self._leader if clock() - self._led_at <= _LED_S_MAX else None
        if leader is None and self.has_other_cluster:
            leader = ClusterView(await self._ask_all({})).leader
            if leader is None:
                raise NoAnswerError(f"shard {self.shard} has no leader", True)
        address = (leader or await self._client.leader_status()).address
        moment = Moment(clock(), time.time())
        told = await self._asking.statistics(
            address,
            count,
            order=order,
            prefix=prefix,
            part=part,
            has_ready=has_ready,
            after=after,
            fold_dead=fold_dead,
        )
        if isinstance(told, str):
            raise NoAnswerError(told, True)
        counters = Counters(told, moment.at, is_filtered=True)
        page.steady.add(counters)
        page.momentary.add(counters)
        now = clock()
        page.fresh_until = now + max(APART_S, rest_s(told, now - moment.at))
        return moment, counters

    async def every_queue(self, leader: Statistics) -> dict[str, QueueStatistics]:
        """Return the leader's queues, at most EVERY_MAX, or {} if it does not answer. The leader
        scans all queues once for every few thousand that it returns."""
        found: dict[str, QueueStatistics] = {}
        last = None
        while len(found) < EVERY_MAX:
            told = await self._asking.statistics(
                leader.address, EVERY_MAX, order=BY_NAME, after=last
            )
            if isinstance(told, str):
                return {}
            queues = await asyncio.to_thread(getattr, told, "queues")  # decoding is slow
            if not queues:
                break
            found |= {queue.name: queue for queue in queues}
            last = queues[-1]
        return found

    # --- health

    async def health(self) -> Health:
        """Return within a second whether the servers are one cluster, and its leader serves."""
        if clock() - self._led_at > _LED_S or not self._complete:
            await self._check()
        found = self._complete
        if self._checking is not None and not self._checking.done():
            found = found | Look([], self._found).answered
        now = ClusterView(self._own(found))
        if now.split_text:
            return Health(False, now.split_text)
        leader, view = self._leader, shardfindings.view_of(now)
        if view is not None and (view.is_restored or shardfindings.retired(now)):
            return Health(
                False,
                next(
                    finding.line
                    for finding in why.explain(now.look)
                    if finding.kind.startswith("shard_") or now.leader is None
                ),
            )
        if leader is not None and clock() - self._led_at <= _LED_S_MAX:
            return Health(True, f"{leader.address} leads in term {leader.term}")
        return Health(False, why.explain(self._own(self._found), has_run=self._has_run)[0].line)

    def _start_check(self) -> asyncio.Task[Look]:
        if self._checking is None or self._checking.done():
            self._found = {}
            self._checking = asyncio.create_task(self._ask_all(self._found))
        return self._checking

    async def _check(self) -> None:
        """Wait until all nodes have answered, or a leader did a moment ago, or time is up."""
        checking = self._start_check()
        if self._led is None or self._led.done():
            self._led = asyncio.get_running_loop().create_future()
        led = self._led
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_HEALTH_S):
                either: list[asyncio.Future[Any]] = [checking, led]
                await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
                await asyncio.wait([checking], timeout=_OTHERS_S if self._complete else None)
        if checking.done() and not led.done():
            self._leader = None

    async def _ask_all(self, found: dict[str, NodeStatus | str]) -> Look:
        """Ask the nodes, and return the result of `_own`."""
        wanted = self._client.known_nodes
        while wanted:
            await self._asking.statuses(wanted, found, lambda address: self._heard(address, found))
            own = self._own(found)
            # The client does not know these nodes if its own shard has left the store.
            listed = own.store.shards[own.shard - 1].addresses if own.store and own.shard else ()
            wanted = [
                address
                for address in listed
                if address not in found and ClusterView(own).view is None
            ]
        self._complete = found
        self.store.refresh(self._asking)
        return own

    def _heard(self, address: str, found: dict[str, NodeStatus | str]) -> None:
        """Record the status that this address gave, for the map and the health check."""
        status = found[address]
        assert isinstance(status, NodeStatus)
        self._has_run = True
        if view := self._asking.views.get(status.cluster_id):
            self.store.learn(address, status.cluster_id, view)
        if any(each.number for each in self._asking.views.values()) and (
            address not in self._own(found).found
        ):
            return
        if ClusterView(Look([], {status.address: status})).leader is not None:
            self._leader, self._led_at = status, clock()
            if self._led is not None and not self._led.done():
                self._led.set_result(None)
        elif self._leader is not None and self._leader.address == status.address:
            self._leader = None

    # --- shards

    def _own(self, found: dict[str, NodeStatus | str]) -> Look:
        """Return a look at the observed cluster alone, and note which shards are listed."""
        client, views = self._client, self._asking.views
        running = {status.cluster_id for status in Look([], found).answered.values()}
        parts = storeview.split(
            Look(
                client.servers,
                found,
                has_credential=bool(client.endpoint.credentials),
                store=self.store.map,
                views={each: view for each, view in views.items() if each in running},
            )
        )
        self.shard, self._listed = parts[0].shard, {part.shard for part in parts}
        return parts[0]

    async def locate(self) -> bool:
        """Find out again which shards the servers are. Returns whether any node answered."""
        self._asking.views.clear()
        return bool((await self._ask_all({})).answered)

    @property
    def has_other_cluster(self) -> bool:
        """Whether the client is bound to another cluster than the observed shard, because its own
        was removed, or replaced by a backup."""
        known = self.store.map
        return (
            known is not None
            and 0 < self.shard <= len(known.shards)
            and (self.shard != shardmap.home_of(self._client))
        )

    @property
    def other_shards(self) -> set[int]:
        """The other shards in the server list; all shards, if the listed ones were removed."""
        in_use = set(self.store.map.in_use() if self.store.map else ())
        return (self._listed & in_use or in_use) - {self.shard}

    @property
    def is_split(self) -> bool:
        """Whether a server belongs to a cluster outside the store."""
        return bool(ClusterView(self._own(self._complete)).split_text)
