"""Makes an archive of files with the features of state version 5, and tasks in flight. It needs
Django and django-tasks.

The commit that added the archive has this file with the release's imports, and its commands.

`log`, `snapshot` and `backup` hold the same state: a data directory without a snapshot, one whose
snapshot refers to page files, and a backup file. `survivor` and `survivor-snapshot` are a shard
that has taken over a lost one, and whose memory is full. All nodes ran with `cluster.secret`, which
protects nothing else. `said.json` has what the release reported.
"""

import importlib
import json
import os
import subprocess
import sys
from unittest import mock

from raftnet import shards
from raftnet.client import Client
from raftnet.tasks.connection import Connection
from tests.cluster.upgrade import storing_version4 as version4
from tests.cluster.upgrade.storing import ANSWER_S, DAY_S, LEASE_S
from tests.cluster.upgrade.storing_version4 import BACKLOG, ONE, SECRET, SOURCE, TARGET
from tools.processes import ROOT, wait_until

PAST_S = 1_600_000_000  # the Unix time of the workers, so that a sleep of days is over in tests
DJANGO_APP = "raftnet.tasks.django:app"
DJANGO = "import django, json; django.setup(); from tests.tasks.djangoshop.tasks import *\n"
_SMALL_NODE = (
    f"import sys; sys.path[0] = {ROOT!r}; from raftnet.server import command; "
    "command._MEMORY_MIN = 0; command.main()"
)
_ORDERS = """import json, sys; from storedtasks import *
print(json.dumps({
    name: (async_order if name == "async" else order).enqueue(name, payment=PAYMENT).id
    for name in sys.argv[1:]}))"""
_DJANGO_STARTED = """print(json.dumps({
    "finished": double.enqueue(21).id, "failed": broken.enqueue().id,
    "asleep": nap.enqueue("2d").id, "retried": flaky.using(backend="retrying").enqueue(1).id}))"""


def run_python(client, folder, *arguments, **variables):
    """Run Python in this directory as a client of the same cluster, and return its output. `folder`
    has the secret file."""
    done = subprocess.run(
        [sys.executable, *arguments],
        cwd=os.path.dirname(os.path.abspath(__file__)),
        text=True,
        capture_output=True,
        timeout=2 * ANSWER_S,
        check=False,
        env=os.environ
        | variables
        | {
            "PYTHONPATH": ROOT,
            "RAFTNET_SERVERS": ",".join(client.servers),
            "RAFTNET_SECRET_FILE": os.path.join(folder, SECRET),
            "SHOP_FOLDER": folder,
            "DJANGO_SETTINGS_MODULE": "tests.tasks.djangoshop.settings",
        },
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def work(client, folder, app, *options, **variables):
    """Run a pool until no job is ready."""
    run_python(
        client,
        folder,
        os.path.join(ROOT, "mqclient.py"),
        "work",
        app,
        "--burst",
        "--processes",
        "1",
        *options,
        **variables,
    )


def set_up_worker():
    importlib.import_module("django").setup()
    Connection.now = lambda _: PAST_S + 3600 * int(os.environ["HOUR"])


def fill_tasks(client, folder):
    """Return the ids of the app's jobs and of Django's results, by the state that they are in."""

    def enqueue(*arguments):
        return json.loads(run_python(client, folder, "-c", *arguments))

    def run_pool(app, hour):
        work(client, folder, app, "--setup", "storing_version5:set_up_worker", HOUR=str(hour))

    for name in ("orders", "shop"):
        client.queue(name).configure(backoff="1h", backoff_max="1h")
    jobs = enqueue(
        _ORDERS,
        "finished",
        "after a step",
        "dead",
        "asleep",
        "asleep for long",
        "in a gather",
        "after a gather",
        "async",
    )
    run_pool("storedtasks:app", 0)
    # After an hour, a parent checks its children only every ten minutes: it stays delayed in tests.
    client.queue("orders").promote(jobs["in a gather"])
    run_pool("storedtasks:app", 1)
    results = enqueue(DJANGO + _DJANGO_STARTED)
    run_pool(DJANGO_APP, 0)
    results["ready"] = enqueue(DJANGO + "print(json.dumps(double.enqueue(4).id))")
    return {"jobs": jobs | enqueue(_ORDERS, "ready"), "django": results}


def fill_queues(client):
    """A backlog, a paused queue, and a deduplication window that was shortened."""
    client.queue("backlog").enqueue_many(BACKLOG)
    client.queue("paused").enqueue("waits")
    client.queue("paused").pause()
    once = client.queue("once")
    once.configure(dedup_window_s=DAY_S)
    first = once.enqueue("pay", dedup="order-17")
    once.configure(dedup_window_s=3600)
    return {"once": first}


def fill_sqs(peer):
    """Return the receipt handles by body. That of "late" is past its visibility timeout, and the
    FIFO queue has one group with two messages in flight."""

    def receive(queue, count, seconds):
        return {
            each["Body"]: each["ReceiptHandle"]
            for each in peer.ok(
                "ReceiveMessage", queue, MaxNumberOfMessages=count, VisibilityTimeout=seconds
            )["Messages"]
        }

    peer.ok("CreateQueue", QueueName="sqs")
    peer.ok(
        "CreateQueue",
        QueueName="sqs.fifo",
        Attributes={"FifoQueue": "true", "ContentBasedDeduplication": "true"},
    )
    for body in ("deleted", "in flight", "late"):
        peer.ok("SendMessage", "sqs", MessageBody=body)
    for body in ("first", "second", "third"):
        peer.ok("SendMessage", "sqs.fifo", MessageBody=body, MessageGroupId="g")
    peer.ok("DeleteMessage", "sqs", ReceiptHandle=receive("sqs", 1, 0)["deleted"])  # a SETTLE
    return receive("sqs", 1, 40_000) | receive("sqs", 1, 1) | receive("sqs.fifo", 2, 40_000)


class MakingVersion5(version4.MakingVersion4):
    """One run, in a temporary folder."""

    def one_cluster(self):
        """All features except a lost shard and the throttle."""
        node = self.start(ONE)
        self.cluster.addresses[:] = [ONE]
        with Client(node.endpoint) as client:
            said = fill_queues(client) | fill_tasks(client, self.made)
            said["tokens"] = version4.fill_tokens(client)
            with version4.sqs_peer(self.cluster, said["tokens"]["operator"][1]) as peer:
                said["receipts"] = fill_sqs(peer)
            wait_until(lambda: client.queue("sqs").describe().ready, ANSWER_S, "a receipt is late")
            self.store(node, "log", "snapshot").update(said, listing=version4.listing(client))
            client.backup(os.path.join(self.made, "backup"))
        self.end()

    def survivor(self):
        """Shard 1 gives up shard 2, and then throttles a lease."""
        node, lost = self.start(SOURCE), self.start(TARGET)
        with Client(node.endpoint) as client:
            shards.add(client, [TARGET])
            shards.move(client, [b"lost"], 2)
            lost_id = client.queue("lost").enqueue("lost")
            client.queue("kept").enqueue_batch(["leased", "ready"])
            lost.kill()
            shards.give_up(client, [2], [])
        node.kill()
        with mock.patch.object(
            type(node),
            "command",
            [sys.executable, "-c", _SMALL_NODE, *node.arguments, "--memory", "16M"],
        ):
            node.start()
        node.wait_ready()
        with Client(node.endpoint) as client:
            client.queue("kept").lease(LEASE_S)
            self.store(node, "survivor", "survivor-snapshot")["lost"] = lost_id
        self.end()


if __name__ == "__main__":
    making = MakingVersion5()
    with making.cluster:
        making.one_cluster()
        making.survivor()
        making.pack(sys.argv[1])
