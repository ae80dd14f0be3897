"""A rolling upgrade from 5a991f6 to groups, limits, results, topics, schedules and the
operations on single messages. `.ci/measure releases` runs it.

    python3 -m unittest tests.upgrade.long_jobs

Until the last node is upgraded, every new call is refused. Afterwards the release's client works
with queues that use the new features.
"""

import contextlib
import json
import os
import subprocess
import sys
import tempfile
import threading
import unittest

from raftnet.client import Client, Outcome, RefusedError
from raftnet.client.calls.steps import Command
from raftnet.wire import commands, queuecommands
from raftnet.wire.operations import STATE_VERSION
from tests.crash.history import History
from tests.crash.run import QUEUE, Worker, check
from tests.support import forks, launch
from tests.upgrade import programs
from tools.processes import ROOT, LocalCluster, wait_until

RELEASE = programs.VERSION_3
UPGRADE = r"\A[^\n]*upgrade raftnet on all nodes[^\n]*\n?\Z"
WAIT_S = 120.0
CLIENTS = 4
READY_ID = 2  # of the message that waits in the queue "held"
# Runs with the release's library, and prints what it saw.
OLD_PROGRAM = """
import json, sys
from raftnet.client import Client

def in_rounds(queue):
    while messages := queue.lease(600, 10):
        yield [message.text for message in messages]
        client.ack(messages)

with Client(sys.argv[1], 120) as client:
    topic = client.queue("orders")
    ids = [topic.enqueue("single"), *topic.enqueue_batch(["batch 1", "batch 2"]),
           *topic.enqueue_stream(["stream 1", "stream 2"])]
    client.queue("results").dequeue(lease_s=600).ack()
    print(json.dumps({
        "ids": ids, "groups": list(in_rounds(client.queue("groups"))),
        "loop": [message.text for message in client.queue("loop").consume(wait_s=1, prefetch=10)],
        "limited": list(in_rounds(client.queue("limited")))}))
"""


def new_transactions(receipt):
    """Return transactions with one new operation each, after an operation that every node knows."""
    return [
        [{"put": "refused", "value": "x"}, operation]
        for operation in (
            {"enqueue": "held", "messages": ["x"], "group": "g"},
            {"enqueue": "held", "messages": ["x"], "keep": 60},
            {"ack": receipt, "result": "x"},
            {"cancel": "held", "ids": [READY_ID]},
        )
    ]


def new_calls(client, message):
    """Return each new call of the library, by name."""
    queue, receipt, node = client.queue("held"), str(message.receipt), client.servers[0]
    calls = {
        "submit": lambda: queue.submit("x"),
        "message.ack": lambda: message.ack(result="x"),
        "client.ack": lambda: client.ack(receipt, result="x"),
        "cancel": lambda: queue.cancel([READY_ID]),
        "promote": lambda: queue.promote([READY_ID]),
        "inspect an id": lambda: queue.inspect(id=READY_ID),
        "local search": lambda: queue.inspect(local=node, state="ready", find="x"),
        "waiters": queue.waiters,
        "subscribe": lambda: queue.subscribe("topic"),
        "unsubscribe": lambda: queue.unsubscribe("topic"),
        "subscriptions": client.subscriptions,
        "local subscriptions": lambda: client.subscriptions(local=node),
        "schedule every": lambda: queue.schedule("s", "x", every_s=1),
        "schedule cron": lambda: queue.schedule("s", "x", cron="* * * * *"),
        "unschedule": lambda: queue.unschedule("s"),
        "schedules": client.schedules,
        "local schedules": lambda: client.schedules(local=node),
    }
    for option in ({"group": "g"}, {"keep_s": 60}):
        calls |= {
            f"enqueue {option}": lambda o=option: queue.enqueue("x", **o),
            f"batch {option}": lambda o=option: queue.enqueue_batch(["x", "y"], **o),
            f"many {option}": lambda o=option: queue.enqueue_many(["x", "y"], **o),
            f"stream {option}": lambda o=option: list(queue.enqueue_stream(["x", "y"], **o)),
        }
    for name in ("group_limit", "max_leased", "rate"):
        calls[name] = lambda name=name: queue.configure(delivery_limit=9, **{name: 2})
    for steps in new_transactions(receipt):
        calls |= {
            f"execute {steps}": lambda steps=steps: client.execute(steps),
            f"execute when {steps}": lambda steps=steps: client.execute(
                steps, when=[{"leased": receipt}]
            ),
        }
    return calls


def new_commands(receipt):
    """Return the arguments of each new call of the command line."""
    on_queue = (
        "enqueue x --group g",
        "enqueue - --group g",
        "enqueue x --keep 1m",
        "configure --group-limit 2",
        "configure --max-leased 2",
        "configure --rate 2",
        "subscribe topic",
        "unsubscribe topic",
        "schedule s x --every 1s",
        "unschedule s",
        f"cancel {READY_ID}",
        f"promote {READY_ID}",
        "inspect --state delayed",
    )
    return [
        *([*line.split(), "-q", "held"] for line in on_queue),
        ["subscriptions"],
        ["schedules"],
        ["ack", receipt, "--result", "x"],
        *(["execute", json.dumps(steps)] for steps in new_transactions(receipt)),
    ]


class RollingUpgradeTest(unittest.TestCase):
    def setUp(self):
        self.old, self.new = (
            self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-")) for _ in range(2)
        )
        for folder in (self.old, self.new):
            programs.unpack(RELEASE, folder)
        programs.put_todays(self.new)
        self.enterContext(forks.none())
        with programs.nodes_of(self.old):
            self.cluster = self.enterContext(LocalCluster(3, status_s=WAIT_S)).start(WAIT_S)
        self.client = self.enterContext(Client(self.cluster.addresses, WAIT_S))
        self.history, self.workers = History(), []

    def test_it(self):
        client, (first, second, last) = self.client, self.cluster.nodes
        client.queue("held").configure(delivery_limit=7)
        self.assertEqual(client.queue("held").enqueue_batch(["leased", "ready"])[1], READY_ID)
        (message,) = client.queue("held").lease(3600)
        later = client.queue("held").enqueue("later", delay_s=3600)
        for node in self.cluster.nodes:
            client.snapshot(node.address)  # the upgraded node loads it, and the log after it
        before = self.stored()

        for node in (first, second):
            with self.under_load():
                self.upgrade(node)
            for leader in (node, last):  # a new leader, and an old one
                with self.under_load():
                    self.make_leader(leader)
                    self.check_calls_are_refused(message)
                    self.read_in_a_transaction()
                if node is second:
                    self.check_commands_are_refused(str(message.receipt))
                self.assertEqual(self.stored(), before)
                # This compares the digests. Later is too late: a restart computes them again.
                self.assertEqual(self.settled_versions(), [RELEASE.state_version] * 3)

        with self.under_load():
            self.upgrade(last)
            wait_until(
                lambda: all(
                    status.state_version == STATE_VERSION
                    for status in self.cluster.statuses().values()
                ),
                WAIT_S,
                "the cluster raises its state version",
            )
        self.assertEqual(self.stored(), before)
        self.assertEqual((client.subscriptions(), client.schedules()), ([], []))
        self.check_single_messages(message.id, later)
        self.assertEqual(message.ack(), Outcome.DONE)
        self.check_the_released_library()
        check(self.cluster, self.cluster.addresses, self.history, self.workers)
        self.check_the_released_command_line()

    # --- the upgrade

    @contextlib.contextmanager
    def under_load(self):
        """Run the crash test's clients before, during and after the block."""
        stop = threading.Event()
        workers = [
            Worker(number, self.cluster.addresses, self.history, stop, number, rest_s=0.005)
            for number in range(len(self.workers), len(self.workers) + CLIENTS)
        ]
        self.workers += workers

        def wait_for_enqueues():
            target = len(self.history.enqueues) + 50
            wait_until(
                lambda: stop.is_set() or len(self.history.enqueues) >= target,
                WAIT_S,
                "the clients get replies",
            )

        with contextlib.ExitStack() as stack:
            for worker in workers:
                worker.start()
                stack.callback(worker.end)
            wait_for_enqueues()
            yield
            wait_for_enqueues()
        self.assertEqual([worker.error for worker in workers], [None] * CLIENTS)

    def upgrade(self, node):
        self.assertEqual(node.interrupt(WAIT_S), 0)
        with programs.nodes_of(self.new):
            self.assertGreater(node.start().wait_ready(WAIT_S).snapshot_index, 0)
        index = self.cluster.leader(WAIT_S).status().commit_index
        wait_until(lambda: node.wait_ready(WAIT_S).applied_index >= index, WAIT_S, "it catches up")

    def make_leader(self, node):
        if self.cluster.leader(WAIT_S) is not node:
            self.client.transfer(node.address)

    def settled_versions(self):
        return [status.state_version for status in self.cluster.wait_settled(WAIT_S).values()]

    def stored(self):
        """Return the keys, and all queues except that of the load."""
        queue = self.client.queue("held")
        found = queue.describe()
        return (
            [row for row in self.client.queues() if row[0] != QUEUE],
            queue.peek(10),
            list(self.client.kv_list()),
            found.leased,
            found.settings["delivery_limit"],
        )

    # --- the mixed cluster

    def check_calls_are_refused(self, message):
        for name, call in new_calls(self.client, message).items():
            with self.subTest(name), self.assertRaisesRegex(RefusedError, UPGRADE):
                call()

    def check_commands_are_refused(self, receipt):
        for words in new_commands(receipt):
            with self.subTest(words):
                done = self.mqclient(ROOT, *words)
                self.assertEqual((done.returncode, done.stdout), (1, ""), done.stderr)
                self.assertRegex(done.stderr, UPGRADE)

    def read_in_a_transaction(self):
        """Get the results that version 4 extends. In a transaction they enter the digest, so old
        and new nodes must compute the same bytes."""
        self.client.queue("read").enqueue_batch(["a", "b"])
        steps = [
            queuecommands.encode_describe(b"read"),
            queuecommands.encode_inspect(b"read", 2),
            queuecommands.encode_lease(b"read", 60_000),
        ]
        command = commands.encode_execute([*steps, *map(queuecommands.newest_form, steps)])
        results = self.client._perform(
            Command(command, lambda _, payload: commands.decode_execute_result(payload))
        )
        self.assertEqual([status for status, _ in results], [commands.Status.OK] * 6)
        self.client.queue("read").purge(leased=True)

    def check_single_messages(self, leased, delayed):
        """Find and change messages that were loaded from the release's snapshot."""
        queue, ids = self.client.queue("held"), [leased, READY_ID, delayed]
        self.assertEqual(
            [queue.inspect(id=each)[1][0].state for each in ids], ["leased", "ready", "delayed"]
        )
        self.assertEqual(list(queue.promote(ids).values()), ["leased", "ready", "promoted"])
        self.assertEqual(list(queue.cancel(ids[:2]).values()), ["leased", "cancelled"])
        self.assertEqual([each.text for each in queue.peek(10)], ["later"])

    # --- the released client

    def check_the_released_library(self):
        queue = self.client.queue
        for name in ("bills", "stock"):
            queue(name).subscribe("orders")
        for name in ("groups", "loop"):
            queue(name).enqueue_batch(["a1", "a2", "a3"], group="a")
            queue(name).enqueue_batch(["b1", "b2"], group="b")
        queue("limited").configure(max_leased=2, rate=100_000)
        queue("limited").enqueue_batch(list("12345"))
        job = queue("results").submit("work")

        done = subprocess.run(
            [sys.executable, "-c", OLD_PROGRAM, ",".join(self.cluster.addresses)],
            env=os.environ | {"PYTHONPATH": self.old},
            cwd=self.old,
            text=True,
            capture_output=True,
            timeout=WAIT_S,
            check=False,
        )
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        seen = json.loads(done.stdout)
        bills, stock = (queue(name).dequeue_many(10) for name in ("bills", "stock"))
        for copies in (bills, stock):
            self.assertEqual(
                [message.text for message in copies],
                ["single", "batch 1", "batch 2", "stream 1", "stream 2"],
            )
        self.assertEqual(
            seen,
            {
                "ids": [message.id for message in bills],
                "loop": ["a1", "b1", "a2", "b2", "a3"],
                "groups": [["a1", "b1"], ["a2", "b2"], ["a3"]],
                "limited": [["1", "2"], ["3", "4"], ["5"]],
            },
        )
        self.assertEqual((job.state(), job.result(0)), ("done", None))

    def check_the_released_command_line(self):
        """Run its commands on a log, a queue and statistics that have all the new features."""
        queue = self.client.queue("bills")
        queue.configure(group_limit=2, max_leased=5, rate=1000)
        queue.submit("first", group="g")
        queue.dequeue(lease_s=600).ack(result=1)
        queue.schedule("second", "tick", every_s=1, group="g")
        wait_until(lambda: queue.describe().behind, WAIT_S, "three ticks come")
        queue.enqueue("the last one")
        for line, expected in (
            ("describe -q bills", "ready"),
            ("inspect -q bills", "tick"),
            ("request_log", 'enqueue bills "the last one"'),
            ("queues", "bills"),
            ("why", "all is well"),
            ("stats", "bills"),
            ("status", "leader"),
        ):
            with self.subTest(line):
                done = self.mqclient(self.old, *line.split())
                self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
                self.assertIn(expected, done.stdout)

    def mqclient(self, folder, *words):
        return launch.mqclient(self.cluster.addresses, *words, root=folder, given="a line\n")


if __name__ == "__main__":
    unittest.main()
