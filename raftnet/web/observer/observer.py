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
poll, so 20 dashboards and a scraper cost as much as one dashboard. No poll waits long for a node
that does not answer (contact.py), or for a leader that has very many queues (scans.py).

A node's *answer* is its status, or a text that says why there is none. A *look* holds the answers
of one poll, and `ClusterView(look)` derives the cluster's leader and members from it. A *health
check* is a lighter poll, which asks only for statuses. A *scan* reads the leader's queue counters.

A *store* is a set of clusters, its *shards*, that share one *map* of their addresses. Shards are
numbered from 1. A shard's *view* is its own number (0 if unsharded) and its own copy of that map.
"""

import asyncio
import contextlib
import time
from collections import OrderedDict
from math import inf
from typing import Any, NamedTuple

from raftnet.client.aio.client import AsyncClient
from raftnet.client.core.clocks import clock
from raftnet.client.internal import shardmap
from raftnet.client.internal.running import perform
from raftnet.client.values.statistics import BY_NAME
from raftnet.errors import NoAnswerError
from raftnet.report import storeview, why
from raftnet.report.absences import Absences
from raftnet.report.backlogs import Backlogs, may_have_backlogs, read_backlogs
from raftnet.report.clusterview import ClusterView, Look
from raftnet.report.findings import shards
from raftnet.report.findings.largest import key_count
from raftnet.report.jsonforms import Object, text_object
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
from raftnet.workers.activity.figures import surveys
from raftnet.workers.activity.figures.poolfigures import Figures

EVERY_MAX = 100_000  # maximum number of queues from `every_queue`
_EARLIER_LOOK_MAX_S = 10.0  # an older poll cannot show what is stuck now
_HEALTH_S = 0.7  # timeout of a health check
_OTHER_NODES_WAIT_S = 0.1  # after a leader answered, other clusters' nodes get this long
_LED_S = 1.0  # a leader that answered this recently is not asked again
_LEADER_TRUSTED_S = 3.0  # a leader is trusted for this long, unless a node contradicts it
_FIGURES_S = 0.5  # a poll waits this long for the pools' figures, and then uses the earlier ones
_BACKLOGS_S = 0.25  # a poll waits this long for the backlogs, and then uses the earlier ones
_CACHED_QUERIES_MAX = 100  # cached queries for queues


class Health(NamedTuple):
    """The health of the cluster, as a client sees it."""

    serves: bool
    text: str  # one line


class _CachedQuery:
    """A query for queues, and its latest result."""

    def __init__(self) -> None:
        self.steady = RateWindow(STEADY_S)
        self.momentary = RateWindow(APART_S)
        self.request: asyncio.Task[tuple[Moment, Counters]] | None = None
        self.fresh_until = 0.0


def _rounded(rates: Rates | None) -> Rates:
    """Return the rates with three decimals. If they are unknown, each column is None."""
    if rates is None:
        return dict.fromkeys(RATED)
    # A single rate may be None too, and then stays None.
    return {column: rate and round(rate, 3) for column, rate in rates.items()}


def _statuses_in(answers: dict[str, NodeStatus | str]) -> dict[str, NodeStatus]:
    """Return only the answers that are statuses, by address."""
    return Look(servers=[], found=answers).answered


def _has_member_answered(look: Look) -> bool:
    """Return whether any member of the look's cluster has given its status."""
    member_status = ClusterView(look).view  # the status from which the members are taken
    return member_status is not None


class Observer:
    """The poller of a cluster's nodes. It must be used from one event loop only."""

    def __init__(self, client: AsyncClient, store: KnownStore | None = None) -> None:
        self._client = client
        self._asking = Asking(client)  # sends requests to single nodes, and keeps their views
        # shards
        self.store = store or KnownStore()
        self.store.attach(client)
        self.shard = 0  # the number of the observed shard; 0 for an unsharded cluster
        self._listed_shards: set[int] = set()  # the numbers of the shards in the server list
        # polls
        self._poll_task: asyncio.Task[ClusterReport] | None = None  # the latest poll
        self._has_poll_begun = False  # the running poll has sent its requests
        # Recent looks. A poll compares its own look with one of them, to find what is stuck.
        self._looks: Past[Look] = Past(_EARLIER_LOOK_MAX_S)
        self._absences = Absences()
        self._scans = Scans(self._asking)
        self._answered_at: dict[str, float] = {}  # time of the last answer, by address
        self._cached_queries: OrderedDict[tuple[object, ...], _CachedQuery] = OrderedDict()
        self._figures = SharedRead[Figures]()  # the worker pools' statistics about tasks
        self._backlogs = SharedRead[Backlogs]()  # the queues that are stalled or nearly full
        self._baselines = Baselines()  # each node's statistics of a few minutes ago
        # health
        self._leader: NodeStatus | None = None  # the latest leader that had a quorum
        self._leader_confirmed_at = -inf  # when that leader last reported a quorum
        self._check_task: asyncio.Task[Look] | None = None  # the latest health check
        # The answers so far to that check.
        self._latest_check_answers: dict[str, NodeStatus | str] = {}
        # The answers of the last poll or check that has ended.
        self._last_full_answers: dict[str, NodeStatus | str] = {}
        self._has_any_answered = False  # some node has answered this process
        self._leader_answered: asyncio.Future[None] | None = None  # done when a leader answers

    def guard(self, client: AsyncClient) -> None:
        """Make another client's requests to a node fail as soon as this observer finds that the
        node does not answer."""
        shardmap.set_guard(client, self._asking.guard)

    # --- reports

    async def look(self) -> ClusterReport:
        """Return a report from a poll that started after this call did."""
        running = self._poll_task
        # A poll that has already sent its requests may return data from before this call.
        if running is not None and self._has_poll_begun:
            await asyncio.wait([running])
            if self._poll_task is running:  # else another caller has started a new poll
                self._start_poll()
        return await self._join_poll()

    async def explained(self) -> ClusterReport:
        """Return a report like `look`, but with findings that are final. A single poll cannot tell
        stuck work from work in progress. So if something seems stuck, poll again a second later and
        compare."""
        report = await self.look()
        while not report.is_sure:  # a report is sure once it has an earlier poll to compare with
            next_poll_at = report.moment.at + APART_S  # a second after that report's poll began
            await asyncio.sleep(next_poll_at - clock())
            report = await self._join_poll()
        return report

    async def _join_poll(self) -> ClusterReport:
        """Return the result of the running poll, or start a new one."""
        if self._poll_task is None or self._poll_task.done():
            self._start_poll()
        assert self._poll_task is not None
        return await asyncio.shield(self._poll_task)  # other callers may wait for it too

    def _start_poll(self) -> None:
        self._has_poll_begun = False
        self._poll_task = asyncio.create_task(self._look())

    async def _look(self) -> ClusterReport:
        """Poll the nodes once: first for their statuses, and then for their statistics."""
        await self._scans.rest()  # the pause that spares the leader after a long scan
        self._has_poll_begun = True
        moment = Moment(at=clock(), time=time.time())  # by the monotonic and by the wall clock
        look = self._absences.add_to(await self._ask_all(answers={}), moment.at)
        answered = look.answered
        self._answered_at |= dict.fromkeys(answered, moment.time)
        leader = ClusterView(look).leader

        # Ask each node for its statistics. Only the leader also scans its queues.
        statistics_requests = []
        outside = []  # the addresses of nodes that belong to no cluster yet
        for address, status in answered.items():
            if status is leader:
                statistics_requests.append(self._scans.of_leader(address, status.term, moment.at))
            else:
                statistics_requests.append(self._scans.without_queues(address))
            if status.role in ("founding", "joining"):
                outside.append(address)
        replies, reasons = await asyncio.gather(
            asyncio.gather(*statistics_requests),
            asyncio.gather(*map(self._asking.reason, outside)),
        )

        replies_by_address = {}
        statistics = {}
        memory = {}
        for address, reply in zip(answered, replies, strict=True):
            if reply is None:
                continue
            replies_by_address[address] = reply
            node_statistics = reply.told
            statistics[address] = node_statistics
            memory_use = why.memory_of(node_statistics)  # as `raftnet why` reads it
            if memory_use:
                memory[address] = memory_use
        look = look._replace(
            said=dict(zip(outside, reasons, strict=True)),  # what those nodes are waiting for
            statistics=statistics,
            memory=memory,
            limits={address: stats.limits for address, stats in statistics.items()},
            # Each node's statistics of a few minutes ago, from which recent counts are computed.
            baselines=self._baselines.advance(moment.at, statistics),
        )
        # Only the nodes of a shard report the number "shard". Unless some node's statistics lack
        # it, the cluster may have become a shard, so its view has to be read again.
        if not self.shard and all("shard" in stats.numbers for stats in statistics.values()):
            self._asking.views.clear()
            if statistics:
                self._start_check()  # it reads the view in the background

        counters = None
        for address, node_statistics in statistics.items():
            if answered[address] is leader:
                counters = replies_by_address[address].counters
                if key_count(node_statistics):  # pools publish their figures as keys
                    look = look._replace(figures=await self.figures(address, _FIGURES_S))
                if may_have_backlogs(node_statistics):  # queues that are stalled or nearly full
                    backlogs = await self._recent_backlogs(address, node_statistics)
                    look = look._replace(backlogs=backlogs)

        earlier_look = None
        earlier = self._looks.before(moment.at)
        if earlier is not None:
            _, earlier_look = earlier
        self._looks.note(moment.at, look)
        return ClusterReport(
            moment, look, earlier_look, statistics, counters, dict(self._answered_at)
        )

    async def figures(self, leader: str, wait_s: float) -> Figures:
        """Return recent figures of the worker pools, which are their statistics about tasks. Waits
        at most `wait_s` for new ones. If they cannot be read, the result's `gaps` say why."""
        result = await self._figures.get(
            lambda: perform(self._client, lambda _: surveys.figures_at(leader)), wait_s
        )
        if isinstance(result, str):
            return Figures(gaps=[surveys.gap(self.shard, result)])
        return result

    async def _recent_backlogs(self, leader: str, statistics: Statistics) -> Backlogs:
        """Return the queues with a backlog that needs attention, from a recent read that all polls
        share. The result is empty if that read failed."""
        result = await self._backlogs.get(
            lambda: perform(self._client, lambda caller: read_backlogs(caller, leader, statistics)),
            _BACKLOGS_S,
        )
        if isinstance(result, str):
            return Backlogs()
        return result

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
        """Return a page of `count` queues, sorted by the column `order`. Raises NoAnswerError if no
        leader answers.

        The names must start with `prefix` and contain `part`. `has_ready` selects queues with ready
        messages, and `after` is the last queue of the previous page. `fold_dead` lists NAME in
        place of its dead-letter queue NAME.dead.

        The result is a JSON object with three fields. "time" is in seconds since 1970. "all_queues"
        has each column's sum over all queues, and also counts the queues. "queues" is the page.
        Each of its rows has the columns of `stats` (peers.md, Queue statistics), and "queue_base64"
        if the name is not UTF-8. A row also has events per second, or null if not known yet:
        "rates" over the last STEADY_S, and "momentary_rates" since the previous query."""
        query = count, order, prefix, part, has_ready, after, fold_dead
        cached = self._cached_queries.pop(query, None) or _CachedQuery()
        self._cached_queries[query] = cached  # the most recently used is last
        if len(self._cached_queries) > _CACHED_QUERIES_MAX:
            self._cached_queries.popitem(last=False)
        if cached.request is None or (cached.request.done() and clock() >= cached.fresh_until):
            cached.request = asyncio.create_task(self._ask_queues(cached, *query))
        moment, counters = await asyncio.shield(cached.request)
        queues = []
        for name, queue in counters.queues.items():
            # Prefer the rates from the regular polls: a new query has no earlier counters yet.
            steady = self._scans.window.rates(name) or cached.steady.rates(name)
            rates = {
                "rates": _rounded(steady),
                "momentary_rates": _rounded(cached.momentary.rates(name)),
            }
            queues.append(
                text_object("queue", name.encode("utf-8", "surrogateescape"))
                | queue.columns()
                | rates
            )
        return {"time": round(moment.time, 3), "queues": queues, "all_queues": counters.sums}

    async def _ask_queues(
        self,
        cached: _CachedQuery,
        count: int,
        order: str,
        prefix: str,
        part: str,
        has_ready: bool,
        after: QueueStatistics | None,
        fold_dead: bool,
    ) -> tuple[Moment, Counters]:
        """Send a query for queues to the leader. Return the time of the query, and the queues'
        counters. The arguments from `count` on select and sort the queues, and are passed on to
        Client.statistics."""
        # Use the known leader if it was confirmed recently. Otherwise have the client find it.
        leader = None
        if clock() - self._leader_confirmed_at <= _LEADER_TRUSTED_S:
            leader = self._leader
        if leader is None and self.has_other_cluster:
            # The client is still bound to a cluster that has left the store, and would find the
            # wrong leader. So poll the nodes.
            leader = ClusterView(await self._ask_all(answers={})).leader
            if leader is None:
                raise NoAnswerError(f"shard {self.shard} has no leader", known=True)
        if leader is None:
            leader = await self._client.leader_status()
        address = leader.address
        moment = Moment(clock(), time.time())
        reply = await self._asking.statistics(
            address,
            count,
            order=order,
            prefix=prefix,
            part=part,
            has_ready=has_ready,
            after=after,
            fold_dead=fold_dead,
        )
        if isinstance(reply, str):
            raise NoAnswerError(reply, known=True)
        # Any query may leave out queues, so a missing queue must not be taken for a new one.
        counters = Counters(reply, moment.at, is_filtered=True)
        cached.steady.add(counters)  # for the average rates
        cached.momentary.add(counters)  # for the rates since the previous query
        now = clock()
        # Reuse the result for a second (APART_S), or longer if the scan was slow.
        cached.fresh_until = now + max(APART_S, rest_s(reply, now - moment.at))
        return moment, counters

    async def every_queue(self, leader: Statistics) -> dict[str, QueueStatistics]:
        """Return the leader's queues by name, or {} if it does not answer. Each reply has a few
        thousand queues, and costs the leader a scan of all queues. Stops once it has EVERY_MAX."""
        by_name: dict[str, QueueStatistics] = {}
        last = None
        while len(by_name) < EVERY_MAX:
            reply = await self._asking.statistics(
                leader.address, EVERY_MAX, order=BY_NAME, after=last
            )
            if isinstance(reply, str):
                return {}
            queues = await asyncio.to_thread(getattr, reply, "queues")  # decoding is slow
            if not queues:
                break
            by_name |= {queue.name: queue for queue in queues}
            last = queues[-1]
        return by_name

    # --- health

    async def health(self) -> Health:
        """Return within a second whether the servers are one cluster, and its leader serves."""
        # Ask the nodes, unless a leader has answered just now and some poll or check has ended.
        if clock() - self._leader_confirmed_at > _LED_S or not self._last_full_answers:
            await self._check()
        answers = self._last_full_answers
        if self._check_task is not None and not self._check_task.done():
            # Add the statuses that the running check has received so far.
            answers = answers | _statuses_in(self._latest_check_answers)
        cluster = ClusterView(self._observed_look(answers))
        if cluster.split_text:  # the servers belong to different clusters
            return Health(serves=False, text=cluster.split_text)

        # A shard serves nothing if it was just restored from a backup, or has left its store.
        view = shards.view_of(cluster)
        if view is not None and (view.is_restored or shards.retired(cluster)):
            # Report the first finding about the shard. Without a leader any finding will do,
            # because nothing serves then.
            reasons = (
                finding.line
                for finding in why.explain(cluster.look)
                if finding.kind.startswith("shard_") or cluster.leader is None
            )
            return Health(serves=False, text=next(reasons))

        # The known leader stays trusted for a few seconds, even if this check has not heard it.
        leader = self._leader
        is_trusted = clock() - self._leader_confirmed_at <= _LEADER_TRUSTED_S
        if leader is not None and leader.founded and is_trusted:
            return Health(serves=True, text=f"{leader.address} leads in term {leader.term}")
        latest_look = self._observed_look(self._latest_check_answers)
        # If a node has ever answered, the cluster exists, and `why` must not advise creating one.
        findings = why.explain(latest_look, has_run=self._has_any_answered)
        return Health(serves=False, text=findings[0].line)

    def _start_check(self) -> asyncio.Task[Look]:
        """Return the running health check, or start a new one."""
        if self._check_task is None or self._check_task.done():
            self._latest_check_answers = {}
            self._check_task = asyncio.create_task(self._ask_all(self._latest_check_answers))
        return self._check_task

    async def _check(self) -> None:
        """Run a health check, and wait for it at most _HEALTH_S. Once a leader has answered, the
        other nodes get only a short time more. The very first check gives them the whole time.

        If all nodes have answered and none is a leader with a quorum, the known leader is
        forgotten."""
        checking = self._start_check()
        if self._leader_answered is None or self._leader_answered.done():
            self._leader_answered = asyncio.get_running_loop().create_future()
        leader_answered = self._leader_answered
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_HEALTH_S):
                either: list[asyncio.Future[Any]] = [checking, leader_answered]
                await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
                other_nodes_wait_s = None  # no limit of its own
                if self._last_full_answers:  # an earlier poll or check has ended
                    other_nodes_wait_s = _OTHER_NODES_WAIT_S
                await asyncio.wait([checking], timeout=other_nodes_wait_s)
        if checking.done() and not leader_answered.done():
            self._leader = None

    async def _ask_all(self, answers: dict[str, NodeStatus | str]) -> Look:
        """Ask all known nodes for their status, and return a look at the observed cluster. Each
        answer is put into `answers` as it arrives, by address."""
        to_ask = self._client.known_nodes
        while to_ask:
            await self._asking.statuses(
                to_ask, answers, lambda address: self._record_status(address, answers)
            )
            look = self._observed_look(answers)
            # If no member of the observed shard has answered, try the shard's addresses in the map.
            # The client may not know them, if the cluster that it first met has left the store.
            to_ask = []
            shard_map = look.store
            if shard_map and look.shard:
                for address in shard_map.shards[look.shard - 1].addresses:
                    if address not in answers and not _has_member_answered(look):
                        to_ask.append(address)
        self._last_full_answers = answers  # for health checks
        self.store.refresh(self._asking)  # reads the other shards' maps in the background
        return look

    def _record_status(self, address: str, answers: dict[str, NodeStatus | str]) -> None:
        """Update the store's map and the known leader from the status that this address has given.
        A health check that waits for a leader is woken."""
        status = answers[address]
        assert isinstance(status, NodeStatus)
        self._has_any_answered = True
        shard_view = self._asking.views.get(status.cluster_id)
        if shard_view:
            self.store.learn(address, status.cluster_id, shard_view)
        is_sharded = any(known.number for known in self._asking.views.values())
        if is_sharded:
            answers_of_observed_shard = self._observed_look(answers).found
            if address not in answers_of_observed_shard:
                return  # the node belongs to another shard
        # Judge this status alone. It yields a `leader` only if the node leads with a quorum.
        only_this_node = Look(servers=[], found={status.address: status})
        leads_with_quorum = ClusterView(only_this_node).leader is not None
        if leads_with_quorum:
            self._leader = status
            self._leader_confirmed_at = clock()
            if self._leader_answered is not None and not self._leader_answered.done():
                self._leader_answered.set_result(None)
        elif self._leader is not None and self._leader.address == status.address:
            self._leader = None

    # --- shards

    def _observed_look(self, answers: dict[str, NodeStatus | str]) -> Look:
        """Return a look with only the answers of the observed cluster, which is the first shard in
        the server list. Also note that shard's number, and which shards are listed."""
        answering_cluster_ids = {status.cluster_id for status in _statuses_in(answers).values()}
        # `_asking` keeps the views of earlier polls too. Only a cluster that has answered this
        # time may count as running, and a view would make it count so.
        views = {
            cluster_id: view
            for cluster_id, view in self._asking.views.items()
            if cluster_id in answering_cluster_ids
        }
        # Split the answers by shard, in the order of the server list.
        whole_look = Look(
            self._client.servers,
            answers,
            has_credential=bool(self._client.endpoint.credentials),
            store=self.store.map,
            views=views,
        )
        shard_looks = storeview.split(whole_look)
        self.shard = shard_looks[0].shard
        self._listed_shards = {look.shard for look in shard_looks}
        return shard_looks[0]

    async def locate(self) -> bool:
        """Find out again which shards the servers are. Returns whether any node answered."""
        self._asking.views.clear()
        return bool((await self._ask_all(answers={})).answered)

    @property
    def has_other_cluster(self) -> bool:
        """Whether the observer's client is bound to a different cluster than the observed shard. A
        client stays bound to the cluster that it first met, even if that cluster is removed from
        the store or replaced by a backup."""
        shard_map = self.store.map
        is_in_map = shard_map is not None and 0 < self.shard <= len(shard_map.shards)
        if not is_in_map:  # the observed cluster is unsharded, or the map does not list it yet
            return False
        shard_of_client = shardmap.home_of(self._client)  # 0 if its cluster is not in the map
        return self.shard != shard_of_client

    @property
    def other_shards(self) -> set[int]:
        """The numbers of the shards in the server list, without the observed one. If all listed
        shards were removed, the store's remaining shards are used instead."""
        if not self.store.map:
            return set()
        in_use = set(self.store.map.in_use())
        listed_in_use = self._listed_shards & in_use
        return (listed_in_use or in_use) - {self.shard}

    @property
    def is_split(self) -> bool:
        """Whether the server list names clusters that do not belong together, such as a cluster
        outside the store. Only then does a ClusterView have a `split_text`."""
        return bool(ClusterView(self._observed_look(self._last_full_answers)).split_text)
