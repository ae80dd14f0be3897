"""A pool of workers: what becomes of messages, of processes that die, and of what is under way at
the end."""

import functools
import os
import select
import signal
import subprocess
import sys
import tempfile
import unittest
from collections.abc import Callable
from unittest import mock

from raftnet.client import Client, Description, MalformedError
from raftnet.wire.operations import Operation
from raftnet.workers import functions
from raftnet.workers.pool import orphans
from tests.cli.commandlines import ROOT, CommandLineCase
from tests.client.clustertime import ClusterTime
from tests.thorough import only_thorough
from tests.workers import tasks
from tools.processes import wait_until

_LIMIT_S = 30.0


def read_until(pool: subprocess.Popen, text: str) -> str:
    """What it has printed so far, with that text; `communicate` gives the rest."""
    found = b""
    while text.encode() not in found:
        ready = select.select([pool.stdout], [], [], _LIMIT_S)[0]
        more = os.read(pool.stdout.fileno(), 65536) if ready else b""
        if not more:
            raise AssertionError(f"{text!r} did not come behind {found!r}")
        found += more
    return found.decode()


class PoolTest(CommandLineCase):
    """`mqclient.py work`, and a client that looks."""

    def setUp(self) -> None:
        super().setUp()
        self.client = Client([self.leader.address])
        self.addCleanup(self.client.close)
        self.queue = self.client.queue("jobs")

    def work(self, *words: str) -> subprocess.Popen:
        """A pool that ends with this test."""
        return self.start("work", "-q", "jobs", *words, stderr=subprocess.STDOUT, text=True)

    def pipe(self, name: str) -> str:
        """A worker waits at it until it is opened."""
        path = os.path.join(self.enterContext(tempfile.TemporaryDirectory()), name)
        os.mkfifo(path)
        return path

    def until(self, condition: Callable[[Description], object], what: str) -> None:
        """Wait until something is so with the queue."""
        wait_until(lambda: condition(self.queue.describe()), _LIMIT_S, what)

    def test_what_becomes_of_messages(self) -> None:
        now, held, waited = ClusterTime(self.cluster), self.pipe("held"), self.pipe("waited")
        self.queue.configure(delivery_limit=1)
        self.queue.enqueue_batch(
            [f"hold {held}", "fail no route", "die", "exit 3", "move x", "print it"]
        )
        pool = self.work(
            "tests.workers.tasks:later",
            "--processes=2",
            "--prefetch=3",
            "--lease=300ms",
            "--grace=1m",
        )
        self.until(lambda found: (found.ready, found.leased) == (0, 1), "all but one are done")
        now.let_pass_with(Operation.EXTEND, 0.25)
        open(held, "wb").close()
        self.until(lambda found: not found.held_bytes, "an empty queue")
        self.assertEqual(self.client.queue("moved").dequeue().text, "x")
        self.assertEqual(
            {
                message.message: message.history[-1].text
                for message in self.client.queue("jobs.dead").inspect()[1]
            },
            {
                b"fail no route": b"ValueError: no route (tests/workers/tasks.py:21)",
                b"exit 3": b"SystemExit: 3 (tests/workers/tasks.py:23)",
                b"die": b"the worker process was killed by SIGKILL",
            },
        )
        self.assertEqual(self.end(pool, waited), {"print it", f"wait {waited}"})

    def end(self, pool: subprocess.Popen, waited: str) -> set[str]:
        """While two messages are under way: one ends in time, the other is cut off. Gives the texts
        of what was done at all."""
        self.queue.configure(delivery_limit=0)
        self.until(lambda found: found.waiting == 2, "both wait")
        self.queue.enqueue("sleep 60")
        self.queue.enqueue_batch([f"wait {waited}", "never", "never"])
        wait_until(
            lambda: (
                sum(
                    "/tracebacks/" not in key and "/raftnet.pools/" not in key
                    for key in self.client.kv
                )
                == 2
            ),
            _LIMIT_S,
            "both have begun",
        )
        pool.send_signal(signal.SIGTERM)
        out = read_until(pool, "mqclient: stopping")  # else the next one might yet be begun
        open(waited, "wb").close()
        self.until(lambda found: found.leased == 1, "one ends, and what is behind it goes back")
        pool.send_signal(signal.SIGTERM)
        out += pool.communicate(timeout=_LIMIT_S)[0]
        self.assertEqual(pool.returncode, 0, out)
        left = [
            (message.message, *(event.text for event in message.history))
            for message in self.queue.inspect()[1]
        ]
        self.assertEqual(left[0], (b"sleep 60", b"the pool stopped before the job finished"))
        self.assertEqual([(text, *filter(None, why)) for text, *why in left[1:]], [(b"never",)] * 2)
        lines = out.splitlines()
        for line in (
            "mqclient: started 2 workers on jobs",
            "ValueError: no route",
            "mqclient: stopping; running jobs have 60 s to finish",
        ):
            self.assertIn(line, lines)
        return {line for line in lines if line.startswith(("print", "wait", "sleep", "never"))}

    def test_a_line_is_written_whole(self) -> None:
        """Also where Python is told not to buffer, as in most containers."""
        waited = self.pipe("waited")
        self.queue.enqueue(f"halves {waited}")
        with mock.patch.dict(os.environ, PYTHONUNBUFFERED="1"):
            pool = self.work("tests.workers.tasks:work", "--processes=1", "--grace=1m")
        wait_until(lambda: self.client.kv, _LIMIT_S, "half a line is printed")
        pool.send_signal(signal.SIGTERM)
        out = read_until(pool, "mqclient: stopping")
        open(waited, "wb").close()
        out += pool.communicate(timeout=_LIMIT_S)[0]
        self.assertIn(f"first half, halves {waited}", out.splitlines())

    @only_thorough
    def test_ctrl_c_twice(self) -> None:
        self.queue.enqueue("sleep 60")
        pool = self.work("tests.workers.tasks:work", "--processes=1", "--grace=1m")
        wait_until(lambda: self.client.kv, _LIMIT_S, "it has begun")
        pool.send_signal(signal.SIGINT)
        out = read_until(pool, "mqclient: stopping")  # two pending signals would be one
        pool.send_signal(signal.SIGINT)
        out += pool.communicate(timeout=_LIMIT_S)[0]
        self.assertIn("started 1 worker on jobs", out)
        self.assertEqual((pool.returncode, self.queue.size().messages), (130, 1))

    @only_thorough
    def test_workers_end_with_a_pool_that_is_killed(self) -> None:
        self.queue.enqueue("sleep 60")
        pool = self.work("tests.workers.tasks:work", "--processes=1", "--lease=1s")
        wait_until(lambda: self.client.kv, _LIMIT_S, "it has begun")
        pool.kill()
        pool.communicate(timeout=_LIMIT_S)  # they have its stdout
        self.assertEqual(self.queue.lease(60, wait_s=_LIMIT_S)[0].deliveries, 2)

    @only_thorough
    def test_a_function_that_cannot_be_had_there(self) -> None:
        pool = self.work("tests.workers.tasks:works")
        out = pool.communicate(timeout=_LIMIT_S)[0]
        self.assertIn("has no function works; available functions: work, later, lazy", out)
        self.assertEqual(len(out.splitlines()), 1)
        self.assertEqual(pool.returncode, 2)

    @only_thorough
    def test_a_program_without_its_guard(self) -> None:
        with tempfile.NamedTemporaryFile("w", suffix=".py") as file:
            file.write(
                "from raftnet.client import Client\ndef f(message): pass\n"
                f"Client('{self.leader.address}').queue().work(f)\n"
            )
            file.flush()
            program = subprocess.run(
                [sys.executable, file.name],
                check=False,
                capture_output=True,
                text=True,
                timeout=_LIMIT_S,
                env=os.environ | {"PYTHONPATH": str(ROOT)},
            )
        self.assertIn(
            "its startup code must be under `if __name__", program.stderr.splitlines()[-1]
        )
        self.assertEqual(program.stderr.count("Traceback"), 1)


class FunctionsTest(unittest.TestCase):
    """On their way into a worker process."""

    def test_there_and_back(self) -> None:
        for function in (tasks.work, tasks.later, functools.partial(tasks.work)):
            self.assertEqual(
                functions.unpack(functions.pack(function)).__class__, function.__class__
            )
        self.assertIs(functions.unpack(functions.pack("tests.workers.tasks:work")), tasks.work)

    def test_what_is_wrong_with_them(self) -> None:
        for function, text in (
            (lambda message: None, "<lambda> cannot be sent to worker processes: define it"),
            (5, "5 is not a function"),
            (tasks.lazy, "lazy is a generator"),
            ("tasks", "module:function"),
            ("tasks.py:work", "without .py"),
            ("tasks:", "module:function"),
        ):
            with self.subTest(function), self.assertRaisesRegex(MalformedError, text):
                functions.pack(function)
        for name, text in (
            ("nothing_there:f", "cannot find the module nothing_there in"),
            ("tests.nothing:f", "cannot find the module tests.nothing"),
            ("tests.workers.tasks:f", "no function f; available functions: work, later, lazy"),
            ("tests.workers.tasks:lazy", "is a generator"),
        ):
            with self.subTest(name), self.assertRaisesRegex(MalformedError, text):
                functions.unpack(name)
        with (
            mock.patch.dict(sys.modules, __main__=tasks),  # under -c, its repr() would warn
            self.assertRaisesRegex(MalformedError, "cannot load the function"),
        ):
            functions.unpack(b"c__main__\nnothing_of_that_name\n.")


@unittest.skipUnless(hasattr(os, "waitid"), "this system cannot look at the dead")
class OrphansTest(unittest.TestCase):
    """As process 1 sees them; here, children of ours."""

    def test_those_of_workers_at_once_and_others_later(self) -> None:
        with mock.patch.object(os, "getpid", lambda: 1):
            found = orphans.Orphans()
        worker = subprocess.Popen(["sleep", "60"], process_group=0)
        self.addCleanup(worker.wait)
        self.addCleanup(worker.kill)
        for group in (worker.pid, None):
            with subprocess.Popen(["true"], process_group=group) as orphan:
                os.waitid(os.P_PID, orphan.pid, os.WEXITED | os.WNOWAIT)
                found.reap([worker.pid])
                if group is None:
                    self.assertTrue(self.is_there(orphan.pid), "somebody may ask for it")
                    with mock.patch.object(orphans, "_PATIENCE_S", -1.0):
                        found.reap([worker.pid])
                self.assertFalse(self.is_there(orphan.pid))

    @staticmethod
    def is_there(pid: int) -> bool:
        """Whether nobody has waited for that child."""
        try:
            return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT | os.WNOHANG) is not None
        except ChildProcessError:
            return False


if __name__ == "__main__":
    unittest.main()
