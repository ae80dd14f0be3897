"""Scene: a cluster whose first nodes can be made silent, and the machine of its clients."""

import contextlib
import itertools
import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import NamedTuple

from raftnet import shards
from raftnet.client import Client
from raftnet.localcluster.shards import form_store
from tests.cluster.silent.jobs import EMPTY, MARKS, PREFIX
from tests.support.secretfiles import secret_file
from tests.support.steadyleader import STEADY_LEADER
from tools.network import emulatednetwork
from tools.processes import HOST_PORT, LocalCluster, own_environment, wait_until

WAIT_S = 120.0  # only a guard against hanging
FROZEN, DROPPED = "frozen", "dropped"
LEADER, FOLLOWER = "leader", "follower"
# The first node is first in the clients' list, or among the addresses of one host name, or in the
# map of shards. In the last case, the clients' list has only another shard.
LIST, NAME, MAP = "list", "name", "map"
HOST_NAME = "nodes.test"


class Row(NamedTuple):
    """How the first node becomes silent, its role until then, and how clients come to dial it."""

    silence: str
    role: str
    place: str
    is_secured: bool = False  # with a secret, a prefixed token and a second shard

    @property
    def name(self):
        words = [self.silence, self.role, self.place]
        if self.is_secured:
            words.append("secured")
        return "_".join(words)


class Scene(contextlib.ExitStack):
    """A context manager that stops everything. Within it, this thread is on the clients' machine.
    Raises SkipTest if the row cannot run here.

    `operator` is a client with all rights. `silent` has the addresses of the silent nodes."""

    def __init__(self, row, nodes=3):
        super().__init__()
        self.row, self._count = row, nodes
        self.silent = []
        self.marks = []  # all that `new_marks` has returned
        self._numbers = itertools.count()

    def __enter__(self):
        with contextlib.ExitStack() as on_error:
            on_error.push(self)
            self._start()
            on_error.pop_all()
        return self

    def _start(self):
        if not os.path.exists("/proc/net/tcp"):
            raise unittest.SkipTest("it needs Linux")
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="raftnet-")))
        shutil.copy(Path(__file__).with_name("dialhook.py"), self.folder / "sitecustomize.py")
        self._notes = self.folder / "notes"
        self._notes.touch()
        hosts = []
        if self.row.silence == DROPPED or self.row.place == NAME:
            if reason := emulatednetwork.unavailable():
                raise unittest.SkipTest(f"no emulated network: {reason}")
            self._network = self.enter_context(emulatednetwork.Network(self._count + 2))
            *hosts, own_host = self._network.hosts
            self.enter_context(own_host.inside())
        self.cluster = self._start_cluster(self._count, hosts[:-1])
        self.servers = self.cluster.addresses
        self.operator = self.enter_context(Client(self.cluster.endpoint, WAIT_S))
        if self.row.is_secured:
            other_shard = self._start_cluster(1, hosts[-1:])
            form_store([self.cluster, other_shard])
            if self.row.place == MAP:
                self.servers = other_shard.addresses
            self._shop_url = self.operator.create_token("shop", prefix=PREFIX)
            self._monitor_url = self.operator.create_token("monitor", "read")
        self.launcher = []  # the words before the command of each program
        if self.row.place == NAME:
            self._name_nodes()
        self.keep_here(MARKS, EMPTY)
        self.leader = self.cluster.addresses[0 if self.row.role == LEADER else -1]
        self.operator.transfer(self.leader)
        self.cluster.wait_settled(WAIT_S)

    def _start_cluster(self, count, hosts):
        cluster = self.enter_context(
            LocalCluster(
                count,
                arguments=STEADY_LEADER,
                hosts=hosts,
                status_s=WAIT_S,
                secret=secret_file() if self.row.is_secured else None,
            )
        )
        cluster.addresses.sort()  # as in the map of shards
        cluster.nodes.sort(key=lambda node: node.address)
        return cluster.start(WAIT_S)

    def _name_nodes(self):
        """Give programs their own /etc/hosts, which gevent's and uvloop's look-ups read too."""
        lines = [f"{node.host.address} {HOST_NAME}\n" for node in self.cluster.nodes]
        path = self.folder / "hosts"
        path.write_text("".join(["127.0.0.1 localhost\n", *lines]))
        self.launcher = [
            "unshare",
            "--mount",
            "sh",
            "-ec",
            'mount --bind "$0" /etc/hosts; exec "$@"',
            str(path),
        ]
        if (
            shutil.which("unshare") is None
            or subprocess.run([*self.launcher, "true"], capture_output=True, check=False).returncode
        ):
            raise unittest.SkipTest("no mount namespace for a private /etc/hosts")
        self.servers = [f"{HOST_NAME}:{HOST_PORT}"]

    def keep_here(self, *queues):
        """Put the queues on the shard whose nodes become silent."""
        if self.row.is_secured:
            shards.move(self.operator, [name.encode() for name in queues], 1)

    # --- silence

    def silence(self, count=1):
        """Make the first nodes silent, and wait until the others have a leader."""
        for node in self.cluster.nodes[:count]:
            if self.row.silence == FROZEN:
                node.suspend()
            else:
                self._network.isolate(node.host)
        self.silent = self.cluster.addresses[:count]
        self.leader = wait_until(self._agreed_leader, WAIT_S, "the other nodes have a leader")
        self.operator.queue(MARKS).size()  # so that no later call of the operator is delayed

    def _agreed_leader(self):
        leaders = {node.status().leader for node in self.cluster.nodes[len(self.silent) :]}
        if len(leaders) == 1 and leaders.isdisjoint(self.silent):
            return leaders.pop()
        return None

    def heal(self):
        """End the silence, and wait until the nodes have caught up."""
        if self.row.silence == FROZEN:
            for node in self.cluster.nodes:
                node.resume()
        else:
            self._network.heal()
        self.silent = []
        self.cluster.wait_settled(WAIT_S)

    # --- for the clients

    def environment(self, is_monitor=False):
        """Return the variables of a program. A monitor's token has no prefix."""
        variables = own_environment() | {"HOME": str(self.folder), "SILENT_NOTES": str(self._notes)}
        servers = ",".join(self.servers)
        if not self.row.is_secured:
            return variables | {"RAFTNET_SERVERS": servers}
        url = self._monitor_url if is_monitor else self._shop_url
        pin = url.rpartition("/")[2]
        return variables | {"RAFTNET_URL": f"raftnet://{self.token(is_monitor)}@{servers}/{pin}"}

    def token(self, is_monitor=False):
        """Return the token for HTTP. Without a secret, any will do."""
        if not self.row.is_secured:
            return "any"
        url = self._monitor_url if is_monitor else self._shop_url
        return url.removeprefix("raftnet://").partition("@")[0]

    def new_name(self, word):
        """Return a name that no other file, queue or mark has."""
        return f"{word}-{next(self._numbers)}"

    def new_marks(self, count):
        """Return marks, each of which must then be stored exactly once."""
        marks = [self.new_name("mark") for _ in range(count)]
        self.marks += marks
        return marks

    def take_stored(self):
        """Return the marks in the queue, which becomes empty, and those of Celery's tasks."""
        stored = self._notes.read_text().split()
        while messages := self.operator.queue(MARKS).dequeue_many(1000):
            stored += [message.text for message in messages]
        return stored
