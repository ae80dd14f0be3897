"""A web process whose nodes fall silent, are busy, or are far away.

Every wait that must not happen is made endless, so that the test would hang instead of being slow.
"""

import asyncio
import threading
from unittest import mock

from raftnet.client import AsyncClient
from raftnet.errors import NoAnswerError
from raftnet.web.api.api import Api
from raftnet.web.api.routes import Router
from raftnet.web.api.table import ROUTES
from raftnet.web.dashboard.routes import ROUTES as PAGE_ROUTES
from raftnet.web.dashboard.stream import Stream
from raftnet.web.observer import asking, contact, scans
from raftnet.web.service import Service
from raftnet.wire.auth import ROOT_GRANT
from raftnet.wire.frames import Kind
from tests.support.fakenode import SILENT_AFTER
from tests.support.silentnodes import SilentNodes
from tests.web.api.asking import LIMIT_S, ApiCase

ENDLESS_S = 10_000.0
JOBS = b'raftnet_queue_messages{queue="jobs",state="ready"} 5'


class SilenceTest(ApiCase):
    def setUp(self):
        self.nodes = SilentNodes(self)
        self.leader, self.second, self.third = self.nodes.addresses
        self.set(asking, _PAGE_S=ENDLESS_S)
        self.set(scans, _WAIT_S=ENDLESS_S)
        self.set(contact, NODE_S=0.1, _LATE_S=ENDLESS_S)

    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        client = await self.enterAsyncContext(AsyncClient(self.nodes.addresses, ENDLESS_S))
        self.service = Service(client)
        self.observer = self.service.observer
        self.api = Api(self.service, Router((*ROUTES, *PAGE_ROUTES)))

    def set(self, module, **values):
        self.enterContext(mock.patch.multiple(module, **values))

    async def get(self, target, **headers):
        return await asyncio.wait_for(super().get(target, **headers), LIMIT_S)

    async def look(self):
        return await asyncio.wait_for(self.observer.look(), LIMIT_S)

    async def answering(self):
        return set((await self.look()).look.answered)

    async def test_the_leader_falls_silent_between_its_status_and_its_queues(self):
        self.nodes.on_scan = self.nodes.freeze
        during = await self.get("/metrics")
        self.assertEqual(during.status, 200)
        self.assertIn(self.second.encode(), during.body)
        self.assertNotIn(JOBS, during.body)
        self.nodes.on_scan = lambda _: None
        self.nodes.cluster.leader = self.second
        self.assertIn(JOBS, (await self.get("/metrics")).body)
        self.assertEqual(self.nodes.scans_asked, {self.leader: 1, self.second: 1})
        self.assertEqual(
            (await self.get("/healthz")).body, f"{self.second} leads in term 3\n".encode()
        )

    async def test_the_leader_falls_silent_during_a_scrape_of_all_queues(self):
        def freeze_in_second_scan(address):
            if self.nodes.scans_asked[address] == 2:
                self.nodes.freeze(address)

        self.nodes.on_scan = freeze_in_second_scan
        self.assertEqual((await self.get("/metrics?queues=all")).status, 200)
        self.assertEqual(self.nodes.scans_asked, {self.leader: 2})

    async def test_views_and_reads_do_not_wait_for_a_silent_leader(self):
        page = self.service.page = Stream(self.observer, None, False)
        self.addCleanup(page.rings.close)
        page.newest = mock.AsyncMock(return_value=await self.look())  # it has not noticed
        self.nodes.freeze(self.leader)
        for kind in (Kind.READ, Kind.SURVEY):
            self.nodes.cluster.nodes[0].handlers[kind] = lambda _: SILENT_AFTER
        for target in (
            "/page/queues",
            "/page/queues/jobs",
            "/page/queues/jobs/groups",
            "/page/keys",
            f"/kv/a?node={self.leader}",
        ):
            with self.subTest(target):
                answer = await self.get(target)
                self.assertEqual(answer.status, 503)
                self.assertIn(f"{self.leader}: no reply within", answer.detail)

    async def test_tokens_share_the_knowledge_of_a_silent_node(self):
        self.nodes.freeze(self.third)
        await self.look()
        async with AsyncClient(self.nodes.addresses, ENDLESS_S) as client:
            self.service.for_token(client, ROOT_GRANT, "")
            with self.assertRaises(NoAnswerError):
                await asyncio.wait_for(client.statistics(self.third), LIMIT_S)
        self.assertEqual(self.nodes.statuses_asked[self.third], 1)

    async def test_a_busy_leader_gets_its_time(self):
        probes = threading.Semaphore(0)
        self.nodes.on_status = lambda address: address == self.leader and probes.release()
        self.nodes.on_scan = lambda _: [probes.acquire(timeout=LIMIT_S) for _ in range(8)]
        self.assertIn(JOBS, (await self.get("/metrics")).body)
        self.assertGreaterEqual(self.nodes.statuses_asked[self.leader], 8)

    async def test_polls_do_not_wait_again_for_a_silent_node(self):
        now = 0.0
        self.set(contact, clock=lambda: now, _AGAIN_S=2 * ENDLESS_S)
        self.nodes.freeze(self.third)  # the leader still reaches it
        await self.look()
        self.set(contact, NODE_S=ENDLESS_S)
        now += ENDLESS_S
        for _ in range(3):
            self.assertEqual(await self.answering(), {self.leader, self.second})
        self.assertEqual(self.nodes.statuses_asked[self.third], 1)
        now += ENDLESS_S
        await self.look()
        self.assertEqual(self.nodes.statuses_asked[self.third], 2, "a packet may have been lost")
        self.nodes.resume(self.third)
        self.assertEqual(await self.answering(), set(self.nodes.addresses))

    async def test_a_pause_does_not_make_a_node_count_as_far(self):
        await self.look()
        self.nodes.freeze(self.third)
        await self.look()
        self.nodes.resume(self.third)
        self.assertIn(self.third, await self.answering())
        limit_s = self.observer._asking.limit_s(self.third)
        self.assertLess(limit_s, contact._ROUND_TRIPS * contact.NODE_S)

    async def test_the_first_poll_does_not_wait_for_a_node_that_the_leader_gave_up(self):
        self.set(contact, NODE_S=ENDLESS_S)
        self.nodes.unreachable.add(self.third)
        self.nodes.freeze(self.third)
        self.assertEqual(await self.answering(), {self.leader, self.second})

    async def test_a_node_that_only_the_leader_misses_is_shown(self):
        self.nodes.unreachable.add(self.third)
        self.assertEqual(await self.answering(), set(self.nodes.addresses))

    async def test_far_nodes_are_shown_after_their_first_answer(self):
        self.nodes.delays_s = dict.fromkeys(self.nodes.addresses, 0.2)
        self.assertEqual(await self.answering(), set())
        async with asyncio.timeout(LIMIT_S):
            while len(await self.answering()) < 3:
                pass
        self.assertIn(JOBS, (await self.get("/metrics")).body)
        self.nodes.statuses_asked.clear()
        await self.service.client.statistics(self.second)
        self.assertEqual(self.nodes.statuses_asked, {}, "its usual delay needs no probe")

    def make_scans_slow(self):
        """Let each scan take a second on the clock of scans.py, which otherwise stands still."""
        self.now = 0.0

        def scan(_):
            self.now += 1.0

        self.set(scans, clock=lambda: self.now, _WAIT_S=2.0)
        self.nodes.on_scan = scan

    async def test_scrapes_use_the_previous_scan_during_a_long_pause(self):
        self.make_scans_slow()
        self.nodes.queue_count = 500_000
        for _ in range(3):
            self.assertIn(JOBS, (await self.get("/metrics")).body)
        self.assertEqual(self.nodes.scans_asked, {self.leader: 1})
        self.assertEqual(self.nodes.statuses_asked[self.second], 3)
        self.now += 10.0
        await self.look()
        self.nodes.cluster.leader = self.second
        await self.look()
        self.assertEqual(self.nodes.scans_asked, {self.leader: 2, self.second: 1})

    async def test_no_pause_follows_a_slow_scan_of_few_queues(self):
        self.make_scans_slow()
        for _ in range(3):
            await self.look()
        self.assertEqual(self.nodes.scans_asked, {self.leader: 3})

    async def test_polls_continue_during_a_long_scan_and_get_its_result_later(self):
        self.set(scans, _WAIT_S=0.0)
        may_end = threading.Event()
        self.addCleanup(may_end.set)
        self.nodes.on_scan = lambda _: may_end.wait()
        for _ in range(3):
            report = await self.look()
            self.assertEqual((report.leader.address, report.queues), (self.leader, None))
        self.assertEqual(self.nodes.scans_asked, {self.leader: 1})
        self.set(scans, _WAIT_S=ENDLESS_S)
        may_end.set()
        self.assertEqual(list((await self.look()).queues.queues), ["jobs"])
