"""The ways into a cluster. Each one runs real processes, and records their dials."""

import contextlib
import http.client
import json
import os
import queue
import re
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from tests.cluster.silent.jobs import MARKS, PREFIX
from tests.cluster.silent.scene import MAP, WAIT_S
from tests.support.secretfiles import secret_file
from tests.web.sqs.signing import Peer
from tools.processes import HOST, ROOT, die_with_parent, free_ports

PRODUCER = os.path.join(os.path.dirname(__file__), "producer.py")


class Dial(NamedTuple):
    """A line from dialhook.py."""

    pid: int
    at: float  # time.monotonic()
    address: str
    still_open: list[str]  # the addresses of the process's other dials and connections


class Program:
    """A process in its own group. Its output is read in the background."""

    def __init__(self, command, **options):
        self._process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
            preexec_fn=die_with_parent,  # noqa: PLW1509
            **options,
        )
        self.pid = self._process.pid
        self._output, self._unread = [], queue.SimpleQueue()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self):
        for line in self._process.stdout:
            self._output.append(line)
            self._unread.put(line)
        self._unread.put(None)

    def send(self, line):
        print(line, file=self._process.stdin, flush=True)

    def expect(self, pattern):
        """Return the match in the next line of output that has one."""
        deadline = time.monotonic() + WAIT_S
        with contextlib.suppress(queue.Empty):
            while line := self._unread.get(timeout=max(0, deadline - time.monotonic())):
                if match := re.search(pattern, line):
                    return match
        raise AssertionError(f"no {pattern!r} in the output:\n{''.join(self._output[-30:])}")

    def check_exit(self):
        assert self._process.wait(WAIT_S) == 0, "".join(self._output)

    def kill(self):
        if self._process.returncode is None:
            os.killpg(self.pid, signal.SIGKILL)
        with self._process:
            self._reader.join(WAIT_S)


class Way(contextlib.ExitStack):
    """Programs that use a scene's cluster; a context manager that kills them. `root` is the folder
    of raftnet. `use(count)` makes that many calls, all at once if it can, and checks them."""

    has_old_process = True  # a process, `program`, outlives a call
    is_monitor = False  # it asks every node, and stores nothing
    is_one_client = False  # it is one process with one client

    def __init__(self, scene, root=ROOT):
        super().__init__()
        self.scene, self._root = scene, root
        self._dials = scene.folder / scene.new_name("dials")
        self._dials.touch()

    def start(self):
        """Start the processes that outlive a call."""

    def use(self, count):
        raise NotImplementedError

    def first_use_s(self):
        """Start, and make one call. Returns the time from the first dial to the answer."""
        self.start()
        self.use(1)
        return time.monotonic() - self.dials()[0].at

    def dials(self):
        *lines, _unfinished = self._dials.read_text().split("\n")
        return [Dial(*json.loads(line)) for line in lines]

    def python(self, *words, **variables):
        scene = self.scene
        variables |= {
            "SILENT_DIALS": str(self._dials),
            "PYTHONUNBUFFERED": "1",
            "PYTHONPATH": f"{scene.folder}:{self._root}:{ROOT}",
        }
        program = Program(
            [*scene.launcher, sys.executable, *words],
            cwd=scene.folder,
            env=scene.environment(self.is_monitor) | variables,
        )
        self.callback(program.kill)
        return program

    def raftnet(self, *words, **variables):
        return self.python(os.path.join(self._root, "mqclient.py"), *words, **variables)


class Blocking(Way):
    is_one_client = True
    words = (PRODUCER, "blocking")

    def start(self):
        self.program = self.python(*self.words)

    def errors(self, count):
        """Make the calls, and return the errors of those that failed."""
        self.program.send(" ".join(self.scene.new_marks(count)))
        return json.loads(self.program.expect(r"^failed: (.*)")[1])

    def use(self, count):
        errors = self.errors(count)
        assert not errors, errors


class Gevent(Blocking):
    words = ("-m", "gevent.monkey", PRODUCER, "blocking")


class Asyncio(Blocking):
    words = (PRODUCER, "asyncio")


class Uvloop(Blocking):
    words = (PRODUCER, "uvloop")


class Celery(Blocking):
    """A worker, and a producer that waits for each result."""

    is_one_client = False

    def start(self):
        name = self.scene.new_name("celery")
        self.scene.keep_here(PREFIX + name)
        self.python(
            "-m",
            "celery",
            "-A",
            "tests.cluster.silent.celeryapp",
            "worker",
            "--hostname",
            name,
            "--concurrency",
            "2",
            "--without-mingle",
            SILENT_QUEUE=name,
            C_FORCE_ROOT="1",
        )
        self.program = self.python(PRODUCER, "celery", SILENT_QUEUE=name)


class Enqueue(Way):
    has_old_process = False
    is_one_client = True

    def use(self, count):
        program = self.raftnet("enqueue", "-q", MARKS, *self.scene.new_marks(count))
        program.expect(r"^\d+$")
        program.check_exit()


class EnqueueLines(Way):
    is_one_client = True

    def start(self):
        self.program = self.raftnet("enqueue", "-q", MARKS, "-")

    def use(self, count):
        for mark in self.scene.new_marks(count):
            self.program.send(mark)
            self.program.expect(r"^\d+$")


class Status(Way):
    has_old_process = False
    is_monitor = True

    def use(self, count):
        words = ["status"]
        if self.scene.row.place == MAP:  # without addresses, it shows only the listed shard
            words += self.scene.cluster.addresses
        program = self.raftnet(*words)
        program.expect(rf"^{self.scene.leader} +leader ")
        program.check_exit()


class Pool(Way):
    def start(self):
        name = PREFIX + self.scene.new_name("jobs")
        self.scene.keep_here(name)
        self._queue = self.scene.operator.queue(name)
        self.program = self.raftnet(
            "work", "tests.cluster.silent.jobs:store", "-q", name, "--processes", "2"
        )

    def use(self, count):
        self._queue.enqueue_batch(self.scene.new_marks(count))
        for _ in range(count):
            self.program.expect(": done$")


class Web(Way):
    """`raftnet web`. A subclass has `call`, which gets a Peer with a new HTTP connection."""

    def start(self):
        self._address = f"{HOST}:{free_ports(1)[0]}"
        words = ["--listen", self._address, "--plots", self.scene.new_name("plots")]
        if self.scene.row.is_secured:
            words += ["--secret", secret_file(), "-s", ",".join(self.scene.servers)]
        self.program = self.raftnet("web", *words)
        self.program.expect("raftnet web: open ")

    def use(self, count):
        with ThreadPoolExecutor(count) as threads:
            for future in [threads.submit(self._connect_and_call) for _ in range(count)]:
                future.result()

    def _connect_and_call(self):
        peer = Peer(self._address, self.scene.token(self.is_monitor))
        with contextlib.closing(peer.http):
            self.call(peer)

    def request(self, peer, method, path, body=None):
        peer.http.request(method, path, body, {"Authorization": f"Bearer {peer.token}"})
        response = peer.http.getresponse()
        assert response.status in (http.client.OK, http.client.CREATED), response.read()
        return response


class Http(Web):
    def call(self, peer):
        self.request(peer, "POST", f"/queues/{MARKS}", *self.scene.new_marks(1)).read()


class Sqs(Web):
    def call(self, peer):
        (mark,) = self.scene.new_marks(1)
        peer.ok("CreateQueue", QueueName=MARKS)
        peer.ok("SendMessage", MARKS, MessageBody=mark)


class Metrics(Web):
    is_monitor = True

    def call(self, peer):
        text = self.request(peer, "GET", "/metrics?shard=1").read().decode()
        leaders = re.findall(r'(?m)^raftnet_raft_is_leader\{.*node="(.*?)".* 1$', text)
        assert leaders == [self.scene.leader], leaders


class Dashboard(Web):
    """A page that is opened, until it shows the leader and an error for each silent node."""

    is_monitor = True

    def call(self, peer):
        deadline, nodes = time.monotonic() + WAIT_S, []
        with self.request(peer, "GET", "/page/stream?shard=1") as stream:
            while not self._is_current(nodes):
                line = stream.readline()
                assert line and time.monotonic() < deadline, nodes
                if line.startswith(b"data:"):
                    nodes = json.loads(line.removeprefix(b"data:")).get("nodes", nodes)

    def _is_current(self, nodes):
        leaders = [node["address"] for node in nodes if node["leads"]]
        failing = {node["address"] for node in nodes if node["error"]}
        return leaders == [self.scene.leader] and failing >= set(self.scene.silent)
