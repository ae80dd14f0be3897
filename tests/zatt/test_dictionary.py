"""DistributedDict as a dict, on every Python: against keys in this process, without a node."""

import pickle
import unittest
from collections.abc import Iterator
from datetime import timedelta
from http import HTTPStatus
from unittest import mock

from raftnet.client import KeyItem, StateRefusedError, Status
from raftnet.errors import MalformedError
from raftnet.wire.requests import MemberStatus
from raftnet.zatt import DistributedDict, cluster, refresh_policies
from raftnet.zatt.client.refresh_policies import RefreshPolicyLock, RefreshPolicyTime

MEMBERS = [["127.0.0.1", port] for port in (5254, 5255, 5256)]


class Keys:
    """What a Client does with keys, as far as dictionaries ask for it."""

    def __init__(self) -> None:
        self.items: dict[bytes, KeyItem] = {}
        self.changes = 0

    def members(self) -> list[MemberStatus]:
        return [MemberStatus(port, f"{host}:{port}", True, True) for host, port in MEMBERS]

    def kv_get(self, key: bytes) -> KeyItem | None:
        return self.items.get(key)

    def kv_list(self, prefix: bytes) -> Iterator[tuple[bytes, int, bytes]]:
        return (
            (key, item.version, item.value)
            for key, item in sorted(self.items.items())
            if key.startswith(prefix)
        )

    def kv_put(self, key: bytes, value: bytes, condition: dict | None = None) -> int:
        if condition and key in self.items:
            raise StateRefusedError(Status.CONFLICT, "CONFLICT", *self.items[key][::2])
        self.changes += 1
        self.items[key] = KeyItem(self.changes, 0, value)
        return self.changes

    def kv_delete(self, key: bytes, condition: dict | None = None) -> int | None:
        return None if self.items.pop(key, None) is None else self.changes

    def execute(self, operations: list[dict], when: list[dict] | None = None) -> None:
        for operation in operations:
            if "put" in operation:
                self.kv_put(operation["put"], operation["value"])
            else:
                self.kv_delete(operation["delete"])


class Dictionary(unittest.TestCase):
    """Three of them, each of another node."""

    members = MEMBERS

    def setUp(self):
        keys = Keys()
        self.enterContext(mock.patch.object(cluster, "connect", lambda place: keys))
        self.first, self.second, self.third = (DistributedDict(*node) for node in MEMBERS)

    def test_it_is_a_dict(self):
        d = self.first
        d[7] = b"\0"
        d.update({"a": 1, "b": (1, 2)}, c=3)
        self.assertEqual(
            (d[7.0], d["b"], d.get("x"), d.get("x", 5), 7 in d, (1, 2) in d),
            (b"\0", [1, 2], None, 5, True, False),
        )
        whole = {"cluster": self.members, 7: b"\0", "a": 1, "b": [1, 2], "c": 3}
        self.assertEqual((d.copy(), dict(d), dict(d.items()), {**d}), (whole,) * 4)
        self.assertEqual(
            (len(d), set(d), d | {"a": 2}, {"x": 1, "a": 0} | d),
            (5, set(whole), whole | {"a": 2}, {"x": 1} | whole),
        )
        self.assertEqual(
            (d.setdefault("a", 9), d.setdefault("e", 9), d.pop("e"), d.pop("e", 0)), (1, 9, 9, 0)
        )
        d |= {"a": 5}
        self.assertEqual((d["a"], repr(self.second)), (5, repr(d.copy())))
        for missing in (lambda: d["e"], lambda: d.pop("e"), lambda: d.__delitem__("e")):
            self.assertRaises(KeyError, missing)
        self.assertRaises(TypeError, d.get, [])
        taken = dict(d.popitem() for _ in range(4))
        self.assertEqual(taken, {7: b"\0", "a": 5, "b": [1, 2], "c": 3})
        self.assertRaises(KeyError, d.popitem)

    def test_the_members_are_no_value(self):
        d = self.first
        d["a"] = 1
        d.update(d.copy())  # what was read may be written back
        for change in (
            lambda: d.__setitem__("cluster", []),
            lambda: d.__delitem__("cluster"),
            lambda: d.update(cluster=1),
            lambda: d.pop("cluster"),
        ):
            with self.assertRaisesRegex(MalformedError, "config_cluster"):
                change()
        d.clear()
        self.assertEqual(d, {"cluster": self.members})

    def test_what_cannot_be_stored(self):
        for value, error in (({1}, TypeError), (2**70, OverflowError)):
            with self.assertRaises(error):
                self.first["a"] = value
        with self.assertRaises(TypeError):
            self.first[1, 2] = 0
        self.assertNotIn("a", self.first)

    def test_a_tuple_as_a_key_inside_a_value_is_refused(self):
        d = self.first
        d["a"] = "before"
        for value in ({(0, 1): "x"}, {(): 1}, [b"", {"deep": ({1: 1, (0, 1): "x"},)}]):
            for write in (d.__setitem__, d.setdefault, lambda key, it: d.update({"b": 1, key: it})):
                with self.subTest(value), self.assertRaisesRegex(TypeError, r"key \(.*a string"):
                    write("a", value)
        self.assertEqual(d, {"cluster": self.members, "a": "before"})

    def test_values_that_zatt_converts_are_accepted(self):
        self.first["a"] = {1: (2, (3,)), None: bytearray(b"x"), b"k": HTTPStatus.OK, 0.5: ()}
        self.assertEqual(self.second["a"], {1: [2, [3]], None: b"x", b"k": 200, 0.5: []})

    def test_refresh_policies(self):
        lock = RefreshPolicyLock(False)
        old = DistributedDict(*self.members[0], refresh_policy=lock)
        counted = DistributedDict(
            *self.members[0], refresh_policy=refresh_policies.RefreshPolicyCount(3)
        )
        self.second["a"] = 1
        self.assertEqual([counted.get("a") for _ in range(3)], [None, None, 1])
        self.assertNotIn("a", old)
        old["b"] = 2
        self.assertEqual((old["b"], old.get("a")), (2, None))
        old.refresh(force=True)
        self.assertEqual(old.data, {"cluster": self.members, "a": 1, "b": 2})
        lock.lock = True
        del self.second["a"]
        self.assertNotIn("a", old)

    def test_the_default_lock_policy_reads_current_values(self):
        reader = DistributedDict(*self.members[0], refresh_policy=RefreshPolicyLock())
        for value in (1, 2):
            self.second["a"] = value
            self.assertEqual(reader.get("a"), value)

    def test_a_time_between_reads(self):
        for delta in (timedelta(minutes=1), lambda: timedelta(minutes=1)):  # zatt took this one
            policy = RefreshPolicyTime(delta)
            self.assertEqual([policy.can_update(), policy.can_update()], [True, False])
            policy.last_update -= 61
            self.assertEqual([policy.can_update(), policy.can_update()], [True, False])

    def test_it_can_be_sent_to_another_process(self):
        self.first["a"] = 1
        self.assertEqual(pickle.loads(pickle.dumps(self.first)), self.first)


if __name__ == "__main__":
    unittest.main()
