"""Makes an archive of files that have every feature of state version 4.

The commit that added the archive has this file with the release's imports, and its commands.

`log`, `snapshot` and `backup` hold the same state: a data directory without a snapshot, one with a
snapshot, and a backup file. `shard-1` and `shard-2` are a store in the middle of a move: shard 1
has packed the names under MOVING, and shard 2 has the first of two chunks. `shard-1-snapshot` and
`shard-2-snapshot` are the same with snapshots. All nodes ran with `cluster.secret`, which protects
nothing else. `said.json` has what the release reported.
"""

import contextlib
import hashlib
import os
import shutil
import sys

from raftnet import shards as store
from raftnet.client import Client, Credential, Endpoint, RefusedError
from raftnet.client.calls.operation import Command, read
from raftnet.localcluster.webprocess import WebProcess
from raftnet.security.generating import create_secret
from raftnet.wire import moves, shards
from raftnet.wire.slots import slot_of
from tests.cluster.upgrade.storing import ANSWER_S, DAY_S, LEASE_S, Making, _fields, _plain
from tests.web.sqs.signing import Peer
from tools.processes import free_ports, wait_until

ONE, SOURCE, TARGET = (f"127.77.0.{number}:15001" for number in (6, 7, 8))
SECRET = "cluster.secret"
BACKLOG = [f"{number:04} ".encode() * 200 for number in range(6_000)]  # paging starts at 4 MiB
TICKS = "ticks"  # the queue of the schedules; it grows whenever a node runs
MOVING, MOVED, STAYING = "moving/", "moved/", "staying/"
COLOUR = {
    "colour": {"DataType": "String", "StringValue": "red"},
    "raw": {"DataType": "Binary", "BinaryValue": "AP8="},
}
SQS_QUEUES = ("sqs", "sqs-dead", "sqs.fifo")


# --- what a client sees of the state


def listing(client):
    """Return everything except the ticks of schedules, which follow the wall clock."""
    return {
        "queues": {
            name: _queue(client.queue(name)) for name, _ in client.queues() if name != TICKS
        },
        "keys": {
            _plain(name): _fields(client.kv_get(name), "version", "expires_ms", "value")
            for name, _, _ in client.kv_list()
        },
        "subscriptions": [list(row) for row in client.subscriptions()],
        "schedules": [
            _fields(row, "queue", "name", "rule", "zone", "group", "priority", "ttl_s")
            for row in client.schedules()
        ],
        "tokens": [
            _fields(row, "name", "id", "role", "prefix", "expires_ms") for row in client.tokens()
        ],
    }


def _queue(queue):
    described = queue.describe()
    return _fields(
        described,
        "configured",
        "ready",
        "ready_bytes",
        "delayed",
        "leased",
        "held_bytes",
        "dedup_ids",
        "behind",
        "groups",
        "subscribers",
    ) | {
        "settings": [_plain(described.settings[number]) for number in range(1, 14)],
        "messages": [
            _fields(
                each,
                "id",
                "state",
                "priority",
                "deliveries",
                "expires_ms",
                "origin",
                "sent_ms",
                "group",
                "keep_ms",
                "due_ms",
                "delivery",
                "consumer",
            )
            | {
                "sha256": hashlib.sha256(each.message).hexdigest(),
                "history": [_fields(event, "reason", "text") for event in each.history],
            }
            for each in queue.inspect(20, state="all")[1]
        ],
    }


def sqs_listing(peer):
    """Return the attributes and tags of the SQS queues."""
    return {
        name: [
            peer.ok("GetQueueAttributes", name, AttributeNames=["All"]),
            peer.ok("ListQueueTags", name),
        ]
        for name in SQS_QUEUES
    }


def with_token(addresses, credential):
    """Return a client of these addresses that has only this pin and token."""
    return Client(Endpoint(tuple(addresses), credentials=(Credential(*credential),)), ANSWER_S)


@contextlib.contextmanager
def sqs_peer(cluster, token):
    """Run a web process, and yield an SQS connection to it."""
    with WebProcess(cluster, free_ports(1)[0]).start() as web:
        wait_until(lambda: "raftnet web: open " in web.log_text(), ANSWER_S, "it listens")
        peer = Peer(web.address, token)
        with contextlib.closing(peer.http):
            yield peer


# --- the features


def fill_tokens(client):
    """Return the credential of each token by its name."""
    urls = {
        "shop": client.create_token("shop", prefix="shop."),
        "reader": client.create_token("reader", "read", expires=3000 * DAY_S),
        "operator": client.create_token("operator", "admin"),
        "revoked": client.create_token("revoked"),
    }
    found = {}
    for name, url in urls.items():
        with Client(url) as user:
            (credential,) = user.endpoint.credentials
            found[name] = [credential.pin, credential.token]
    client.revoke_token("revoked")
    with Client(urls["shop"]) as user, contextlib.suppress(RefusedError):
        user.queue("shop.orders").enqueue("allowed")
        user.queue("other").enqueue("forbidden")
    return found


def fill_jobs(client, root=""):
    """Groups, limits, results, a topic, schedules and single messages, in names under `root`.
    Returns the ids of the jobs, and the receipts of the leases that are left."""
    groups = client.queue(f"{root}groups")
    groups.configure(max_leased=5, rate=100_000)
    for name in "ab":
        groups.enqueue_batch([f"{name}{number}" for number in (1, 2, 3)], group=name)
    groups.enqueue("a4", delay_s=DAY_S, group="a")
    (first,) = groups.lease(LEASE_S, consumer="grouped")
    client.queue(f"{root}wide").configure(group_limit=3)

    results = client.queue(f"{root}results")
    names = ("done", "rejected", "leased", "released", "cancelled")
    jobs = {name: results.submit(name, keep_s=300 * DAY_S).id for name in names}
    done, rejected, leased, released = results.lease(LEASE_S, 4, consumer="worker")
    done.ack(result={"sum": 6})
    rejected.reject("no such user")
    client.release(released.receipt)
    results.cancel(jobs["cancelled"])
    results.promote(results.enqueue("promoted", delay_s=DAY_S))

    for name in ("bills", "stock"):
        client.queue(f"{root}{name}").subscribe(f"{root}sales")
    client.queue(f"{root}sales").enqueue_batch(["order 17", "shared " * 500])
    return {"jobs": jobs, "grouped": str(first.receipt), "job": str(leased.receipt)}


def fill_schedules(client):
    """One schedule that has ticked, and one with a time zone."""
    ticks = client.queue(TICKS)
    ticks.schedule("often", "tick {tick}", every_s=1, group="clock", priority=2, ttl_s=DAY_S)
    ticks.schedule("morning", "report", cron="30 7 * * mon-fri", zone="Europe/Berlin")
    wait_until(lambda: ticks.describe().ready, ANSWER_S, "a tick")


def fill_sqs(peer):
    """Return a message that is in flight, and the ids of those that wait."""
    peer.ok("CreateQueue", QueueName="sqs-dead")
    peer.ok(
        "CreateQueue",
        QueueName="sqs",
        tags={"team": "shop"},
        Attributes={
            "VisibilityTimeout": "43200",
            "MessageRetentionPeriod": "1209600",
            "RedrivePolicy": (
                '{"deadLetterTargetArn": "arn:aws:sqs:local:000000000000:sqs-dead", '
                '"maxReceiveCount": 2}'
            ),
        },
    )
    peer.ok(
        "CreateQueue",
        QueueName="sqs.fifo",
        Attributes={"FifoQueue": "true", "ContentBasedDeduplication": "true"},
    )
    peer.ok("SendMessage", "sqs", MessageBody="in flight")
    (in_flight,) = peer.ok("ReceiveMessage", "sqs")["Messages"]
    return {
        "in flight": in_flight,
        "sent": {
            queue: peer.ok(
                "SendMessage",
                queue,
                MessageBody="Käse",
                MessageGroupId="g",
                MessageAttributes=COLOUR,
            )
            for queue in ("sqs", "sqs.fifo")
        },
    }


# --- the directories


class MakingVersion4(Making):
    """One run, in a temporary folder."""

    def __init__(self):
        super().__init__()
        os.makedirs(self.made)
        create_secret(os.path.join(self.made, SECRET))
        self.cluster.arguments += ["--secret", os.path.join(self.made, SECRET)]

    def start(self, address):
        """Start a cluster of one node, and return the node."""
        node = self.cluster.add(address, [address]).start()
        wait_until(lambda: node.wait_ready().role == "leader", ANSWER_S, "it is the leader")
        return node

    def store(self, node, name, with_snapshot):
        """Copy a node's directory before and after a snapshot, and note that snapshot."""
        shutil.copytree(self.cluster.data_of(node.address), os.path.join(self.made, name))
        with Client(node.endpoint) as client:
            held = client.snapshot(node.address)
        assert held.index == node.status().last_index, "the state has changed meanwhile"
        shutil.copytree(self.cluster.data_of(node.address), os.path.join(self.made, with_snapshot))
        self.said[name] = held._asdict() | {"cluster_id": node.status().cluster_id.hex()}
        return self.said[name]

    def one_cluster(self):
        """All features except shards."""
        node = self.start(ONE)
        self.cluster.addresses[:] = [ONE]
        with Client(node.endpoint) as client:
            said = fill_jobs(client) | {"tokens": fill_tokens(client)}
            client.queue("backlog").enqueue_many(BACKLOG)
            with sqs_peer(self.cluster, said["tokens"]["operator"][1]) as peer:
                said |= fill_sqs(peer) | {"sqs": sqs_listing(peer)}
            fill_schedules(client)
            # A full queue leaves its ticks due, so the state stands still while it is copied.
            client.queue(TICKS).configure(messages_max=1)
            index = node.status().last_index
            wait_until(lambda: node.status().last_index > index, ANSWER_S, "a tick is refused")
            self.store(node, "log", "snapshot").update(said, listing=listing(client))
            client.backup(os.path.join(self.made, "backup"))
        self.end()

    def two_shards(self):
        """One finished move, and one of which the target has only the first chunk."""
        source, target = self.start(SOURCE), self.start(TARGET)
        with Client(source.endpoint) as client:
            tokens = fill_tokens(client)
            store.add(client, [TARGET])
            said = {root: fill_jobs(client, root) for root in (MOVING, MOVED, STAYING)}
            client.queue(f"{MOVING}backlog").enqueue_many(BACKLOG[:700])
            store.move(client, [MOVED.encode()], 2)
            self.said["store"] = said | {"tokens": tokens}
        target.kill()
        with Client(source.endpoint) as client:
            client._perform(
                Command(
                    moves.encode_pack(shards.set_of([slot_of(MOVING.encode())]), 2, 0, 2**24),
                    lambda *_: None,
                )
            )
            label = client._perform(
                read(shards.encode_shards(), lambda _, payload: shards.decode_view(payload))
            ).parcel
            chunk = client._perform(
                read(moves.encode_parcel(label.entry, 0), lambda _, payload: payload)
            )
        assert label.chunks == 2
        self.store(source, "shard-1", "shard-1-snapshot")
        source.kill()
        with Client(target.start().endpoint) as client:
            client._perform(Command(moves.encode_chunk(label, 0, chunk), lambda *_: None))
        self.store(target, "shard-2", "shard-2-snapshot")
        self.end()


if __name__ == "__main__":
    making = MakingVersion4()
    with making.cluster:
        making.one_cluster()
        making.two_shards()
        making.pack(sys.argv[1])
