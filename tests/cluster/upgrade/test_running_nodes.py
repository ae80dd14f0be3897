"""A newer version is put into the folder of nodes that run, and they are restarted one by one.

Nodes of the last release start a process of their own folder for every snapshot, whatever lies
there by then.
"""

import json
import os
import signal
import subprocess
import sys
import unittest

from raftnet.client import Client, LeasedMessage
from raftnet.localcluster.rollingrestart import is_caught_up
from raftnet.wire.operations import STATE_VERSION
from tests.crash.history import History, violations
from tests.support import forks, launch, releases
from tests.thorough import only_thorough
from tools.processes import LocalCluster, NodeProcess, wait_until

setUpModule = forks.instead_of_starts

WAIT_S = 60.0
BEFORE, AFTER = b"leased before...", b"... and after it"  # sessions
# Commands as JSON on stdin, a line each; behind what each prints comes a line with its exit status.
OLD_MQCLIENT = """
import json, sys
sys.path.insert(0, sys.argv[1])
from raftnet.cli.commandline import main
for line in sys.stdin:
    print(f"\\nended {main(json.loads(line))}", flush=True)
"""


class RunningNodesTest(unittest.TestCase):
    """Three nodes, a client that works all the while, and both versions of mqclient."""

    def setUp(self):
        self.cluster = LocalCluster(3, arguments=("--keep-log", "4K"), status_s=WAIT_S)
        self.addCleanup(self.cluster.close)
        self.folder = os.path.join(self.cluster.directory, "program")
        releases.unpack(releases.LAST_RELEASE, self.folder)
        old_client = os.path.join(self.cluster.directory, "client")  # its files are not replaced
        releases.unpack(releases.LAST_RELEASE, old_client)
        self.enterContext(releases.nodes_of(self.folder))
        with forks.none():
            self.cluster.nodes[0].start().wait_ready()  # the others need not compile it again
            self.cluster.start()
            self.old = self.enterContext(
                subprocess.Popen(
                    [sys.executable, "-P", "-c", OLD_MQCLIENT, old_client],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=subprocess.STDOUT,
                    text=True,
                    env=os.environ | {"RAFTNET_SERVERS": ",".join(self.cluster.addresses)},
                )
            )
        self.addCleanup(self.old.kill)
        self.client = self.enterContext(Client(self.cluster.addresses))
        self.history = History()

    def work(self) -> None:
        """Two messages come, and one goes."""
        queue = self.client.queue("work")
        for _ in range(2):
            enqueue = self.history.begin(1, len(self.history.enqueues) + 1)
            self.history.end(enqueue, queue.enqueue(enqueue.text))
        self.history.deliver("worker", [(m.id, m.text) for m in queue.dequeue_many(1)])

    def await_working(self, condition, what: str) -> None:
        """Work until that holds."""

        def holds() -> bool:
            self.work()
            return condition()

        wait_until(holds, WAIT_S, what)

    # --- both versions of mqclient

    def ask_old(self, *words: str) -> str:
        """What the old mqclient prints."""
        self.old.stdin.write(json.dumps(words) + "\n")
        self.old.stdin.flush()
        lines = []
        while not (line := self.old.stdout.readline()).startswith("ended"):
            self.assertTrue(line, f"{words}: it ended: {lines}")
            lines.append(line)
        text = "".join(lines).removesuffix("\n")
        self.assertEqual(line, "ended 0\n", f"{words}: {text}")
        return text

    def ask_new(self, *words: str) -> str:
        """What today's mqclient prints."""
        done = launch.mqclient(self.cluster.addresses, *words, stderr=subprocess.STDOUT)
        self.assertEqual(done.returncode, 0, f"{words}: {done.stdout}")
        return done.stdout

    def use(self, ask) -> None:
        """Most commands, by one of the two."""
        _, second = ask("enqueue", "-q", "q", "--priority", "3", "one", "two").split()
        receipt, text = ask("dequeue", "-q", "q", "--lease", "60").split()
        self.assertEqual(text, "one")
        self.assertEqual(ask("ack", receipt), f"{receipt} acknowledged\n")
        self.assertEqual(ask("dequeue", "-q", "q"), "two\n")
        ask("kv", "put", "key", second)
        self.assertEqual(ask("kv", "get", "key"), f"{second}\n")
        self.assertIn(second, ask("log"))
        ask("why")  # ends with 0 only where nothing stands still
        for command in ("status", "members"):
            text = ask(command)
            for address in self.cluster.addresses:
                self.assertIn(address, text)

    # --- leases whose replies are asked for again and again

    def lease(self, session: bytes) -> list[LeasedMessage]:
        """What the first request of that session leases, or has leased."""
        with Client(self.cluster.addresses, resume=(session, 1)) as client:
            leased = client.queue("held").lease(3_600, 2, consumer="me")
            client.keep_replies()
            return leased

    def make_snapshots(self) -> None:
        """On all nodes, by a process of what lies in the folder now. A node ends if that comes to
        another state than its own."""
        self.ask_new("snapshot", *self.cluster.addresses)

    # --- the test

    def restart(self, node: NodeProcess) -> None:
        """What lies in the folder now begins there, and catches up."""
        node.signal(signal.SIGINT)
        self.await_working(lambda: not node.running, f"{node.address} has stopped")
        self.assertEqual(node.exit_status, 0)
        node.start()
        index = self.cluster.leader().status().commit_index

        def caught_up() -> bool:
            leader, status = self.cluster.find_leader(), node.status()
            led = None if leader is None else leader.status()
            return None not in (status, led) and is_caught_up(status, led, index)

        self.await_working(caught_up, f"{node.address} has caught up")

    @only_thorough
    def test_they_go_on_and_are_restarted_one_by_one(self):
        self.use(self.ask_new)
        self.client.queue("held").enqueue_batch(["1", "2", "3", "4"])
        before = self.lease(BEFORE)
        releases.put_todays(self.folder)
        self.work()
        self.make_snapshots()
        leader = self.cluster.leader()
        first, second = (node for node in self.cluster.nodes if node is not leader)
        self.restart(first)
        self.ask_new("transfer", first.address)
        self.use(self.ask_old)
        self.restart(second)
        self.ask_old("transfer", leader.address)
        self.restart(leader)  # it leads, and hands over to a new one
        wait_until(
            lambda: self.client.leader_status().state_version == STATE_VERSION,
            WAIT_S,
            "the state gets today's version",
        )
        after = self.lease(AFTER)
        releases.put_todays(self.folder)
        self.make_snapshots()
        self.restart(first)  # out of that snapshot
        self.ask_new("transfer", first.address)
        self.assertEqual([self.lease(BEFORE), self.lease(AFTER)], [before, after])
        self.assertEqual([message.text for message in before + after], ["1", "2", "3", "4"])
        messages = self.client.queue("work").dequeue_many(10_000)
        self.history.deliver("drain", [(m.id, m.text) for m in messages])
        self.assertEqual(violations(self.history), [])
        self.cluster.wait_settled()


if __name__ == "__main__":
    unittest.main()
