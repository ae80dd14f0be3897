"""Lists of servers that name several shards, and clients of a store while one shard is away."""

import asyncio
import contextlib
import pickle
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import patch

from raftnet import shards
from raftnet.client import AsyncClient, Client, NoAnswerError, Outcome, RefusedError
from raftnet.client.blocking.connection import Connection
from raftnet.client.calls import consuming, routing
from raftnet.client.core import liveness
from raftnet.client.core.clocks import clock
from raftnet.client.core.resume import Resumed
from raftnet.errors import ErrorCode
from raftnet.wire.greeting import Sharding
from raftnet.wire.slots import shard_of_session
from tests.support import forks, launch
from tests.support.secretfiles import secret_file
from tests.support.stores import WAIT_S, StoreCase, clusters_of, store_of
from tools.processes import HOST, LocalCluster, free_ports, wait_until

HANG_S = 20.0  # a call that waits for a shard that is away fails after this time


def setUpModule():
    forks.instead_of_starts()


@contextlib.contextmanager
def killed(cluster):
    cluster.kill()
    try:
        yield
    finally:
        cluster.start(WAIT_S)


@contextlib.contextmanager
def suspended(cluster):
    for node in cluster.nodes:
        node.suspend()
    try:
        yield
    finally:
        for node in cluster.nodes:
            node.resume()


class Case(StoreCase):
    def connect(self, servers, timeout_s=HANG_S, **options):
        return self.enterContext(Client(servers, timeout_s, **options))

    def asynchronous(self, servers):
        """Return an AsyncClient, and a function that runs its calls."""
        run = self.enterContext(asyncio.Runner()).run
        client = AsyncClient(servers, HANG_S)
        self.addCleanup(lambda: run(client.close()))

        async def awaited(call):
            return await call()

        return client, lambda call: run(awaited(call))


class ThreeShardsTest(Case):
    """The root `N` is on shard N."""

    @classmethod
    def setUpClass(cls):
        cls.clusters = cls.enterClassContext(store_of(3))
        cls.servers = [cluster.addresses[0] for cluster in cls.clusters]
        with Client(cls.clusters[0].endpoint, WAIT_S) as client:
            for number in (1, 2, 3):
                shards.move(client, [b"%d" % number], number)

    def test_new_clients_need_only_one_listed_shard(self):
        servers = self.servers[:2]
        with killed(self.clusters[0]):
            for root in "23":
                self.connect(servers).kv_put(f"{root}/key", "v")
                self.assertEqual(self.connect(servers).kv_get(f"{root}/key").text, "v")
                self.assertEqual(len(list(self.connect(servers).kv_list(f"{root}/key"))), 1)
                ids = list(self.connect(servers).queue(f"{root}/new").enqueue_stream(["a", "b"]))
                self.assertEqual(len(ids), 2)
                with self.connect(servers).watch(queue=f"{root}/new") as watching:
                    self.assertEqual(watching.take(HANG_S).version, 2)
            self.assertEqual(launch.mqclient(servers, "dequeue", "-q", "3/new").stdout, "a\n")

    def test_new_asyncio_clients_do_too(self):
        async def run():
            async with contextlib.AsyncExitStack() as stack:
                one, two, three = [
                    await stack.enter_async_context(AsyncClient(self.servers[:2], HANG_S))
                    for _ in range(3)
                ]
                watching = stack.enter_context(contextlib.closing(three.watch(queue="3/async")))
                await asyncio.gather(
                    one.kv_put("2/async", "v"),
                    one.kv_get("3/async"),
                    two.queue("3/async").enqueue_many(["a", "b"]),
                    anext(watching),
                )
                self.assertEqual((await three.queue("3/async").size()).messages, 2)

        with suspended(self.clusters[0]):
            asyncio.run(run())

    def test_a_client_has_the_map_before_it_needs_it_and_passes_it_on(self):
        client = self.connect(self.servers[:1])
        client.kv_put("1/key", "v")
        self.assertEqual([client.shard_of(root) for root in (b"1", b"2", b"3")], [1, 2, 3])
        endpoint = pickle.loads(pickle.dumps(client.store_endpoint))
        with killed(self.clusters[0]):
            client.kv_put("2/passed", "v")
            self.assertEqual(self.connect(endpoint).kv_get("2/passed").text, "v")

    def test_the_first_request_can_be_resumed_with_another_list(self):
        client = self.connect(self.servers)
        message_id = client.queue("1/resumed").enqueue("once")
        client.keep_replies()
        session, sequence, number = client.resume_token.split(":")
        self.assertEqual(shard_of_session(Resumed.from_token(client.resume_token).session_id), 1)
        other = self.connect(
            self.servers[1:], resume=(bytes.fromhex(session), int(sequence), int(number, 16))
        )
        self.assertEqual(other.queue("1/resumed").enqueue("once"), message_id)

    def test_commands_for_one_cluster_concern_the_first_address(self):
        first, second, third = self.servers
        client = self.connect([second, first])
        self.assertEqual([member.address for member in client.members()], [second])
        self.assertEqual(client.known_nodes, [second])
        with client.watch(queue="3", local=third) as watching:
            self.assertEqual(watching.take(HANG_S).version, 0)
        for change in (lambda: client.add(first), lambda: client.set_members([first])):
            with self.assertRaisesRegex(RefusedError, f"{first} is a node of shard 1, but"):
                change()
        with killed(self.clusters[1]), self.assertRaisesRegex(NoAnswerError, second):
            self.connect([second, first], 0.5).members()

    def test_changes_and_snapshots_refuse_a_first_address_of_an_unknown_shard(self):
        unknown = f"{HOST}:{free_ports(1)[0]}"
        client = self.connect([unknown, self.servers[1]])
        for command in (lambda: client.transfer(self.servers[1]), client.snapshot):
            with self.assertRaisesRegex(RefusedError, f"{unknown} is not known as a node of shard"):
                command()
        self.assertTrue(self.connect([self.servers[1].replace(HOST, "localhost")]).snapshot())

    def test_other_clusters_and_stores_are_strangers(self):
        with clusters_of(2) as (other, its_second):
            self.connect([*other.addresses, *self.servers[::-1]]).kv_put(
                "1/key", "past an empty node"
            )
            self.assertEqual(self.client.kv_get("1/key").value, b"past an empty node")
            self.connect(other.addresses).kv_put("own", "v")
            for is_store in (False, True):
                if is_store:
                    shards.add(self.connect(other.addresses), its_second.addresses)
                client = self.connect([self.servers[0], *other.addresses])
                client.kv_put("1/key", "v")
                with killed(self.clusters[0]), self.assertRaises(RefusedError) as raised:
                    client.kv_get("1/key")
                self.assertEqual(raised.exception.code, ErrorCode.WRONG_CLUSTER)

    def leased(self, name):
        """Return the receipts of two messages on each shard, in mixed order."""
        queues = [self.client.queue(f"{root}/{name}") for root in "123123"]
        for queue in queues:
            queue.enqueue("m")
        return [str(queue.dequeue(lease_s=600).receipt) for queue in queues]

    def test_receipts_of_healthy_shards_are_settled_at_once(self):
        client, run = self.asynchronous(self.servers[1:])
        for name, ack in (
            ("blocking", self.connect(self.servers[1:]).ack),
            ("asyncio", lambda receipts: run(lambda: client.ack(receipts))),
        ):
            receipts = self.leased(name)
            self.client.ack(receipts[4])
            with self.subTest(name), ThreadPoolExecutor() as threads:
                with suspended(self.clusters[0]):
                    acking = threads.submit(ack, receipts)
                    for queue in (self.client.queue(f"{root}/{name}") for root in "23"):
                        wait_until(lambda queue=queue: not queue.describe().leased, HANG_S, "acks")
                self.assertEqual(
                    acking.result(), [Outcome.DONE] * 4 + [Outcome.STALE, Outcome.DONE]
                )

    def test_an_ack_that_misses_a_shard_says_so(self):
        receipts, client = self.leased("partly"), self.connect(self.servers[1:], 1)
        with killed(self.clusters[0]), self.assertRaisesRegex(NoAnswerError, "some of the rec"):
            client.ack(receipts)
        self.assertEqual(
            self.client.ack(receipts), [Outcome.DONE, Outcome.STALE, Outcome.STALE] * 2
        )

    def test_a_job_does_not_wait_for_the_acks_of_another_shard(self):
        client = self.connect(self.servers[:1])
        client.queue("1/loop").enqueue("m")
        with (
            patch.object(consuming, "QUICK_S", WAIT_S),
            contextlib.closing(iter(client.queue("1/loop").consume(lease_s=600))) as loop,
        ):
            message = next(loop)
            with suspended(self.clusters[0]):
                with message:  # sends the acknowledgement, and does not wait for it
                    pass
                client.kv_put("2/loop", "v")
                self.assertEqual(client.kv_get("2/loop").text, "v")

    def test_closing_ends_the_sessions_of_healthy_shards(self):
        client, (other, run) = self.connect(self.servers), self.asynchronous(self.servers)
        for root in "123":
            client.kv_put(root, "v")
            run(lambda root=root: other.kv_put(root, "v"))
        (node,) = self.clusters[2].nodes
        with suspended(self.clusters[0]), suspended(self.clusters[1]):
            for close in (client.close, lambda: run(other.close)):
                before = node.status().last_index
                close()
                wait_until(lambda before=before: node.status().last_index > before, HANG_S, "CLOSE")

    def test_a_listing_names_the_shard_that_it_lacks(self):
        client, run = self.asynchronous(self.servers)
        with (
            killed(self.clusters[1]),
            patch.object(routing, "LISTING_S", 0.3),
            patch.object(routing, "_LISTING_PART", 1_000),
        ):
            for listing in (self.connect(self.servers, 1_000).queues, lambda: run(client.queues)):
                with self.assertRaisesRegex(NoAnswerError, "but shard 2 does not answer"):
                    listing()

    def test_a_suspended_shard_does_not_slow_the_detection_of_other_failures(self):
        self.client.kv_get("2")
        home, other = map(self.client._routes.nodes_of, (1, 2))
        home.timeouts.too_late(self.servers[0])
        self.assertLess(other.timeouts.answer_s(""), home.timeouts.answer_s(""))


class FailoverTest(Case):
    def setUp(self):
        self.first = self.enterContext(LocalCluster(3, status_s=WAIT_S)).start(WAIT_S)
        (self.second,) = self.enterContext(clusters_of(1))
        shards.add(self.connect(self.first.addresses), self.second.addresses)

    def test_a_list_of_two_shards_survives_a_failover(self):
        leader = self.first.leader(WAIT_S)
        servers = [leader.address, *self.second.addresses]
        client, (other, run) = self.connect(servers), self.asynchronous(servers)
        client.kv_put("key", "before")
        run(lambda: other.kv_get("key"))
        with client.watch("key") as watching:
            self.assertEqual(watching.take(HANG_S).text, "before")
            leader.kill()
            run(lambda: other.kv_put("key", "after"))
            self.assertEqual(watching.take(HANG_S).text, "after")
        for each in (client, self.connect(servers)):
            self.assertEqual((each.kv_get("key").text, len(each.members())), ("after", 3))

        self.first.kill()
        leader.start().wait_ready(WAIT_S)  # alone, it cannot apply its log
        with contextlib.closing(Connection(leader.endpoint, clock() + WAIT_S)) as connection:
            self.assertEqual(connection.sharding, Sharding.UNKNOWN)


class RemovedShardTest(Case):
    def setUp(self):
        self.clusters = self.enterContext(clusters_of(2))
        super().setUp()

    def add(self):
        shards.add(self.operator, self.clusters[1].addresses)
        self.put(2, "q")

    def test_a_client_notices_that_its_cluster_became_a_shard(self):
        with patch.object(liveness, "REFRESH_S", 0), patch.object(liveness, "REFRESH_S_FIRST", 0):
            client = self.connect(self.clusters[0].addresses)
            client.kv_put("stays", "v")
            self.add()
            wait_until(lambda: client.kv_put("stays", "v") and client.shard_map, HANG_S, "the map")
        self.clusters[0].kill()
        client.queue("q").enqueue("m")

    def test_idle_clients_go_to_the_new_owner(self):
        self.add()
        servers = self.clusters[1].addresses
        clients = [self.connect(servers) for _ in range(5)]
        other, run = self.asynchronous(servers)
        job = clients[4].queue("q/jobs").submit("job")
        for client in clients:
            client.queue("q").enqueue("before")
        run(lambda: other.queue("q").size())
        shards.remove(self.operator, 2)
        self.clusters[1].stop()
        self.operator.queue("q/jobs").dequeue(lease_s=600).ack(result="done")

        def watch():
            with clients[3].watch(queue="q") as watching:
                return watching.take(HANG_S).type

        async def enqueue():
            await other.queue("q").size()  # the loop was not running when the shard stopped
            return await other.queue("q").enqueue("after")

        with ThreadPoolExecutor(6) as threads:
            found = [
                each.result()
                for each in list(
                    map(
                        threads.submit,
                        (
                            lambda: clients[0].queue("q").enqueue("after"),
                            lambda: run(enqueue),
                            lambda: clients[1].queue("q").enqueue_many(["after"]),
                            lambda: clients[2].queue("q").peek()[0].text,
                            watch,
                            lambda: job.result(HANG_S),
                        ),
                    )
                )
            ]
        self.assertEqual(found[3:], ["before", "size", "done"])
        self.assertEqual(self.operator.queue("q").size().messages, 8)

    def test_only_a_command_that_was_never_sent_leaves_a_silent_shard(self):
        self.add()
        unsure, idle = self.connect(self.clusters[0].addresses, 2), self.client
        other, run = self.asynchronous(self.clusters[0].addresses)
        for client in (unsure, idle):
            client.queue("q").enqueue("before")
        run(lambda: other.queue("q").size())
        shards.remove(self.operator, 2)

        async def idle_for_a_while():
            while any(link._timer for link in other._links.by_nodes.values()):
                await asyncio.sleep(0.01)

        with suspended(self.clusters[1]), ThreadPoolExecutor() as threads:
            with self.assertRaises(NoAnswerError) as raised:
                unsure.queue("q").enqueue("unknown")
            self.assertFalse(raised.exception.known)
            with patch.object(liveness, "IDLE_S", -liveness.REFRESH_S):
                run(idle_for_a_while)
                enqueued = threads.submit(run, lambda: other.queue("q").enqueue("idle"))
                idle.queue("q").enqueue("idle")
                enqueued.result()
        self.assertEqual(
            [each.text for each in self.operator.queue("q").dequeue_many(9)],
            ["before", "before", "idle", "idle"],
        )


class LostShardTest(Case):
    """The clients have a token with a prefix, whose names are on shard 2."""

    def setUp(self):
        self.clusters = self.enterContext(store_of(2, secret=secret_file()))
        super().setUp()
        self.put(2, "q")
        self.url = self.operator.create_token("shop", prefix="q/")

    def test_a_new_client_lists_and_watches_its_prefix(self):
        self.client.kv_put("q/key", "v")
        self.clusters[0].kill()
        self.assertEqual([key for key, *_ in self.connect(self.url).kv_list()], [b"q/key"])
        with self.connect(self.url).watch(prefix="", from_index=1) as watching:
            self.assertEqual([watching.take(HANG_S).type for _ in range(2)], ["gone", "put"])

    def test_calls_that_wait_for_a_shard_learn_that_it_was_given_up(self):
        client, (other, run) = self.connect(self.url, WAIT_S), self.asynchronous(self.url)
        with ThreadPoolExecutor(3) as threads:
            waiting = [
                threads.submit(client.queue("q/jobs").dequeue, WAIT_S),
                threads.submit(run, lambda: other.queue("q/jobs").dequeue(WAIT_S)),
            ]
            wait_until(lambda: self.client.queue("q/jobs").describe().waiting == 2, HANG_S, "both")
            self.clusters[1].kill()
            enqueue = threads.submit(client.queue("q/jobs").enqueue, "m")
            shards.give_up(self.operator, [2], [])
            enqueue.result()
            # The async client waits with a lease, so it knows that it has taken no message.
            outcomes = ("outcome unknown", "no message was dequeued")
            for each, outcome in zip(waiting, outcomes, strict=True):
                self.assertRegex(str(each.exception()), f"{outcome}.*shard 2 was given up")
        self.assertEqual(client.queue("q/jobs").size().messages, 1)


if __name__ == "__main__":
    unittest.main()
