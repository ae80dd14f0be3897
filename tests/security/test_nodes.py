"""Node processes with a secret: their option, their connections to each other, and their mark."""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
import unittest
from pathlib import Path

from raftnet.client import Client
from raftnet.wire.address import parse_address
from raftnet.zatt.messagepack import pack
from tests.support import forks
from tests.support.proxies import ProxiedCluster
from tests.support.secretfiles import secret, secret_file
from tests.support.steadyleader import STEADY_LEADER
from tests.zatt.nodes import ZattCluster, ask
from tools.processes import LocalCluster, NodeProcess, free_ports, wait_until

setUpModule = forks.instead_of_starts

LIMIT_S = 30.0


def free_address():
    return f"127.0.0.1:{free_ports(1)[0]}"


class NodesCase(unittest.TestCase):
    def setUp(self):
        self.file = secret_file()
        self.cluster = self.enterContext(LocalCluster(1, secret=self.file))
        (self.first,) = self.cluster.nodes

    def node(self, *arguments, address=None):
        """Start another node, which has only the given options."""
        address = address or free_address()
        name = os.path.join(self.cluster.directory, f"other-{len(self.cluster.nodes)}")
        self.cluster.nodes.append(
            NodeProcess(address, [address, "--data", name, *arguments], name + ".log")
        )
        return self.cluster.nodes[-1].start()

    def assert_ends_with_one_line(self, node, *words):
        self.assertEqual(node.wait(LIMIT_S), 1)
        (line,) = node.log_text().splitlines()
        for word in words:
            self.assertIn(word, line)


class OptionTest(NodesCase):
    def test_a_missing_or_cut_file(self):
        path = Path(self.cluster.directory, "cut.secret")
        self.assert_ends_with_one_line(self.node("--secret", str(path)), "No such", "secret new")
        path.write_text(Path(self.file).read_text()[:-40])
        self.assert_ends_with_one_line(self.node("--secret", str(path)), "copy it again")

    def test_a_directory_that_ran_with_a_secret_needs_one(self):
        self.cluster.start().stop()
        self.first.set_secret(None)
        self.assert_ends_with_one_line(self.first.start(), "used with a secret", "--insecure")
        self.first.set_secret(None, insecure=True)
        self.first.start().wait_ready()

    def test_typed_secrets_replace_those_of_the_config_file(self):
        config = Path(self.cluster.directory, "node.json")
        config.write_text(json.dumps({"secret": [secret_file("other"), self.file]}))
        for typed, pins in (
            ((), f"{secret('other').pin} and {secret().pin}"),
            (("--secret", self.file), secret().pin),
        ):
            node = self.node("--config", str(config), *typed)
            wait_until(lambda node=node: "listening on" in node.log_text(), LIMIT_S, "it starts")
            self.assertIn(f"TLS and a token are required (pin {pins})", node.log_text())

    def test_the_variable_gives_the_secret(self):
        done = subprocess.run(
            self.first.command[:3],
            capture_output=True,
            text=True,
            check=False,
            env=os.environ | {"RAFTNET_SECRET_FILE": "/no/such.secret"},
            timeout=LIMIT_S,
        )
        self.assertIn("cannot read the secret file '/no/such.secret'", done.stderr)

    def test_another_address_than_loopback_suggests_a_secret_first(self):
        node = self.node(address="192.0.2.1:5001")
        self.assertEqual(node.wait(LIMIT_S), 2)
        self.assertRegex(node.last_line(), "raftnet secret new.*--secret.*--insecure")

    def test_a_node_without_a_secret_does_not_import_ssl(self):
        code = "import sys, raftnet.server.command; sys.exit('ssl' in sys.modules)"
        subprocess.run([sys.executable, "-S", "-c", code], check=True, timeout=LIMIT_S)  # no fork


class JoiningTest(NodesCase):
    def warning(self, node):
        """Return the node's only warning, once it has one. Pauses on a busy machine are ignored."""
        (line,) = wait_until(
            lambda: [
                line
                for line in node.log_text().splitlines()
                if "WARNING" in line and "process was paused" not in line
            ],
            LIMIT_S,
            "a warning",
        )
        return line

    def test_only_a_node_with_the_secret_joins(self):
        plain = self.node()
        self.cluster.start()
        damaged = Path(self.cluster.directory, "damaged.secret")
        lines = Path(self.file).read_text().splitlines()
        damaged.write_text("\n".join([*lines[:-2], "A" * 43 + "=", lines[-1]]))
        damaged.chmod(0o600)
        join = ("--join", self.first.address)
        refused = {
            "this node has none: start this node with --secret": self.node(*join),
            "both nodes with the same --secret": self.node(*join, "--secret", secret_file("other")),
            "copy the same file to both nodes again": self.node(*join, "--secret", str(damaged)),
            "does not use TLS: start that node with --secret": self.node(
                "--join", plain.address, "--secret", self.file
            ),
        }
        for text, node in refused.items():
            self.assertIn(text, self.warning(node))
        self.node(*join, "--secret", secret_file("other"), "--secret", self.file)
        wait_until(
            lambda: sum(m.voter for m in self.first.status(LIMIT_S).members) == 2,
            LIMIT_S,
            "the node with the secret is a voter",
        )
        self.assertEqual(
            [len(node.status(LIMIT_S).members) for node in (self.first, plain)], [2, 1]
        )

    def test_a_copy_of_a_directory_is_detected(self):
        self.cluster.start()
        copy = os.path.join(self.cluster.directory, "copy")
        shutil.copytree(self.cluster.data_of(self.first.address), copy)
        for original, options in ((self.file, ()), (None, ("--insecure",))):
            if original is None:
                self.first.kill()
                self.first.set_secret(None, insecure=True)
                self.first.start().wait_ready()
            clone = self.node("--data", copy, "--secret", self.file, *options)
            self.assertEqual(clone.wait(LIMIT_S), 1)
            self.assertIn("a copy of the data directory of the running node", clone.last_line())
        clone = self.node("--data", copy, "--secret", self.file)
        self.assertIn("cannot check whether this data directory is a copy", self.warning(clone))


class RelayTest(unittest.TestCase):
    def test_a_relay_between_nodes_reads_nothing_and_a_flipped_bit_loses_nothing(self):
        cluster = self.enterContext(ProxiedCluster("--secret", secret_file(), *STEADY_LEADER))
        recorded, flips = [], []

        def record(data):
            recorded.append(data)
            if len(data) > 2000 and flips and flips.pop():
                return data[:1000] + bytes([data[1000] ^ 1]) + data[1001:]
            return data

        for proxy in cluster.proxies:
            proxy._damage = record
        leader = cluster.start().leader()
        term, text = leader.status(LIMIT_S).term, "a confidential message " * 200
        bound = leader.arguments[leader.arguments.index("--bind") + 1]
        with Client(leader.endpoint.only(bound)) as client:  # not through a relay
            flips.append(True)
            for _ in range(3):
                client.queue().enqueue(text)
            self.assertEqual(client.queue().size().messages, 3)
        self.assertEqual({status.term for status in cluster.wait_settled().values()}, {term})
        self.assertEqual(
            sum(
                bool(re.search(r"refused .*: BAD_FRAME: a TLS record is damaged", node.log_text()))
                for node in cluster.nodes
            ),
            1,
        )
        seen = b"".join(recorded)
        self.assertGreater(len(seen), 6 * len(text))
        for hidden in (b"confidential", secret().credential().token[-32:].encode(), b"127.0.0.1"):
            self.assertNotIn(hidden, seen)


class ZattTest(unittest.TestCase):
    def start(self, *options):
        cluster = self.enterContext(ZattCluster(1))
        (node,) = cluster.nodes
        node.arguments += ["--secret", secret_file(), *options]
        cluster.start()
        return node

    def test_its_own_protocol_is_refused_before_the_handover(self):
        node = self.start()
        with socket.create_connection(parse_address(node.address), LIMIT_S) as sock:
            sock.sendall(pack({"type": "append", "data": {"action": "change", "key": "k"}}))
            self.assertIn(b"requires a token", sock.recv(1000))
        self.assertIn("zatt protocol has no authentication and needs --insecure", node.log_text())
        self.assertNotIn("to serve zatt clients", node.log_text())

    def test_it_is_served_with_insecure(self):
        self.assertIn("cluster", ask(self.start("--insecure").address, "get"))
