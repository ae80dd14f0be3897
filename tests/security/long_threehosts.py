"""The first commands with a secret, as typed on hosts of an emulated network that have no openssl.
No token or secret may be found afterwards.

    python3 -m unittest tests.security.long_threehosts
"""

import fnmatch
import os
import stat
import unittest

from raftnet.client import Client
from tests.environments.platforms.long_installed import free_row_of_ports
from tests.security.usercase import LOG_ALL, WAIT_S, UserCase
from tools.network.emulatednetwork import Network, unavailable
from tools.processes import HOST, free_ports, wait_until

_LOG_ALL = " ".join(LOG_ALL)
# Starts a process with the same arguments, and waits.
_PARENT = (
    "import subprocess, sys; print(1, flush=True); "
    "subprocess.run([sys.executable, '-c', 'import signal; signal.pause()', *sys.argv])"
)


@unittest.skipIf(unavailable(), f"no emulated network: {unavailable()}")
class HostsTest(UserCase):
    """Three founders, and two hosts for new members."""

    def setUp(self):
        super().setUp()
        self.hosts = self.enterContext(Network(5)).hosts
        self.addresses = [f"{host.address}:5001" for host in self.hosts]

    def start_node(self, number, options):
        with self.hosts[number].inside():
            self.start(
                f"raftnet node {self.addresses[number]} {options} --secret cluster.secret "
                + _LOG_ALL,
                "listening on",
            )

    def test_from_the_secret_to_five_members(self):
        first, founders = self.addresses[0], ",".join(self.addresses[:3])
        self.assertIn("install", self.refusal("raftnet secret new cluster.secret"))
        path = self.new_secret("raftnet secret new cluster.secret")
        self.assertEqual(stat.S_IMODE(os.stat(path).st_mode), 0o600)
        for number in range(3):
            self.start_node(number, f"--cluster {founders}")

        with self.hosts[1].inside():
            self.type_until(f"raftnet -s {first} why --secret cluster.secret", 0, "3 of 3 voters")
            url = self.type(
                f"raftnet -s {first} token create shop --prefix shop. --secret cluster.secret"
            )
            self.assertRegex(url, r"^raftnet://shop\.[0-9a-f]{48}@[\d.:,]+/[0-9a-f]{32}$")
            self.assertCountEqual(
                url.partition("@")[2].partition("/")[0].split(","), self.addresses[:3]
            )
        self.environment["RAFTNET_URL"] = url
        with self.hosts[2].inside():
            self.assertEqual(
                self.type("raftnet token list --secret cluster.secret").split(),
                ["shop", "write", "shop.", "never"],
            )
            self.assertEqual(self.type("raftnet token url shop --secret cluster.secret"), url)
            self.use_the_url(first)
        del self.environment["RAFTNET_URL"]

        root = f"raftnet -s {founders} --secret cluster.secret"
        with self.hosts[0].inside():
            self.grow(root, url)
            self.use_every_program(url, "cluster.secret")
            self.write_everything(root, "clean")
            self.assertEqual(self.leaks(), {})
            self.plant(root, url)

    def use_the_url(self, first):
        self.type("raftnet enqueue one -q shop.jobs")
        self.type(
            "python3 -c 'from raftnet.client import Client; "
            'Client().queue("shop.jobs").enqueue("two")\''
        )
        self.type(f"raftnet transfer {first} --secret cluster.secret")  # `pipe` asks one node
        self.assertRegex(
            self.type(
                f"python3 tools/encode.py size -q shop.jobs | raftnet pipe "
                f"{first} | python3 tools/decode.py"
            ),
            r"\b2 messages",
        )
        self.assertEqual(self.type("raftnet dequeue -q shop.jobs"), "one")

    def grow(self, root, url):
        """Let one node join, add another, and read from each with the token."""
        joined, added = self.addresses[3:]
        self.start_node(3, f"--join {self.addresses[0]}")
        with Client(self.addresses[:3], WAIT_S, secret=self.folder / "cluster.secret") as client:
            wait_until(
                lambda: [member.voter for member in client.members()] == [True] * 4,
                WAIT_S,
                f"{joined} is a voter",
            )
        self.start_node(4, "")
        admin = self.type(f"{root} token create operator --role admin")
        self.assertIn("--secret FILE", self.refusal(f"raftnet add {added}", RAFTNET_URL=admin))
        self.assertIn("is now a voter", self.type(f"{root} add {added}"))
        for address in (joined, added):
            self.type(f"{root} transfer {address}")
            self.assertEqual(
                self.type(f"raftnet -s {address} --no-redirect size -q shop.jobs", RAFTNET_URL=url),
                "1",
            )

    def plant(self, root, url):
        """Check that the search is not blind: it finds a token that is a message or an argument."""
        mac = url.partition("@")[0][-32:]
        self.type(f"{root} enqueue {mac}")
        self.start(f'python3 -c "{_PARENT}" {mac}', "1")
        wait_until(lambda: self.sampler.has_seen(mac), WAIT_S, "the planted argument is sampled")
        self.write_everything(root, "planted")
        self.stop_programs()
        found = self.leaks()
        for place in (
            "arguments",
            "planted.log",
            "planted.json",
            "planted.backup",
            "node-*.out",
            "*-5001/log*",
            "*-5001/snapshot*",
        ):
            self.assertTrue(fnmatch.filter(found, place), f"{place} is not among {list(found)}")
        self.assertEqual(set().union(*found.values()), {"the token shop"})


class LocalClusterTest(UserCase):
    """`raftnet cluster` starts nodes and a web process itself."""

    def test_its_processes_get_no_token(self):
        secret = self.new_secret("raftnet secret new cluster.secret")
        port = free_row_of_ports()
        self.start(
            f"raftnet cluster --secret {secret} --port {port} --data cluster --verbose "
            f"--web-port {free_ports(1)[0]}",
            "ready",
        )
        root = f"raftnet -s {HOST}:{port} --secret {secret}"
        self.use_every_program(self.type(f"{root} token create shop --prefix shop."), secret)
        self.write_everything(root, "all")
        self.stop_programs()
        for word in ("\0node\0", "\0web\0"):
            self.assertTrue(self.sampler.has_seen(word), word)
        self.assertEqual(self.leaks(), {})


if __name__ == "__main__":
    unittest.main()
