"""Makes an archive of the files that a release writes, and of what it reported about them.

The archives are listed in support/releases.py. They never change, because the files of a release
must open for ever. The release's own code does all the work, so run this file as it is in
the release's next commit, and outside the project:

    git archive --prefix=COMMIT/ COMMIT | tar -x -C /tmp
    PYTHONPATH=/tmp/COMMIT python3 -P tests/cluster/upgrade/storing.py stored-COMMIT.zip

Each folder in it is a data directory as kill -9 leaves it, `backup` a file of `mqclient.py backup`.
`said.json` tells by name what the nodes said of the state: a snapshot's index, size, checksum and
digest, and what a client saw. From state version 3 on, `plots` is the file of a web process.
"""

import json
import os
import shutil
import socket
import subprocess
import sys
import threading
import time
import urllib.request
import zipfile

from raftnet.client import Client, HeldSnapshot, NoAnswerError, Overflow
from raftnet.wire import commands, queuecommands, requests
from raftnet.wire.address import parse_address
from raftnet.wire.frames import FrameReader, Kind, encode_frame
from tools.processes import LocalCluster, NodeProcess, free_ports, wait_until

try:
    from raftnet.wire.operations import STATE_VERSION
except ImportError:  # a release without the table of operations
    from raftnet.wire.commands import STATE_VERSION

# Nobody else is there. A node that has moved still looks for the others where they were.
ADDRESSES = [f"127.77.0.{number}:15001" for number in (1, 2, 3)]
ALONE, VERSION_1 = "127.77.0.4:15001", "127.77.0.5:15001"
CUT_SOON = ["--snapshot-after", "4K", "--keep-log", "4K"]
DAY_S = 86_400
LEASE_S = DAY_S / 2
SESSION = b"kept for resume."  # its first request was "once", to the queue "resumed"
SHOWN = 1_000
# The numbers of a queue's settings, by state version.
SETTINGS = {2: range(1, 10), 3: range(1, 11), 4: range(1, 14)} | dict.fromkeys(
    (5, 6, 7), range(1, 15)
)
ANSWER_S = 60.0
PLOTTED = ("", "plotted", "Käse/1")  # "": all queues together
# A node that knows the replicated state only as it was before leases, keys and transactions.
_NODE_OF_VERSION_1 = (
    "import sys; from raftnet.wire import commands; commands.STATE_VERSION = 1; "
    "from raftnet.nodecommand import main; main()"
)


# --- what a client sees of the state


def messages(client: Client) -> dict:
    """All that is ready, by queue: a state of any version tells that."""
    return {
        name: [
            [message.id, message.data.decode("latin-1")]
            for message in client.queue(name).peek(SHOWN)
        ]
        for name, _ in client.queues()
    }


def listing(client: Client, version: int = STATE_VERSION) -> dict:
    """Queues and keys with all that is known of them, but for requests that wait: these are given
    up soon after a start. It has only the fields of that state version."""
    queues = {name: _queue(client.queue(name), version) for name, _ in client.queues()}
    keys = {
        name.decode("latin-1"): _fields(client.kv_get(name), "version", "expires_ms", "value")
        for name, _, _ in client.kv_list()
    }
    return {"messages": messages(client), "queues": queues, "keys": keys}


def _queue(queue, version: int) -> dict:
    described = queue.describe()
    found = _fields(
        described,
        "configured",
        "ready",
        "ready_bytes",
        "delayed",
        "leased",
        "held_bytes",
        "dedup_ids",
    )
    found["settings"] = [_plain(described.settings[number]) for number in SETTINGS[version]]
    found["leases"] = [
        _fields(lease, "id", "delivery", "deadline_ms", "taken_ms", "deliveries", "consumer")
        for lease in queue.leases(SHOWN)[1]
    ]
    names = ["id", "priority", "deliveries", "expires_ms", "origin", "message"]
    if version >= 3:
        names.append("sent_ms")
    found["inspected"] = [
        _fields(message, *names)
        | {
            "history": [
                _fields(
                    event,
                    "taken_ms",
                    "ended_ms",
                    "index",
                    "deliveries",
                    "reason",
                    "consumer",
                    "text",
                )
                for event in message.history
            ]
        }
        for message in queue.inspect(SHOWN)[1]
    ]
    return found


def _fields(value: object, *names: str) -> dict:
    return {name: _plain(getattr(value, name)) for name in names}


def _plain(value: object) -> object:
    return value.decode("latin-1") if isinstance(value, bytes) else value


def ask(address: str, request: str) -> str:
    """Send the body of a REQUEST to the leader and return the body of its REPLY, both in hex."""
    with (
        socket.create_connection(parse_address(address), ANSWER_S) as sock,
        sock.makefile("rb") as stream,
    ):
        sock.sendall(encode_frame(Kind.REQUEST, 1, bytes.fromhex(request)))
        sock.shutdown(socket.SHUT_WR)
        [(kind, _, body)] = FrameReader().feed(stream.read())
    assert kind == Kind.REPLY, body
    return body.hex()


def plot_lines(path: str, now: float) -> dict:
    """Every point of a plots file as seen at that time, by queue and step. Failures are left out
    if there are none, as in the files of 0.1.0."""
    from raftnet.web.dashboard.rings import STEPS, Rings  # ea093b1 has no web process

    with Rings(path) as rings:
        return {
            name: {
                str(step): [
                    point and list(point if any(point[4:]) else point[:4])
                    for point in rings.line(name.encode(), step, now)
                ]
                for step in STEPS
            }
            for name in PLOTTED
        }


# --- a state with something of everything


def fill(client: Client) -> None:
    """Queues and keys."""
    jobs = client.queue("jobs")
    jobs.configure(delivery_limit=2, backoff_s=3600, backoff_max_s=7200)
    jobs.enqueue_batch([f"job {number}" for number in range(9)])
    jobs.lease(0.1, consumer="slow")  # job 0: its lease ends
    wait_until(lambda: jobs.describe().leased == 0, 10, "a lease ends")
    for delay_s in (None, 0, DAY_S):  # backed off; to the dead letters; delayed
        (taken,) = jobs.lease(LEASE_S, consumer="tired")
        client.nack(taken.receipt, delay_s, "no route")
    first, second, third = jobs.lease(LEASE_S, 3, consumer="Jürgen")
    client.ack(first.receipt)
    client.extend(second.receipt, LEASE_S - 1)
    jobs.dequeue()

    later = client.queue("later")
    later.configure(dedup_window_s=DAY_S, ttl_s=30 * DAY_S)
    for _ in range(2):  # the second time it is known
        later.enqueue("pay", priority=7, delay_s=DAY_S, ttl_s=300 * DAY_S, dedup="order-17")
    later.enqueue_batch(["a", "b"], dedup=["", "order-18"])
    for priority in range(8):
        later.enqueue(f"priority {priority}", priority)

    small = client.queue("small")
    small.configure(
        messages_max=3, bytes_max=1000, overflow=int(Overflow.DEAD_LETTER), dead_letter="overflown"
    )
    small.enqueue_many(map(str, range(5)))
    small.enqueue("short", ttl_s=0.01)
    wait_until(lambda: small.describe().ready == 2, 10, "a message expires")
    client.queue("overflown").redrive("back", 1)

    client.queue("Käse/1").enqueue_batch([b"", bytes(range(256)), "ü", "long " * 500])
    client.queue("empty but there").configure(delivery_limit=1)
    for value in (b"blue", bytes(range(256)), b""):
        client.kv_put("colour", value)
        client.kv_put(b"\xff\x00", value, ttl_s=300 * DAY_S)
    client.kv_put("gone", "x")
    client.kv_delete("gone")
    client.execute(
        [
            {"ack": third.receipt},
            {"enqueue": "b", "messages": ["x"], "priority": 3},
            {"put": "sum", "value": "2", "ttl": DAY_S},
        ],
        when=[{"kv": "gone", "absent": True}],
    )


def fill_version_3(client: Client) -> dict[str, str]:
    """The features of state version 3. Returns the requests with kept replies, and the replies."""
    fleeting = client.queue("fleeting")
    fleeting.configure(expired="drop", dead_letter="never used")
    fleeting.enqueue("dropped", ttl_s=0.01)
    wait_until(lambda: fleeting.describe().ready == 0, 10, "a message expires")

    for name, failures, reason in (("many failures", 20, "no"), ("long reasons", 8, "why " * 60)):
        queue = client.queue(name)
        queue.configure(delivery_limit=0)
        queue.enqueue("poison")
        for number in range(failures):
            client.nack(queue.lease(LEASE_S, consumer="unlucky")[0], 0, f"{number} {reason}")

    purged = client.queue("purged")
    purged.enqueue_batch(["leased", "ready"])
    purged.lease(LEASE_S, consumer="robbed")
    assert purged.purge(leased=True) == 2
    chosen = client.queue("chosen")
    assert chosen.redrive("back", ids=chosen.enqueue_batch(["stays", "moves"])[1:]) == 1
    chosen.inspect()

    client.queue("held").enqueue_batch([f"held {number}" for number in range(7)])
    lease = queuecommands.encode_lease(b"held", int(LEASE_S * 1000), 2, 0, b"keeper")
    newest = queuecommands.newest_form
    leader = client.leader_status().address

    def send(session: bytes, sequence: int, command: bytes) -> tuple[str, str]:
        request = requests.encode_request(session.ljust(16), sequence, 0, [command]).hex()
        return request, ask(leader, request)

    for session in (b"closed", b"reopened"):
        send(session, 1, commands.encode_enqueue(b"sessions", [session]))
        send(session, 2, commands.encode_close())
    return dict(
        [
            send(b"reopened", 3, newest(queuecommands.encode_describe(b"fleeting"))),
            send(b"lease", 1, lease),
            send(b"lease with", 1, newest(lease)),
            send(
                b"transaction", 1, commands.encode_execute([commands.encode_size(b"held"), lease])
            ),
        ]
    )


def keep_a_reply(addresses: list[str]) -> int:
    """The id of a message whose enqueue can be resumed."""
    with Client(addresses, resume=(SESSION, 1)) as client:
        message_id = client.queue("resumed").enqueue("once")
        client.keep_replies()
        return message_id


def wait_in_vain(addresses: list[str], leases: bool) -> None:
    """Requests that wait until this process ends."""

    def wait(number: int) -> None:
        queue = Client(addresses).queue(f"nobody sends {number}")
        queue.lease(60, 2, 3600, "waiter") if number == 2 else queue.dequeue(3600)

    for number in (1, 2)[: 1 + leases]:
        threading.Thread(target=wait, args=(number,), daemon=True).start()


# --- the directories


class Making:
    """One run, in a temporary folder."""

    def __init__(self):
        self.cluster = LocalCluster(founders=False)
        self.made = os.path.join(self.cluster.directory, "made")
        self.said: dict[str, dict] = {}

    def settle(self, client: Client, name: str) -> dict:
        """Copy the directories of the nodes that run, and ask for what they hold."""
        statuses = self.cluster.wait_settled()
        for number, address in enumerate(statuses, 1):
            copy = os.path.join(self.made, name, str(number) if len(statuses) > 1 else "")
            shutil.copytree(self.cluster.data_of(address), copy)
        held = {client.snapshot(address)[1:] for address in statuses}
        assert len(held) == 1, "the snapshots of equal nodes differ"
        said = dict(zip(HeldSnapshot._fields[1:], held.pop()))
        status = next(iter(statuses.values()))
        assert (said["index"], said["digest"]) == (status.applied_index, status.digest)
        said |= {"cluster_id": status.cluster_id.hex(), "state_version": status.state_version}
        self.said[name] = said
        return said

    def end(self) -> None:
        """All nodes are killed, and forgotten."""
        self.cluster.kill()
        self.cluster.nodes.clear()

    def alone(self) -> None:
        """One node whose log holds everything, and a backup of the same state."""
        self.cluster.add(ALONE, [ALONE])
        self.cluster.start()
        with Client([ALONE]) as client:
            fill(client)
            replies = fill_version_3(client) if STATE_VERSION >= 3 else {}
            resumed = keep_a_reply([ALONE])
            wait_in_vain([ALONE], leases=True)
            wait_until(
                lambda: (
                    sum(
                        client.queue(f"nobody sends {number}").describe().waiting
                        for number in (1, 2)
                    )
                    == 2
                ),
                10,
                "two requests wait",
            )
            said = self.settle(client, "alone")
            if STATE_VERSION >= 3:
                shutil.copytree(self.cluster.data_of(ALONE), os.path.join(self.made, "snapshot"))
                said["replies"] = replies
            client.backup(os.path.join(self.made, "backup"))
            said |= {"listing": listing(client), "resumed": resumed}
        self.end()

    def upgraded(self) -> None:
        """The log that ea093b1 wrote for `alone`, continued by this release. Its older messages
        have no time of sending."""
        directory = self.cluster.data_of(ALONE)
        with zipfile.ZipFile(os.path.join(os.path.dirname(__file__), "stored.zip")) as file:
            file.extractall(self.cluster.directory)
        os.rename(os.path.join(self.cluster.directory, "alone"), directory)
        self.cluster.add(ALONE, [ALONE])
        self.cluster.start()
        with Client([ALONE]) as client:
            wait_until(
                lambda: client.leader_status().state_version == STATE_VERSION,
                10,
                "the state version is raised",
            )
            wait_until(
                lambda: (
                    not any(
                        client.queue(f"nobody sends {number}").describe().waiting
                        for number in (1, 2)
                    )
                ),
                ANSWER_S,
                "nobody waits",
            )
            client.queue("Käse/1").enqueue("after the upgrade")
            client.snapshot()
            client.queue("Käse/1").enqueue("after the snapshot")
            self.settle(client, "upgraded")["listing"] = listing(client)
        self.end()
        shutil.rmtree(directory)

    def plots(self) -> None:
        """A web process watches traffic on two queues for three steps, and a node's restart."""
        from raftnet.localcluster.webprocess import WebProcess  # ea093b1 has none

        path = os.path.join(self.made, "plots")
        with (
            LocalCluster(3) as cluster,
            WebProcess(cluster, free_ports(1)[0]) as web,
            Client(cluster.start().addresses) as client,
        ):
            web.arguments[-1] = path
            web.start()
            wait_until(web.log_text, ANSWER_S, "the web process listens")

            def get(route: str):
                return urllib.request.urlopen(f"http://{web.address}/page/{route}", None, ANSWER_S)

            follower = next(node for node in cluster.nodes if node is not cluster.leader())
            with get("stream") as stream:
                moments = (line for line in stream if line.startswith(b"data:"))
                for number, _ in zip(range(30), moments):  # one a second
                    for name, count in zip(PLOTTED[1:], (9, 4)):
                        client.queue(name).enqueue_batch(["x"] * count)
                        client.ack(client.queue(name).lease(LEASE_S, count - 2)[1:])
                    if number in (10, 15):
                        follower.kill() if follower.running else follower.start()
            with get("events") as answer:
                events = json.load(answer)
            web.stop()
            now = time.time()
            self.said["plots"] = {
                "time": now,
                "lines": plot_lines(path, now),
                "events": events,
                "cluster_id": client.leader_status().cluster_id.hex(),
            }

    def version_1(self) -> None:
        """One node whose state has the first version; its log begins with a snapshot."""
        directory = self.cluster.data_of(VERSION_1)
        node = _Version1(VERSION_1, [VERSION_1, "--data", directory, *CUT_SOON], f"{directory}.log")
        self.cluster.nodes.append(node)
        self.cluster.start()
        with Client([VERSION_1]) as client:
            client.queue("old").enqueue_many(f"{number} " * 200 for number in range(20))
            client.queue("old").dequeue_many(15)
            resumed = keep_a_reply([VERSION_1])
            client.snapshot()
            client.queue("Käse/1").enqueue_batch([b"", bytes(range(256))])
            wait_in_vain([VERSION_1], leases=False)
            index = node.status().last_index
            wait_until(lambda: node.status().applied_index > index, 10, "a request waits")
            said = self.settle(client, "version-1")
            said |= {"messages": messages(client), "resumed": resumed}
        assert said["state_version"] == 1
        self.end()

    def three(self) -> None:
        """Three nodes whose logs begin with a snapshot. In the first log a record is annulled by
        another, the last one is damaged and set aside."""
        for address in ADDRESSES:
            self.cluster.add(address, [address, "--cluster", ",".join(ADDRESSES), *CUT_SOON])
        self.cluster.start()
        with Client(ADDRESSES) as client:
            client.queue("passing").enqueue_many(f"{number} " * 200 for number in range(20))
            client.queue("passing").dequeue_many(19)
            fill(client)
            if STATE_VERSION >= 3:
                fill_version_3(client)
            for address in ADDRESSES:
                client.snapshot(address)
            self.overwrite(client)
            client.kv_put("behind", "the snapshot")
            client.queue("jobs").lease(LEASE_S, consumer="behind the snapshot")
            self.settle(client, "three")["listing"] = listing(client)
        last = self.cluster.nodes[-1]
        self.end()
        assert b"annulled" in subprocess.check_output(
            [sys.executable, "-P", "-m", "tools.decode", "log", f"{self.made}/three/1"]
        )
        self.set_aside(last, os.path.join(self.made, "three", "3"))

    def overwrite(self, client: Client) -> None:
        """The first node leads and appends what nobody else gets; later another entry is there."""
        first, *others = self.cluster.nodes
        client.transfer(first.address)
        for node in others:
            node.kill()
        try:
            with Client([first.address], timeout_s=1) as alone:
                alone.queue("never").enqueue("overwritten")
        except NoAnswerError:
            first.kill()
        for node in others:
            node.start()
        client.kv_put("instead", "of that")
        first.start()

    def set_aside(self, node: NodeProcess, directory: str) -> None:
        """Flip a bit in the midst of the log and start that node alone."""
        with open(os.path.join(directory, "log"), "r+b") as log:
            middle = len(log.read().rstrip(b"\0")) // 2  # without the room ahead
            log.seek(middle)
            (byte,) = log.read(1)
            log.seek(middle)
            log.write(bytes((byte ^ 1,)))
        node.arguments = [node.address, "--data", directory]
        with node:
            node.start()
            wait_until(lambda: node.status() and node.status().heals, 10, "it wants to heal")
        assert os.path.exists(os.path.join(directory, "damaged-1.log"))

    def pack(self, path: str) -> None:
        """All of it as one file."""
        with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED, compresslevel=9) as file:
            for folder, _, names in os.walk(self.made):
                for name in sorted(names):
                    whole = os.path.join(folder, name)
                    file.write(whole, os.path.relpath(whole, self.made))
            file.writestr("said.json", json.dumps(self.said, ensure_ascii=False))


class _Version1(NodeProcess):
    """A node that knows no newer state."""

    @property
    def command(self) -> list[str]:
        return [sys.executable, "-P", "-c", _NODE_OF_VERSION_1, *self.arguments]


def main() -> None:
    """The file's path is the only argument."""
    making = Making()
    with making.cluster:
        if STATE_VERSION >= 3:
            making.upgraded()
            making.plots()
        else:
            making.version_1()
        making.alone()
        making.three()
        making.pack(sys.argv[1])


if __name__ == "__main__":
    main()
    sys.stdout.flush()
    os._exit(0)  # those who wait go on to do so
