"""Programs of zatt against nodes that zattd has started: the scenarios of zatt's own tests, with
raftnet.zatt and by the bytes of its unmodified client."""

import os
import re
import signal
import socket
import subprocess
import tempfile
import threading
import unittest
from typing import Any

from raftnet.client import Client
from raftnet.errors import MalformedError, RefusedError
from raftnet.wire.address import parse_address
from raftnet.zatt import DistributedDict
from raftnet.zatt.messagepack import pack, unpack
from tests.support import forks, launch
from tests.thorough import only_thorough
from tests.tools.test_processes import is_alive
from tests.zatt import PERSIST, recorded
from tests.zatt.nodes import LIMIT_S, ZattCluster, ask, exchange
from tools.processes import NodeProcess, wait_until

DONE, NOT_DONE = ({"type": "result", "success": success} for success in (True, False))


def setUpModule():
    """Three nodes for all tests."""
    forks.instead_of_starts()
    Case.cluster = ZattCluster()
    unittest.addModuleCleanup(Case.cluster.close)
    Case.cluster.start()
    Case.members = [list(parse_address(address)) for address in sorted(Case.cluster.addresses)]


class Case(unittest.TestCase):
    """Each test begins with an empty dictionary, and leaves the nodes running."""

    cluster: ZattCluster
    members: list[list[Any]]  # as the key `cluster` has them

    def setUp(self):
        self.first, self.second, self.third = (DistributedDict(*node) for node in self.members)
        self.first.clear()

    def tearDown(self):
        for node in self.cluster.nodes:
            self.assertTrue(node.running, node.log_text()[-2000:])
            self.assertNotIn("Traceback", node.log_text())


class Library(Case):
    def test_what_one_writes_all_read(self):
        self.first["key1"] = [1, {"a": None}]
        self.assertEqual(self.second["key1"], [1, {"a": None}])
        for number in range(5):
            self.second["count"] = number
        self.assertEqual(self.third["count"], 4)
        del self.third["key1"]
        self.assertNotIn("key1", self.first)
        self.assertEqual(self.first, {"cluster": self.members, "count": 4})
        with Client(self.cluster.addresses) as client:  # others see it too
            self.assertEqual(client.kv["zatt/count"], "4")

    def test_many_at_once(self):
        values = {f"k{number}": number for number in range(2_500)} | {"big": "x" * 900_000}
        self.first.update(values)
        self.assertEqual(self.second, values | {"cluster": self.members})

    def test_programs_that_signal_by_keys(self):
        def work(name: str) -> None:
            own = DistributedDict(*self.members[1])
            while "restart" not in own:
                pass
            for number in range(5):
                own[f"{name}-{number}"] = own["job"]["size"]

        threads = [threading.Thread(target=work, args=name) for name in "ab"]
        for thread in threads:
            thread.start()
        self.first["job"] = {"size": 10}
        self.first["restart"] = True
        for thread in threads:
            thread.join()
        self.assertEqual(sum(value == 10 for value in self.third.values()), 10)


class UnmodifiedClient(Case):
    """What it sends, and whether it understands the answers."""

    def say(self, address: str, each: dict[str, str]) -> tuple[Any, Any]:
        """(our answer, zatt's) to a recorded request."""
        return (
            unpack(exchange(address, bytes.fromhex(each["request"]))),
            unpack(bytes.fromhex(each["answer"])),
        )

    def test_recorded_requests(self):
        exchanges = recorded("wire.json")["exchanges"]
        # Not those before there was a leader, nor changes of members, which name places of then.
        for place, each in enumerate(exchanges[3:24]):
            found, answer = self.say(self.cluster.addresses[place % 2], each)
            with self.subTest(each["what"]):
                if answer.get("type") == "redirect":
                    self.assertEqual(found, DONE)  # no node sends anybody elsewhere
                elif each["what"] == "get":
                    self.assertEqual(found, answer | {"cluster": self.members})
                elif each["what"].startswith("diagnostic"):
                    if found["status"] == "Follower" and found["persist"]["votedFor"] is None:
                        answer["persist"]["votedFor"] = None  # the other two were faster
                    self.assertEqual(shape(found), shape(answer))
                else:
                    self.assertEqual(found, answer)
            self.first["warm"] = 1
        self.first.update({f"more{number}": number for number in range(12)})
        found, answer = self.say(self.cluster.addresses[1], exchanges[-1])
        self.assertEqual(found, answer | {"cluster": self.members})

    def test_clear_removes_every_key(self):
        """The client pops the first key of each answer, and cannot continue without `cluster`."""
        self.first.update({"a": 1, "z": 2, 7: 3})
        address, key = self.cluster.addresses[0], None
        while key != "cluster":
            key = next(iter(ask(address, "get")))
            self.assertEqual(
                ask(address, "append", data={"action": "delete", "key": key}),
                NOT_DONE if key == "cluster" else DONE,
            )
        self.assertEqual(self.second, {"cluster": self.members})

    def test_pieces_and_sizes(self):
        def change(value: str) -> bytes:
            data = {"action": "change", "key": "large", "value": value}
            return pack({"type": "append", "data": data})

        address = self.cluster.addresses[0]
        self.assertEqual(unpack(exchange(address, change("x" * 200_000), pieces=50)), DONE)
        self.assertEqual(ask(address, "get")["large"], "x" * 200_000)
        for size in (1_100_000, 3_000_000):
            self.assertEqual(unpack(exchange(address, change("y" * size))), NOT_DONE)
        self.assertEqual(self.second["large"], "x" * 200_000)

    def test_what_is_no_request(self):
        address = self.cluster.addresses[0]
        for request in (
            pack({"type": "got"}),
            pack({"kind": 1}),
            b"\x81\xc1",
            b"\x80",
            pack({"type": ["get"]}),
        ):
            self.assertEqual(exchange(address, request), b"")
        for data in (
            {},
            {"action": "change", "key": "a"},
            {"action": "x", "key": "a", "value": 1},
            {"action": "change", "key": "k" * 251, "value": 1},
            [],
        ):
            self.assertEqual(ask(address, "append", data=data), NOT_DONE)
        self.assertEqual(ask(address, "config", action="add"), NOT_DONE)
        self.assertEqual(self.first, {"cluster": self.members})

    def test_who_says_nothing_holds_up_nobody(self):
        address = self.cluster.addresses[0]
        with (
            socket.create_connection(parse_address(address), LIMIT_S) as silent,
            socket.create_connection(parse_address(address), LIMIT_S) as slow,
        ):
            slow.sendall(b"\x81")
            self.assertEqual(ask(address, "get"), {"cluster": self.members})
            self.first["a"] = 1
            silent.sendall(pack({"type": "get"}))  # it speaks zatt after all
            self.assertEqual(unpack(silent.recv(65_536))["a"], 1)

    def test_a_dead_helper_is_replaced(self):
        node = self.cluster.nodes[2]
        ask(node.address, "get")

        def helpers() -> list[int]:
            return [int(pid) for pid in re.findall(r"process (\d+) to serve", node.log_text())]

        def answers() -> bool:
            try:
                return ask(node.address, "get") == {"cluster": self.members}
            except OSError, MalformedError:  # it went to the dead one
                return False

        wait_until(helpers, LIMIT_S, "the helper's line in the log")
        dead = helpers()[-1]
        os.kill(dead, signal.SIGKILL)
        wait_until(answers, LIMIT_S, "an answer")
        wait_until(lambda: helpers()[-1] != dead, LIMIT_S, "another helper's line in the log")


class Importing(Case):
    """`raftnet zatt import`."""

    def run_import(self, *words: str, status: int = 0) -> str:
        """What it says."""
        done = launch.mqclient(
            self.cluster.addresses[:1], "zatt", "import", *words, stderr=subprocess.STDOUT
        )
        self.assertEqual(done.returncode, status, done.stdout)
        return done.stdout

    def test_a_recorded_directory(self):
        expected = dict(recorded("persist.json")) | {"cluster": self.members}
        self.first["changed"] = "mine"
        told = self.run_import(PERSIST)
        self.assertIn("9 of 10 keys were imported", told)
        self.assertIn(
            "1 skipped because the cluster has a different value (use --overwrite to "
            "replace it): changed",
            told,
        )
        self.assertEqual(self.second, expected | {"changed": "mine"})
        told = self.run_import(PERSIST, "--overwrite")
        self.assertIn("1 of 10 keys were imported", told)
        self.assertIn("9 already existed with the same value", told)
        self.assertEqual(self.second, expected)

    def test_a_damaged_one(self):
        with tempfile.TemporaryDirectory() as folder:
            entry = pack({"term": 1, "data": {"action": "change", "key": "a", "value": 1}})
            with open(os.path.join(folder, "log"), "wb") as file:
                file.write(b"\x92\0\0\0\0" + entry + entry[:9])
            self.assertIn("Nothing was imported", self.run_import(folder, status=1))
            self.assertNotIn("a", self.first)
            self.assertIn("1 of 1 keys", self.run_import(folder, "--damaged"))
            self.assertEqual(self.first["a"], 1)


class Members(Case):
    """Nodes stop, come back, are added and removed."""

    @only_thorough
    def test_they_change(self):
        cluster, first = self.cluster, self.first
        first["kept"] = "value"
        leader = cluster.leader()
        leader.kill()
        others = [node for node in cluster.nodes if node is not leader]
        second = DistributedDict(*parse_address(others[0].address))
        second["meanwhile"] = 1
        leader.start().wait_ready()
        back = DistributedDict(*parse_address(leader.address))
        wait_until(lambda: back.diagnostic["volatile"]["leaderId"], LIMIT_S, "a leader is known")
        self.assertEqual(back.diagnostic["status"], "Follower")
        self.assertEqual(back.diagnostic["volatile"]["cluster"], self.members)
        helper = self.helper_of(others[0])

        cluster.kill()
        wait_until(lambda: not is_alive(helper), LIMIT_S, "its helper ends too")
        for _ in range(2):
            self.assertRaises(ConnectionRefusedError, first.get, "kept")
            self.assertRaises(ConnectionRefusedError, DistributedDict, *self.members[0])
        cluster.start()
        fourth = cluster.add_node(cluster.free_address())
        place = parse_address(fourth.address)
        fourth.start().wait_ready()
        wait_until(lambda: fourth.wait_ready().role == "leader", LIMIT_S, "a cluster of its own")
        self.assertEqual(ask(fourth.address, "get"), {"cluster": [list(place)]})
        self.assertEqual(first.config_cluster("add", *place), DONE)
        self.assertEqual(first.config_cluster("add", *place), NOT_DONE)
        added = DistributedDict(*place)
        self.assertEqual((added["kept"], added["meanwhile"]), ("value", 1))
        self.assertEqual(ask(fourth.address, "get"), added.copy())

        self.assertEqual(
            ask(cluster.addresses[0], "config", action="delete", address=place[0], port=place[1]),
            DONE,
        )
        wait_until(lambda: fourth.wait_ready().role == "removed", LIMIT_S, "it knows")
        with self.assertRaisesRegex(RefusedError, "removed from its cluster: .* add it again"):
            first.config_cluster("add", *place)
        fourth.kill()
        cluster.nodes.remove(fourth)
        self.assertEqual(first["cluster"], self.members)

    def helper_of(self, node: NodeProcess) -> int:
        ask(node.address, "diagnostic")
        return int(re.findall(r"process (\d+) to serve", node.log_text())[-1])


def shape(value: object) -> object:
    """Names and types, without what is in lists."""
    if isinstance(value, dict):
        return {key: shape(its) for key, its in value.items() if key != "leaderStatus"}
    return type(value)


if __name__ == "__main__":
    unittest.main()
