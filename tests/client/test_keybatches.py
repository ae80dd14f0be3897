"""`kv.update` and `kv.clear` need few requests, and otherwise act like a loop over the keys."""

import itertools
import sys
import unittest
from unittest import mock

from raftnet.client import Client, MalformedError, NoAnswerError, RefusedError
from raftnet.errors import ErrorCode
from raftnet.tasks.testing.memory import MemoryClient
from tests.support.stores import WAIT_S
from tools.processes import LocalCluster

MIB = 1 << 20


class OnlyKeys:
    """Not a Mapping, but `dict.update` takes it."""

    def keys(self):
        return ["a", "b"]

    def __getitem__(self, key):
        return key.upper()


class KeyBatchesTest(unittest.TestCase):
    def setUp(self):
        self.client = self.enterContext(MemoryClient())
        self.kv = self.client.kv
        self.send = self.enterContext(
            mock.patch.object(self.client, "_send", wraps=self.client._send)
        )

    def test_a_request_has_a_thousand_keys(self):
        keys = {f"{number:0255}": "v" for number in range(2_001)}
        self.kv.update(keys)
        self.assertEqual((self.send.call_count, dict(self.kv.items())), (3, keys))
        self.kv.clear()
        self.assertEqual((self.send.call_count, list(self.kv)), (6, []))

    def test_nothing_needs_no_request(self):
        self.kv.update()
        self.kv.clear()
        self.send.assert_not_called()

    def test_large_values_fit_into_requests(self):
        sizes = [MIB, MIB, 0, MIB // 2, MIB // 3, MIB, 1]
        self.kv.update((str(number), b"x" * size) for number, size in enumerate(sizes))
        self.assertEqual([len(value) for value in self.kv.values()], sizes)
        self.assertLess(self.send.call_count, len(sizes))

    def test_each_input_of_a_dict(self):
        other = self.enterContext(MemoryClient()).kv
        other["far"] = "away"
        for source in ({"a": "1"}, [("a", "1"), ["b", "2"], "a3"], OnlyKeys(), other, ()):
            expected = {}
            expected.update(source, b="named", other="o", self="s")
            self.kv.clear()
            self.kv.update(source, b="named", other="o", self="s")
            self.assertEqual(dict(self.kv), expected)

    def test_an_error_leaves_the_earlier_keys_set_and_is_that_of_a_single_write(self):
        self.client.queue("shop").enqueue("m")
        before = [(f"a{number}", "v") for number in range(7)]
        for key, value in (
            ("", "v"),
            (5, "v"),
            ("k", 5),
            ("k", "x" * 2 * MIB),
            ("shop/jobs/1", ""),
        ):
            with self.assertRaises((MalformedError, RefusedError)) as single:
                self.kv[key] = value
            with self.assertRaises(type(single.exception)) as bulk:
                self.kv.update([*before, (key, value), ("z", "v")])
            self.assertEqual(str(bulk.exception), str(single.exception))
            self.assertEqual(list(self.kv.items()), before)
            self.kv.clear()

    def test_an_error_of_the_input_leaves_the_earlier_keys_set(self):
        with self.assertRaisesRegex(MalformedError, "a key and its value"):
            self.kv.update([("a", "1"), ("b", "2"), ("no pair",), ("c", "3")])
        self.assertEqual(list(self.kv), ["a", "b"])

    def test_a_failure_that_no_key_causes_is_not_repeated(self):
        for error in (
            NoAnswerError("no leader", known=False),
            RefusedError(ErrorCode.UNAUTHENTICATED, "wrong secret"),
        ):
            self.send.reset_mock()
            self.send.side_effect = error
            with self.assertRaises(type(error)):
                self.kv.update((str(number), "v") for number in range(1_500))
            self.assertEqual(self.send.call_count, 1)


@unittest.skipUnless(sys.platform == "linux", "the memory limit is enforced only on Linux")
class FullMemoryTest(unittest.TestCase):
    def test_an_update_stops_at_the_limit_and_clear_still_works(self):
        cluster = self.enterContext(LocalCluster(1, arguments=["--memory", "64M"])).start(WAIT_S)
        kv = self.enterContext(Client(cluster.addresses, WAIT_S)).kv
        with self.assertRaises(RefusedError) as refused:
            kv.update((f"{number:06}", bytes(50_000)) for number in itertools.count())
        self.assertEqual(refused.exception.code, ErrorCode.FULL)
        keys = list(kv)
        self.assertGreater(len(keys), 20)
        self.assertEqual(keys, [f"{number:06}" for number in range(len(keys))])
        kv.clear()
        self.assertFalse(kv)
