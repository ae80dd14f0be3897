"""Shards that are lost for good, and tokens that only some shards know.

python3 -m unittest tests.cluster.sharding.long_losses
"""

import asyncio
import json
import os
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor

from raftnet import shards
from raftnet.client import (
    AsyncClient,
    Client,
    NoAnswerError,
    Outcome,
    RaftnetError,
    RefusedError,
)
from raftnet.client.calls.operation import Command
from raftnet.errors import ErrorCode
from raftnet.security.credentials import format_url, read_url
from raftnet.wire import moves
from raftnet.wire.shards import set_of
from raftnet.wire.slots import COUNTER_MASK, slot_of
from tests.support import forks, launch
from tests.support.secretfiles import secret_file
from tests.support.stores import WAIT_S, StoreCase, clusters_of, store_of
from tests.workers.pools import PoolCase
from tools.processes import LocalCluster

setUpModule = forks.instead_of_starts


class LossCase(StoreCase):
    """Three shards. Shard N has the queue onN, with one message."""

    secret = ()

    def setUp(self):
        self.options = {"secret": self.secret[1]} if self.secret else {}
        self.clusters = self.enterContext(store_of(3, **self.options))
        super().setUp()
        for number in (1, 2, 3):
            self.put(number, f"on{number}")
            self.client.queue(f"on{number}").enqueue("first")

    def give_up(self, numbers, *addresses, shard):
        done = launch.mqclient(
            self.clusters[shard - 1].addresses,
            "shards",
            "remove",
            numbers,
            *addresses,
            "--accept-loss",
            *self.secret,
        )
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertIn("make sure that none of its nodes is running", done.stderr)
        return done.stdout

    def slots(self, shard):
        rows = json.loads(self.succeeds("shards", "--json", *self.secret, shard=shard))["shards"]
        return {row["number"]: row["slots"] for row in rows}

    def backup(self, number):
        path = os.path.join(self.enterContext(tempfile.TemporaryDirectory()), "backup")
        self.succeeds("backup", path, "--shard", number, *self.secret, shard=number)
        return path

    def restore(self, number, path):
        self.clusters[number - 1].kill()
        cluster = self.enterContext(
            LocalCluster(1, founders=False, status_s=WAIT_S, **self.options)
        )
        cluster.add(cluster.addresses[0], [cluster.addresses[0], "--restore", path])
        self.clusters[number - 1] = cluster.start(WAIT_S)
        return cluster.addresses[0]


class LossTest(LossCase):
    start_pool, until = PoolCase.start_pool, PoolCase.until

    def test_all_commands_work_again_and_numbers_rise(self):
        queue = self.client.queue("on3")
        last_id = queue.enqueue_batch([b"m"] * 500)[-1]
        old = queue.lease(600, 400)[-1]
        version = [self.client.kv_put("on3", "v") for _ in range(9)][-1]
        self.fails(1, "shard 3 still answers", "shards", "remove", 3, "--accept-loss")
        self.fails(1, "there is no shard 4", "shards", "remove", 4, "--accept-loss")
        self.fails(2, "only --accept-loss", "shards", "remove", "2,3")
        self.clusters[2].kill()
        self.fails(4, "remove 3 --accept-loss", "shards", "remove", 3)

        self.assertRegex(self.give_up(3, shard=2), "shard 1 starts empty in 17[01] slots")
        self.assertEqual(sorted(self.slots(1)), [1, 2])
        self.assertEqual(queue.size().messages, 0)  # this client has the old map
        self.assertGreater(queue.enqueue("new"), last_id)
        self.assertGreater(
            queue.dequeue(lease_s=600).delivery & COUNTER_MASK, old.delivery & COUNTER_MASK
        )
        self.assertGreater(self.client.kv_put("on3", "v"), version)
        self.assertEqual(old.ack(), Outcome.STALE)
        self.assertEqual([name for name, _ in self.client.queues()], ["on1", "on2", "on3"])
        self.assertEqual(self.give_up(3, shard=1), "")
        for words in (["why"], ["shards", "sync"], ["shards", "rebalance"]):
            self.succeeds(*words)

        (stray,) = self.clusters[2].start(WAIT_S).addresses
        before = shards.where(self.new_client(), [b"%d" % each for each in range(3_000)])
        self.fails(1, "was shard 3, which was given up", "shards", "add", stray)
        self.fails(1, "shard 3, which was given up", "shards", "sync", stray)
        for words in (["sync"], ["rebalance"], ["move", "on3", "--to", 1], ["remove", 2]):
            self.fails(1, "shard 3, which was given up", "shards", *words, shard=3)
        self.assertEqual(
            shards.where(self.new_client(), [b"%d" % each for each in range(3_000)]), before
        )
        self.succeeds("shards", "remove", 2)
        self.assertEqual(self.slots(1), {1: 1_024})

    def test_the_target_of_a_move_and_another_shard_are_lost_together(self):
        self.clusters[2].kill()
        self.operator._perform(
            Command(moves.encode_pack(set_of([slot_of(b"on1")]), 3, 0, 1 << 20), lambda *_: None)
        )
        self.clusters[1].kill()
        self.fails(
            4, "needs shard 2.*remove 2,3 --accept-loss", "shards", "remove", 3, "--accept-loss"
        )
        self.assertIn("shard 1 takes back 1 slot", printed := self.give_up("2,3", shard=1))
        self.assertIn("messages may be delivered again", printed)
        self.assertEqual(self.new_client().queue("on1").dequeue().text, "first")
        self.assertEqual(self.slots(1), {1: 1_024})
        self.succeeds("why")

    def test_a_pool_and_a_waiting_call_continue(self):
        def is_drained():
            found = queue.describe()
            return not (found.ready or found.leased)

        queue, self.pools = self.operator.queue("on3/jobs"), []
        self.enterContext(self.assertLogs("raftnet"))
        self.start_pool("tests.cluster.sharding.outagejobs:gated", [queue.name])
        queue.enqueue("")
        self.until(is_drained, "the pool runs the job")
        path = self.backup(2)
        self.clusters[1].kill()
        self.clusters[2].kill()
        with ThreadPoolExecutor() as threads:
            peeked = threads.submit(self.new_client().queue("on2").peek)
            self.give_up(3, self.restore(2, path), shard=1)
            self.assertEqual(peeked.result()[0].text, "first")
        queue.enqueue("")
        self.until(is_drained, "the pool runs a job at the new owner")

    def test_idle_streams_continue_after_a_loss_and_a_restore(self):
        path, texts = self.backup(2), [str(number) for number in range(2_500)]
        self.assertEqual([self.client.shard_of(name) for name in ("on2", "on3", b"on3")], [2, 3, 3])

        async def enqueue():
            async with AsyncClient(self.client.store_endpoint, WAIT_S) as client:
                for name in ("on2", "on3"):
                    self.client.queue(f"{name}/blocking").enqueue_many(["lost"])
                    await client.queue(f"{name}/async").enqueue_many(["lost"])
                stream = self.new_client().queue("on3/open").enqueue_stream(["lost", None, *texts])
                next(stream)
                self.clusters[2].kill()
                await asyncio.to_thread(self.give_up, 3, self.restore(2, path), shard=1)
                ids = {"on3/open": list(stream)}
                for name in ("on2/blocking", "on3/blocking"):
                    ids[name] = self.client.queue(name).enqueue_many(texts)
                for name in ("on2/async", "on3/async"):
                    ids[name] = await client.queue(name).enqueue_many(texts)
                return ids

        for name, ids in asyncio.run(enqueue()).items():
            found = [(each.id, each.text) for each in self.client.queue(name).dequeue_many(9_000)]
            self.assertTrue(found == list(zip(ids, texts, strict=True)), name)

    def test_a_node_without_a_quorum_counts_as_an_answer(self):
        with clusters_of(1, 2) as (fourth,):
            self.succeeds("shards", "add", fourth.addresses[0])
            fourth.nodes[0].kill()
            self.fails(
                1, f"still answers at {fourth.addresses[1]}", "shards", "remove", 4, "--accept-loss"
            )

    def test_another_shard_is_restored(self):
        path = self.backup(2)
        self.clusters[2].kill()
        self.give_up(3, self.restore(2, path), shard=1)
        self.assertEqual(self.succeeds("peek", "-q", "on2"), "first\n")
        address = self.restore(2, path)  # whose map has not heard of the loss
        self.assertIn("starts empty", self.succeeds("shards", "sync", address, "--accept-loss"))
        self.assertEqual(self.succeeds("peek", "-q", "on2"), "first\n")
        self.assertEqual(sum(self.slots(2).values()), 1_024)
        self.succeeds("why")


class TokenTest(LossCase):
    def setUp(self):
        self.secret = "--secret", secret_file()
        super().setUp()

    def valid_on(self, url, *numbers):
        """Return those of these shards that accept the token."""
        found = []
        for number in numbers:
            with Client(
                format_url(self.clusters[number - 1].addresses, read_url(url)[1]), WAIT_S
            ) as client:
                try:
                    client.status(self.clusters[number - 1].addresses[0])
                    found.append(number)
                except RefusedError as error:
                    self.assertEqual(error.code, ErrorCode.UNAUTHENTICATED)
        return found

    def test_shard_1_is_lost_while_the_next_one_is_out_of_date(self):
        kept, revoked = map(self.client.create_token, ("kept", "revoked"))
        self.clusters[1].kill()
        self.assertRaisesRegex(RaftnetError, "shard 2 was not", self.client.revoke_token, "revoked")
        self.assertRaisesRegex(RaftnetError, "shard 2 was not", self.client.create_token, "late")
        late = self.client.token_url("late")
        self.clusters[0].kill()
        self.clusters[1].start(WAIT_S)

        self.give_up(1, shard=3)
        self.assertEqual(
            [self.valid_on(url, 2, 3) for url in (kept, late, revoked)], [[2, 3], [2, 3], []]
        )
        operator = self.new_client(3)
        new = operator.create_token("new", prefix="on")
        self.assertTrue(operator.revoke_token("kept"))
        with clusters_of(1, **self.options) as (fourth,):
            self.clusters.append(fourth)
            self.assertEqual(shards.add(operator, fourth.addresses), (4, []))
            self.assertEqual([self.valid_on(url, 2, 3, 4) for url in (new, kept)], [[2, 3, 4], []])
            self.fails(1, "shard 2 cannot be removed", "shards", "remove", 2, *self.secret, shard=3)
            self.assertEqual(shards.remove(operator, 3), [])
            self.succeeds("why", *self.secret, shard=2)
            with Client(new, WAIT_S) as client:
                self.assertEqual(client.queue("on3").dequeue().text, "first")
                self.assertIsNone(client.queue("on1").dequeue())
            self.clusters[0].start(WAIT_S)
            self.fails(1, "given up", "token", "revoke", "late", *self.secret)
            self.assertEqual(self.valid_on(late, 2, 4), [2, 4])

    def test_a_restore_of_shard_1_keeps_later_changes(self):
        revoked = self.client.create_token("revoked")
        path = self.backup(1)
        self.client.revoke_token("revoked")
        late = self.client.create_token("late")
        self.succeeds("shards", "sync", self.restore(1, path), *self.secret, shard=2)
        self.assertEqual([self.valid_on(url, 1, 2, 3) for url in (revoked, late)], [[], [1, 2, 3]])

    def test_a_token_is_revoked_while_shard_1_is_down(self):
        url = self.client.create_token("leaked")
        self.clusters[0].kill()
        self.assertRaisesRegex(
            NoAnswerError,
            "revoked only on the shards that answer",
            self.new_client(2, 2.0).revoke_token,
            "leaked",
        )
        self.clusters[0].start(WAIT_S)
        self.assertEqual(self.valid_on(url, 1, 2, 3), [1])
        self.succeeds("shards", "sync", *self.secret)
        self.assertEqual(self.valid_on(url, 1, 2, 3), [])

    def test_an_admin_revokes_its_own_token_on_all_shards(self):
        url = self.client.create_token("ops", "admin")
        with Client(url, WAIT_S) as admin:
            self.assertTrue(admin.revoke_token("ops"))
        self.assertEqual(self.valid_on(url, 1, 2, 3), [])

    def test_a_weak_token_is_told_what_sync_needs(self):
        done = launch.mqclient([self.client.create_token("weak")], "shards", "sync")
        self.assertEqual((done.returncode, done.stderr.count("\n")), (1, 1), done.stderr)
        self.assertIn("needs an admin token or the secret file", done.stderr)


if __name__ == "__main__":
    unittest.main()
