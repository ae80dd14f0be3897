"""Locks, leaderships, keys as a mapping, and watches by name, against a real node."""

import sys
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import raftnet.client
from raftnet.client import (
    Client,
    LockError,
    MalformedError,
    StateRefusedError,
    lockstate,
)
from raftnet.client.calls import locks
from raftnet.wire.operations import Operation
from tests.client import asyncface
from tests.client.clustertime import ClusterTime
from tests.support import forks, timelimits
from tests.support.fakenode import FakeCluster
from tests.thorough import only_thorough
from tools.processes import LocalCluster

_LIMIT_S = 20.0


def setUpModule() -> None:
    """One node for all."""
    forks.instead_of_starts()
    KeysTest.cluster = unittest.enterModuleContext(LocalCluster(1).start())
    unittest.addModuleCleanup(asyncface.end_loop)


class KeysTest(unittest.TestCase):
    """Of a blocking client."""

    cluster: LocalCluster

    @classmethod
    def setUpClass(cls) -> None:
        cls.client = Client(cls.cluster.addresses)
        cls.addClassCleanup(cls.client.close)

    def test_one_at_a_time_with_rising_numbers(self) -> None:
        inside, numbers = [], []

        def work(_: int) -> None:
            with self.client.lock("one") as lock:
                inside.append(1)
                self.assertEqual(len(inside), 1)
                numbers.append(lock.number)
                self.client.execute([{"get": "one"}], when=[lock.condition])
                inside.pop()

        with ThreadPoolExecutor(4) as threads:
            list(threads.map(work, range(12)))
        self.assertEqual(numbers, sorted(set(numbers)))
        self.assertIsNone(self.client.kv_get("one"))

    @mock.patch.object(lockstate, "RENEWALS", 1_000)
    def test_it_is_kept_for_longer_than_its_time_and_told_when_lost(self) -> None:
        cluster = FakeCluster()
        self.addCleanup(cluster.close)
        client = self.enterContext(Client([cluster.node().address]))
        now = ClusterTime(cluster)
        with (
            self.assertRaisesRegex(LockError, "lost before the end of its `with` block"),
            client.lock("kept") as lock,
        ):
            now.let_pass_with(Operation.KV_PUT, 8)
            self.assertTrue(lock.held)
            with self.assertRaisesRegex(LockError, "already holds the lock kept"):
                lock.acquire()
            with (
                self.assertRaisesRegex(LockError, "timed out after 0 s .+ is held by .+"),
                client.lock("kept", wait_s=0),
            ):
                pass
            client.kv_put("kept", "taken away")
            self.assertTrue(lock.lost.wait(_LIMIT_S))
            self.assertFalse(lock.held)
            with self.assertRaises(StateRefusedError):
                client.execute([{"get": "kept"}], when=[lock.condition])
        self.assertEqual(client.kv_get("kept").text, "taken away", "it was not ours any more")

    def test_who_waits_has_it_when_the_owner_dies(self) -> None:
        dead = self.client.lock("dead", ttl_s=1)
        dead.acquire()
        dead._renewing.end()
        with self.client.leadership("dead") as leader:
            self.assertGreater(leader.number, dead.number)
            self.assertFalse(dead.held)
            dead.release()
            self.assertIsNotNone(self.client.kv_get("dead"))

    def test_an_answer_that_was_lost(self) -> None:
        lock = self.client.lock("twice")
        hold = lock._new_claim()
        state = self.client._client_state
        self.assertTrue(self.client._perform(hold.take(state)))
        number = hold.number
        self.assertTrue(self.client._perform(hold.take(state)), "the same owner asks again")
        self.assertEqual(hold.number, number)
        self.client._perform(hold.release())

    def slow_answers(self, *delays_s: float, meanwhile=lambda client, now: None):
        """Return a client whose next puts are answered so late, by the lock's clock."""
        cluster = FakeCluster()
        self.addCleanup(cluster.close)
        address, now = cluster.node().address, ClusterTime(cluster)
        other = self.enterContext(raftnet.client.Client([address]))
        left, passed, put = list(delays_s), [0.0], locks.keys.put

        def slow_put(key, *arguments):
            command = put(key, *arguments)

            def read(status, payload):
                if left:
                    passed[0] += left.pop(0)
                    meanwhile(other, now)
                return command.read(status, payload)

            return command._replace(read=read)

        slow_keys = mock.Mock(put=slow_put, get=locks.keys.get, delete=locks.keys.delete)
        self.enterContext(mock.patch.object(locks, "keys", slow_keys))
        for module in (locks, lockstate):
            self.enterContext(mock.patch.object(module, "clock", lambda: passed[0]))
        return self.enterContext(Client([address]))

    def test_a_lock_that_took_long_to_acquire_is_renewed_before_its_block(self) -> None:
        for take in ("lock", "leadership"):
            for delay_s in (20, 75, 400):
                client = self.slow_answers(delay_s)
                with (
                    self.subTest(take=take, delay_s=delay_s),
                    getattr(client, take)("slow", ttl_s=100) as lock,
                ):
                    self.assertEqual(lock._claim.sure_until - locks.clock(), 100)
                    self.assertTrue(lock.held)
                    self.assertEqual(client.kv_get("slow").version, lock.number + 1)
                self.doCleanups()

    def test_a_lock_that_expired_before_its_answer_came_is_taken_again(self) -> None:
        numbers = []

        def another_has_it_for_a_while(other, now):
            now.let_pass(200)
            with other.lock("slow") as lock:
                numbers.append(lock.number)

        client = self.slow_answers(200, meanwhile=another_has_it_for_a_while)
        with client.lock("slow", ttl_s=100) as lock:
            self.assertGreater(lock.number, numbers[0])
            client.execute([{"get": "slow"}], when=[lock.condition])

    def test_a_lock_that_another_took_before_its_answer_came_is_not_entered(self) -> None:
        def another_takes_it(other, now):
            now.let_pass(200)
            other.kv_put("slow", "another", ttl_s=100, condition={"absent": True})

        client = self.slow_answers(200, meanwhile=another_takes_it)
        self.assertFalse(client.lock("slow", ttl_s=100, wait_s=0).acquire())
        self.assertEqual(client.kv_get("slow").text, "another")

    def test_a_slow_network_needs_twice_its_round_trip_as_time_to_live(self) -> None:
        client = self.slow_answers(*[40] * 20)
        with client.lock("slow", ttl_s=100) as lock:
            self.assertTrue(lock.held)
        with self.assertRaisesRegex(LockError, "ttl_s 70 is too short .* increase ttl_s"):
            client.lock("slow", ttl_s=70).acquire()
        self.assertIsNone(client.kv_get("slow"))

    def test_what_is_no_lock(self) -> None:
        self.client.kv_put("data", "1")
        with self.assertRaisesRegex(LockError, "without a time to live"), self.client.lock("data"):
            pass
        for wrong in ({"ttl_s": 0}, {"ttl_s": -1}, {"wait_s": "x"}):
            with self.subTest(wrong), self.assertRaises(MalformedError):
                self.client.lock("x", **wrong)

    def test_a_mapping(self) -> None:
        kv = self.client.kv
        kv.clear()
        self.assertFalse(kv)
        kv["b"] = "2"
        kv.update(a="1", c=b"\xff")
        self.assertEqual(
            (list(kv), len(kv), kv["a"], kv.get("x", "-")), (["a", "b", "c"], 3, "1", "-")
        )
        self.assertEqual(dict(kv), {"a": "1", "b": "2", "c": "\udcff"})
        self.assertEqual(list(kv.values()), ["1", "2", "\udcff"])
        self.assertEqual((kv.setdefault("a", "9"), kv.setdefault("d", "9")), ("1", "9"))
        self.assertEqual((kv.pop("d"), kv.pop("d", None)), ("9", None))
        del kv["c"]
        self.assertEqual(kv, {"a": "1", "b": "2"})
        for wrong in (lambda: kv["x"], lambda: kv.pop("x"), lambda: kv.__delitem__("x")):
            with self.assertRaises(KeyError):
                wrong()
        with self.assertRaises(MalformedError):
            kv["x"] = 5

    def test_watches_by_name(self) -> None:
        self.client.kv_put("colour", "blue")
        with self.client.watch("colour") as events:
            self.assertEqual(next(events).text, "blue")
            began = time.monotonic()
            self.assertIsNone(events.take(0.05))
            timelimits.at_most(
                f"{type(self).__name__}: take(0.05) of an idle watch",
                time.monotonic() - began,
                _LIMIT_S / 2,
                "s",
            )
            thread = threading.Thread(target=self.client.kv_put, args=("colour", "red"))
            thread.start()
            self.assertEqual(events.take(_LIMIT_S).text, "red")
            thread.join()
        with self.client.watch(queue="q") as events:
            self.assertEqual(next(events).type, "size")
        for wrong in ({}, {"key": "a", "prefix": "b"}):
            with self.subTest(wrong), self.assertRaisesRegex(MalformedError, "one of key, prefix"):
                self.client.watch(**wrong)


class AsyncKeysTest(asyncface.OnAsyncClient, KeysTest):
    """The same of an AsyncClient."""

    module = sys.modules[__name__]
    test_a_mapping = None  # `kv` is for blocking clients
    test_who_waits_has_it_when_the_owner_dies = only_thorough(
        KeysTest.test_who_waits_has_it_when_the_owner_dies
    )


if __name__ == "__main__":
    unittest.main()
