"""Contenders as processes, and LockCase, which puts them into a lock's line one by one."""

import contextlib
import itertools
import json
import math
import os
import select
import signal
import subprocess
import sys
import time
import unittest
from unittest import mock

import raftnet.cli.supervision.holder  # or each forked contender would import these two
import raftnet.client.aio.client  # noqa: F401
from raftnet.client import Client
from raftnet.localcluster import processes
from tests.cluster.locks import contender, endless_turn_node
from tests.support import forks, launch
from tools.processes import ROOT, wait_until

WAIT_S = 120.0  # only a guard against hanging
BLOCKING, ASYNCIO, COMMAND = KINDS = ("blocking", "asyncio", "command")
LIBRARIES = (BLOCKING, ASYNCIO)
NEVER_EXPIRES_S = 3600
GAP_S = 0.25  # between waiters that will lose their places; enough to restore their order
# The command of `raftnet lock` prints what contender.py does, and ends when its stdin ends.
_SCRIPT = "echo now acquired $RAFTNET_LOCK_NUMBER; read line; exit 0"


class Contender:
    """A process that has begun to acquire a lock. It holds the lock until `release`.

    `said_at` is the monotonic time of its newest line. `number` is its newest fencing number. By
    the leader's reckoning, a waiter has arrived between `started_at` and `arrived_by`.
    """

    def __init__(self, case, kind, servers, key, root, options):
        self.kind = kind
        self.number = 0
        self.said_at = 0.0
        self.started_at = time.monotonic()
        self.arrived_by = math.inf
        if kind == COMMAND:
            words = ["lock", key, "--ttl", f"{options['ttl_s']}s"]
            if "wait_s" in options:
                words += ["--wait", f"{options['wait_s']}s"]
            command = launch.command([servers], *words, "--", "sh", "-c", _SCRIPT, root=root)
        else:
            arguments = root, kind, servers, key, json.dumps(options)
            command = [sys.executable, contender.__file__, *arguments]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        with contextlib.nullcontext() if root == ROOT else forks.none():
            self.process = case.enterContext(subprocess.Popen(command, bufsize=0, **pipes))
        case.addCleanup(self.process.kill)
        if kind != COMMAND:
            self.do("acquire")

    def __repr__(self):
        return f"<{self.kind} contender {self.process.pid}>"

    def fileno(self):
        return self.process.stdout.fileno()

    def do(self, steps):
        self.process.stdin.write(f"{steps}\n".encode())

    def says(self):
        """Wait for its next line, and return it without the time. A process that has ended says
        its exit status."""
        assert select.select([self], [], [], WAIT_S)[0], f"{self} says nothing"
        line = self.process.stdout.readline().decode().rstrip()
        if not line:
            return f"exit {self.process.wait(WAIT_S)}"
        first, _, rest = line.partition(" ")
        if first == "now":
            self.said_at = time.monotonic()
        elif first.replace(".", "").isdigit():
            self.said_at = float(first)
        else:
            return line
        return rest

    def acquires(self):
        """Wait until it has the lock, and return the fencing number."""
        line = self.says()
        assert line.startswith("acquired "), f"{self}: {line}"
        self.number = int(line.split()[1])
        return self.number

    def release(self):
        if self.kind == COMMAND:
            self.process.stdin.close()
            expected = "exit 0"
        else:
            self.do("release")
            expected = "released"
        line = self.says()
        assert line == expected, f"{self}: {line}"

    def kill(self):
        self.process.kill()
        self.process.wait()

    def interrupt(self):
        self.process.send_signal(signal.SIGINT)

    def freeze(self):
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WNOWAIT)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)


def endless_turns():
    """Return a context manager, in which the nodes that start never pass a waiter over."""
    return mock.patch.object(processes, "NODE_PROGRAM", endless_turn_node.__file__)


def used(client, limit, address=None):
    """Return how much of a limit is in use at that node, or at the leader."""
    return next(each.used for each in client.statistics(address).limits if each.name == limit)


@unittest.skipUnless(sys.platform == "linux", "it freezes processes, and waits for that")
class LockCase(unittest.TestCase):
    """A subclass sets `cluster`. Each test has its own `key`, and a `client` with all rights."""

    def setUp(self):
        self.key = self._testMethodName
        self.client = self.enterContext(Client(self.cluster.endpoint, WAIT_S))
        self.servers = ",".join(self.cluster.addresses)
        self.wait_for_line(0)  # the node may not have noticed the end of the last test yet

    def line_length(self):
        """Return the number of waiters that the leader knows."""
        return used(self.client, "lock_waiters_max")

    def wait_for_line(self, length):
        wait_until(lambda: self.line_length() == length, WAIT_S, f"{length} waiters are in line")

    def start(self, kind=BLOCKING, *, servers=None, root=ROOT, **options):
        """Start a contender. `options` are those of `lock`."""
        options.setdefault("ttl_s", NEVER_EXPIRES_S)
        return Contender(self, kind, servers or self.servers, self.key, root, options)

    def hold(self, kind=BLOCKING, **options):
        """Return a contender that has the lock."""
        holder = self.start(kind, **options)
        holder.acquires()
        return holder

    def line_up(self, *kinds, gap_s=0.0, **options):
        """Start a waiter of each kind, each `gap_s` after the one before it is in line."""
        waiters = []
        length = self.line_length()
        for kind in kinds:
            waiters.append(self.start(kind, **options))
            self.wait_for_line(length + len(waiters))
            waiters[-1].arrived_by = time.monotonic()
            time.sleep(gap_s)
        return waiters

    def let_return(self, waiter):
        """Resume a frozen waiter that has lost its place, and wait until it is in line again.

        It tells the leader how long it has waited, so it seems younger by the time that this
        message takes. `assert_served_by_age` allows for that.
        """
        length = self.line_length()
        resumed_at = time.monotonic()
        waiter.resume()
        self.wait_for_line(length + 1)
        waiter.arrived_by += time.monotonic() - resumed_at

    def next_owner(self, waiters):
        """Wait until one of them has the lock, and return it."""
        ready = select.select(waiters, [], [], WAIT_S)[0]
        self.assertEqual(len(ready), 1, f"exactly one of {waiters} must get the lock")
        ready[0].acquires()
        return ready[0]

    def take_turns(self, waiters, after):
        """Let each waiter release the lock once it has it. Check that their fencing numbers rise
        above that of the former owner `after`, and return the waiters in the order of their turns.
        """
        owners = []
        number = after.number
        left = list(waiters)
        while left:
            owner = self.next_owner(left)
            self.assertGreater(owner.number, number)
            number = owner.number
            owner.release()
            owners.append(owner)
            left.remove(owner)
        return owners

    def assert_served_in_order(self, holder, waiters):
        """Release the lock, and check the turns and that nothing remains of them."""
        holder.release()
        self.assertEqual(self.take_turns(waiters, holder), waiters)
        self.assert_nothing_remains()

    def assert_served_by_age(self, holder, waiters):
        """Like `assert_served_in_order`, but only for waiters whose order the leader can know."""
        holder.release()
        owners = self.take_turns(waiters, holder)
        for earlier, later in itertools.combinations(owners, 2):
            self.assertLess(earlier.started_at, later.arrived_by, f"{owners} instead of {waiters}")
        self.assert_nothing_remains()

    def assert_nothing_remains(self):
        self.wait_for_line(0)
        self.assertEqual(list(self.client.kv_list(self.key)), [])
        with self.client.lock(self.key, wait_s=0):
            pass
