"""Nodes of the last release are upgraded, secured and given a new secret while a client
enqueues. No token or secret may be found afterwards.

    python3 -m unittest tests.cluster.upgrade.long_securing
"""

import signal
import tempfile
import unittest
from pathlib import Path

from raftnet.client import Client
from raftnet.localcluster.rollingrestart import is_caught_up
from tests.security.usercase import LOG_ALL, WAIT_S, UserCase
from tests.support import releases
from tests.support.load import LoadThread
from tools.processes import HOST, LocalCluster, wait_until

RELEASE = releases.LAST_RELEASE
QUEUE, OLD_QUEUE = "shop.jobs", "old"
ROUND_1 = "the first round of restarts is not finished"
ROUND_2 = "restart the listed nodes one at a time"
READY = f"If these clients have their new URLs, {ROUND_2}"
TOKENS = {
    "shop": "--prefix shop.",
    "reader": "--role read --expires 1h",
    "operator": "--role admin",
}
_REST_S = 0.01
_PROGRESS = 10  # enqueues after each step


class Producer(LoadThread):
    """A client that enqueues numbers, and stops at its first error. When `servers` changes, it
    closes its Client and makes another."""

    def __init__(self, servers):
        super().__init__("producer")
        self.servers = servers
        self.sent = []  # id and text

    def work(self):
        while not self._stop_event.is_set():
            servers = self.servers
            with Client(servers, WAIT_S) as client:
                while servers == self.servers and not self._stop_event.wait(_REST_S):
                    text = str(len(self.sent))
                    self.sent.append((client.queue(QUEUE).enqueue(text), text))

    def wait_for_progress(self):
        """Wait for some more enqueues. Raises the error that ended the thread."""
        goal = len(self.sent) + _PROGRESS
        wait_until(lambda: self.error or len(self.sent) >= goal, 2 * WAIT_S, "more enqueues")
        if self.error:
            raise self.error


class SecuringTest(UserCase):
    """Four rounds of restarts. The leader is restarted first in each round 1, and last in each
    round 2."""

    def setUp(self):
        super().setUp()
        top = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
        old, self.installed = top / "old", str(top / "installed")
        releases.unpack(RELEASE, str(old))
        releases.unpack(RELEASE, self.installed)
        self.enterContext(releases.nodes_of(self.installed))
        self.cluster = self.enterContext(
            LocalCluster(3, data=str(self.folder / "nodes"), arguments=LOG_ALL, status_s=WAIT_S)
        )
        self.servers = ",".join(self.cluster.start().addresses)
        self.old_enqueue = f"python3 {old}/mqclient.py -s {self.servers} enqueue -q {OLD_QUEUE} x"
        self.old_ids = []
        self.producer = Producer(self.servers)
        self.producer.start()
        self.addCleanup(self.producer.end)
        self.producer.wait_for_progress()

    def root(self, secret):
        """Return the start of a command that uses this secret file."""
        return f"raftnet -s {self.servers} --secret {secret}"

    def restarts(self, secrets, insecure=False, leader_first=False):
        """Restart one node after the other with these options, and yield each when it is back."""
        leader = self.cluster.leader(WAIT_S)
        for node in sorted(self.cluster.nodes, key=lambda each: (each is leader) != leader_first):
            node.signal(signal.SIGTERM)
            self.assertEqual(node.wait(WAIT_S), 0, node.last_line())
            node.set_secret(secrets, insecure)
            node.start().wait_ready(WAIT_S)
            self.wait_until_caught_up(node)
            self.producer.wait_for_progress()
            yield node

    def wait_until_caught_up(self, node):
        index = self.cluster.leader(WAIT_S).status().commit_index
        wait_until(
            lambda: is_caught_up(node.status(), self.cluster.leader(WAIT_S).status(), index),
            WAIT_S,
            f"{node.address} has caught up",
        )

    def why(self, secret, status, *phrases):
        self.type_until(f"{self.root(secret)} why", status, *phrases)

    def switch(self, url):
        self.producer.servers = url
        self.producer.wait_for_progress()

    def test_turning_on_and_changing_the_secret(self):
        first, second = (
            self.new_secret(f"raftnet secret new {name}.secret") for name in ("first", "second")
        )
        urls = self.change_secret(first, second, self.turn_on(first))
        self.producer.end()
        self.assertIsNone(self.producer.error)

        self.use_every_program(urls["shop"], second)
        self.write_everything(self.root(second), "all")
        with Client(urls["operator"], WAIT_S) as client:
            self.assertEqual(
                [(message.id, message.text) for message in _drain(client, QUEUE)],
                self.producer.sent,
            )
            self.assertEqual([message.id for message in _drain(client, OLD_QUEUE)], self.old_ids)
        self.cluster.wait_settled(WAIT_S)
        self.stop_programs()
        self.cluster.stop()
        self.assertEqual(self.leaks(), {})

    def turn_on(self, secret):
        """Upgrade and secure the nodes, and return the URLs by the names of their tokens."""
        releases.put_todays(self.installed)
        for number, _ in enumerate(self.restarts(secret, insecure=True, leader_first=True), 1):
            self.old_ids.append(int(self.type(self.old_enqueue)))
            if number < len(self.cluster.nodes):
                self.why(secret, 1, ROUND_1, "with --secret FILE --insecure")
        self.why(secret, 1, f"; currently connected without TLS: {HOST}", "token create", ROUND_2)
        urls = {
            name: self.type(f"{self.root(secret)} token create {name} {options}")
            for name, options in TOKENS.items()
        }
        self.switch(urls["shop"])
        self.old_ids.append(int(self.type(self.old_enqueue)))
        self.why(secret, 1, f"recently connected without TLS: {HOST}", READY)

        self.round_2(secret)
        line = self.refusal(self.old_enqueue)
        for advice in ("RAFTNET_URL", "--secret"):
            self.assertIn(advice, line)
        return urls

    def change_secret(self, old, new, old_urls):
        """Give the nodes the new secret, and return the new URLs."""
        tokens = self.type(f"{self.root(old)} token list")
        for number, _ in enumerate(self.restarts([new, old], leader_first=True), 1):
            if number < len(self.cluster.nodes):
                self.why(new, 1, ROUND_1, "with --secret NEW --secret OLD")
            self.check_rights(old_urls)
        self.why(
            new, 1, f"; currently connected with the old secret: shop@{HOST}", "token url", ROUND_2
        )
        urls = {name: self.type(f"{self.root(new)} token url {name}") for name in old_urls}
        self.switch(urls["shop"])
        self.why(new, 1, "recently connected with the old secret: ", f"shop@{HOST}", READY)

        self.round_2(new)
        self.assertEqual(self.type(f"{self.root(new)} token list"), tokens)
        self.check_rights(urls)
        for name, url in old_urls.items():
            self.assertIn("a different secret", self.refusal(f"raftnet -s {url} size -q {QUEUE}"))
            with_new_pin = url[:-32] + urls[name][-32:]
            self.assertIn("not valid", self.refusal(f"raftnet -s {with_new_pin} size -q {QUEUE}"))
        self.assertIn("a different secret", self.refusal(f"{self.root(old)} size"))
        return urls

    def round_2(self, secret):
        for number, _ in enumerate(self.restarts(secret), 1):
            if number < len(self.cluster.nodes):
                self.why(secret, 1, "still accepted by", READY)
        self.why(secret, 0, "all is well")

    def check_rights(self, urls):
        rights = {}
        for name, url in urls.items():
            with Client(url, WAIT_S) as client:
                grant = client.rights()
            rights[name] = (grant.role.name, grant.prefix, grant.expires_ms > 0)
        self.assertEqual(
            rights,
            {
                "shop": ("WRITE", b"shop.", False),
                "reader": ("READ", b"", True),
                "operator": ("ADMIN", b"", False),
            },
        )


def _drain(client, queue):
    while messages := client.queue(queue).dequeue_many(1_000):
        yield from messages


if __name__ == "__main__":
    unittest.main()
