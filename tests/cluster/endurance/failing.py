"""A lone node whose system calls fail: what it acknowledged is there, whatever it could not do.

strace makes one call of the node's files fail, in each of its threads the same one by number: the
main thread's are those of the start, the others' those of the load. EIO ends the process with
one line, and so does any error of a sync; ENOSPC of a write is a full disk for a moment.
So is ENOSPC of the sync that belongs to a write to the log, which the node cuts off and repeats.
"""

import collections
import os
import shutil
import subprocess
import sys
from collections.abc import Callable

from raftnet.client import Client
from raftnet.errors import RaftnetError
from tests.support import timelimits
from tools.processes import LocalCluster, NodeProcess, wait_until

# The call that makes a write to the log durable. Some builds of Python lack the flag.
LOG_SYNC = "pwritev2" if hasattr(os, "RWF_DSYNC") else "fdatasync"
# (call, error, the numbers that are reached): fsync is for directories, few of which change.
CASES = ((LOG_SYNC, "EIO", range(1, 31)), (LOG_SYNC, "ENOSPC", range(1, 31)),
         ("pwrite64", "EIO", range(1, 9)), ("pwrite64", "ENOSPC", range(1, 9)),
         ("fdatasync", "EIO", range(1, 9)), ("fdatasync", "ENOSPC", range(1, 9)),
         ("fsync", "EIO", range(1, 6)), ("ftruncate", "EIO", range(1, 4)),
         ("rename", "ENOSPC", range(1, 4)))
_MESSAGES = 30
_SLOW_MESSAGES_MAX = 10_000
_LIMIT_S = 60.0
_SNAPSHOT_AFTER = "4K"      # so that snapshots are made, and the log cut, within those messages
_MESSAGE_BYTES = 400


class FailingFailure(Exception):
    """Something does not hold."""


class _Unreachable(Exception):
    """Ends a client's call to a node that no longer listens."""


def unavailable() -> str:
    """Why no call can be made to fail; "" where it can."""
    if sys.platform != "linux" or shutil.which("strace") is None:
        return "calls are made to fail with strace, of Linux"
    found = subprocess.run(["strace", "-D", "-f", "--seccomp-bpf", "-qq", "-e",
                            "trace=fsync", "true"],
                           capture_output=True, text=True)
    return "" if found.returncode == 0 else f"strace cannot trace here: {found.stderr.strip()}"


class Injected(NodeProcess):
    """A node under strace where `inject` says what is to fail."""

    inject = ""

    @property
    def command(self) -> list[str]:
        """The whole command."""
        if not self.inject:
            return super().command
        call = self.inject.partition(":")[0]
        return ["strace", "-D", "-f", "--seccomp-bpf", "-qq", "-o", f"{self.log_path}.calls",
                "-e", "signal=none", "-e", f"trace={call}", "-e", f"inject={self.inject}",
                *super().command]


class FailingRun:
    """Raises FailingFailure, RaftnetError."""

    def __init__(self, say: Callable[[str], None] = lambda text: None):
        self._say = say
        self.ends: collections.Counter[str] = collections.Counter()

    def run(self, call: str, error: str, number: int) -> None:
        """The call of that number fails with that error; then a start where nothing does."""
        what = f"{call} number {number}: {error}"
        with LocalCluster(1, arguments=["--snapshot-after", _SNAPSHOT_AFTER, "--keep-log", "4K"]
                          ) as cluster:
            plain = cluster.nodes[0]
            node = Injected(plain.address, plain.arguments, plain.log_path)
            cluster.nodes[0] = node
            node.inject = f"{call}:error={error}:when={number}"
            node.start()
            try:
                acknowledged = self._enqueue(node)
                self._judge_end(node, what, error, call)
                node.kill()
                node.inject = ""
                node.start().wait_ready()
                self._judge(cluster, acknowledged, what)
            except BaseException:
                cluster.keep()
                raise

    def _enqueue(self, node: NodeProcess) -> list[bytes]:
        """Send the messages one after the other while the node lives; which were acknowledged."""
        acknowledged = []
        try:
            node.wait_ready(_LIMIT_S)
        except RaftnetError:
            if node.running:
                raise
            return []       # it could not even start

        def give_up(_: str) -> None:
            raise _Unreachable
        try:
            with Client([node.address], _LIMIT_S, nobody=give_up) as client:
                for number in range(_MESSAGES):
                    message = b"%0*d" % (_MESSAGE_BYTES, number)
                    client.queue().enqueue(message)
                    acknowledged.append(message)
        except _Unreachable:
            node.wait(_LIMIT_S)
        return acknowledged

    def _judge_end(self, node: NodeProcess, what: str, error: str, call: str) -> None:
        with open(f"{node.log_path}.calls", encoding="utf-8", errors="replace") as file:
            hit = "INJECTED" in file.read()
        if hit and call != "rename" and (
                error == "EIO" or not call.startswith(("pwrite", LOG_SYNC))):
            # What is hit may be on its way: the client's last word is written after all answers.
            wait_until(lambda: not node.running or _of_child(node.log_text())
                       or "Traceback" in node.log_text(), _LIMIT_S,
                       f"{what}: the node ends: {node.log_path}")
        running = node.running      # first: the log of a node that has ended is complete
        text = node.log_text()
        if "Traceback" in text:
            raise FailingFailure(f"{what}: a traceback: {node.log_path}")
        if running:
            self.ends["went on" if hit else "not reached"] += 1
            return
        said = [line for line in text.splitlines() if not line.startswith("[")]
        if node.exit_status != 1 or len(said) != 1:
            raise FailingFailure(f"{what}: status {node.exit_status}, {said}")
        self.ends["ended"] += 1

    def _judge(self, cluster: LocalCluster, acknowledged: list[bytes], what: str) -> None:
        with Client(cluster.addresses, _LIMIT_S) as client:
            found = [message.data for message in client.queue().peek(2 * _MESSAGES)]
        sent = [b"%0*d" % (_MESSAGE_BYTES, number) for number in range(_MESSAGES)]
        if not set(acknowledged) <= set(found) or found != [m for m in sent if m in found]:
            raise FailingFailure(f"{what}: {len(acknowledged)} were acknowledged, and {len(found)} "
                                 "are there")


class SlowRun:
    """Three nodes, and one sync of each takes a second: longer than an election does. Raises
    FailingFailure, RaftnetError."""

    def run(self) -> None:
        """Nothing is lost. Elections are reported to .ci/measure, which allows none."""
        with LocalCluster(3) as cluster:
            for place, plain in enumerate(cluster.nodes):
                node = Injected(plain.address, plain.arguments, plain.log_path)
                node.inject = f"{LOG_SYNC}:delay_exit=1000000:when={_MESSAGES // 2}"
                cluster.nodes[place] = node
            cluster.start()
            before = cluster.wait_settled()
            with Client(cluster.addresses, _LIMIT_S) as client:
                queue = client.queue()
                sent = 0
                # A follower that lags writes several entries at once, and needs more messages.
                while sent < _MESSAGES or not all(map(_was_delayed, cluster.nodes)):
                    if sent == _SLOW_MESSAGES_MAX:
                        raise FailingFailure(f"no sync of a node was slow in {sent} messages")
                    queue.enqueue(b"%d" % sent)
                    sent += 1
                found = queue.size().messages
            after = cluster.wait_settled()
            timelimits.at_most("slow sync: elections",
                               max(after[each].term - before[each].term for each in after), 0)
            if found != sent:
                raise FailingFailure(f"{found} of {sent} messages are there")


def _was_delayed(node: NodeProcess) -> bool:
    with open(f"{node.log_path}.calls", encoding="utf-8", errors="replace") as file:
        return "DELAYED" in file.read()


def _of_child(text: str) -> bool:
    """Whether the process that makes snapshots was hit: the node goes on without one."""
    return "snapshot failed" in text
