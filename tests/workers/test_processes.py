"""The processes of a pool: how they start and end, and what a job's own children inherit."""

import multiprocessing
import os
import signal
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from raftnet.client import MalformedError
from tests.cli.commandlines import ROOT
from tests.thorough import only_thorough
from tests.workers import jobs, needs_setup
from tests.workers.pools import LIMIT_S, PoolCase, is_running

linux = unittest.skipUnless(sys.platform == "linux", "no /proc")


class Lifetimes(PoolCase):
    @linux
    def test_helpers_end_with_their_worker(self):
        self.burst("helpers die", "helpers nothing")
        crashed, leaked = self.seen()
        self.until_gone(crashed + leaked)
        self.assertEqual(self.reasons(),
                         {"helpers die": ["the worker process was killed by SIGKILL"]})

    def test_the_children_of_a_job_behave_as_without_a_pool(self):
        self.burst("children")
        method = (multiprocessing.get_start_method(allow_none=True)
                  or multiprocessing.get_all_start_methods()[0])
        self.assertEqual((self.seen(), self.reasons()),
                         ([{"method": method, "terminated": -signal.SIGTERM, "exited": 7}], {}))

    def test_a_process_is_replaced_after_max_jobs(self):
        self.burst(*["async_pid"] * 5, function="run_async", max_jobs=2, concurrency=3)
        pids = self.seen()
        self.assertEqual([pids.count(pid) for pid in dict.fromkeys(pids)], [2, 2, 1])

    @linux
    def test_a_worker_that_holds_the_gil_ends_with_a_killed_pool(self):
        self.queue.enqueue("helpers hold_the_gil")
        pool = self.start("work", "tests.workers.jobs:run", "-q", "jobs", "--processes=1")
        pids = [*self.next_seen(), self.next_seen()]
        self.addCleanup(lambda: is_running(pids[-1]) and os.killpg(pids[-1], signal.SIGKILL))
        pool.kill()
        self.until_gone(pids)


class Startup(PoolCase):
    def setUp(self):
        super().setUp()
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def program(self, *words):
        process = subprocess.Popen(
            [sys.executable, *words], cwd=self.folder, text=True, stdout=subprocess.PIPE,
            stderr=subprocess.PIPE, env=os.environ | {"PYTHONPATH": str(ROOT),
                                                      "RAFTNET_SERVERS": self.leader.address})
        self.addCleanup(self.reap, process)
        return process

    def test_setup_runs_once_before_the_import(self):
        """The import also starts a program, which `terminate` must be able to end."""
        self.burst("a", "b", function=needs_setup.job, setup=jobs.set_up)
        self.assertEqual(self.seen(), [[[False], -signal.SIGTERM]] * 2)

    def test_an_import_error_names_its_cause_and_setup(self):
        with self.assertRaisesRegex(MalformedError, (
                r"^the module tests.workers.needs_setup cannot be imported: RuntimeError: the "
                r"framework is not ready \(.*needs_setup.py, line 10\); .*--setup django:setup")):
            self.burst(function=needs_setup.job)

    def test_concurrency_needs_an_async_function(self):
        with self.assertRaisesRegex(MalformedError, "needs an async function, but run is not one"):
            self.burst(concurrency=2)

    @only_thorough
    def test_a_setup_that_cannot_run(self):
        for setup, text in (("fail", "the setup function fail failed: TypeError: "),
                            ("run_async", "must not be async"), ("none", "has no function none")):
            with self.subTest(setup), self.assertRaisesRegex(MalformedError, text):
                self.burst(setup=f"tests.workers.jobs:{setup}")

    @linux
    def test_sigterm_during_a_slow_import(self):
        (self.folder / "slow.py").write_text(
            "import os, time\nprint(os.getpid(), flush=True)\ntime.sleep(600)\n")
        pool = self.program(str(ROOT / "mqclient.py"), "work", "slow:job", "--grace=1h")
        worker = int(pool.stdout.readline())
        pool.terminate()
        self.assertEqual((pool.wait(LIMIT_S), is_running(worker)), (0, False))

    @only_thorough
    def test_the_main_program_is_imported_after_setup_only_if_it_has_the_job(self):
        (self.folder / "signal.py").write_text("raise SystemExit('not the standard module')")
        (self.folder / "app").mkdir()
        (self.folder / "app/parts.py").write_text(
            "def setup():\n    print('setup')\ndef job(message):\n    pass\n")
        for function, order in (("job", ["setup", "main"]), ("parts.job", ["main", "setup"])):
            (self.folder / "app/program.py").write_text(
                "import parts\nfrom raftnet.client import Client\ndef job(message):\n    pass\n"
                f"if __name__ == '__main__':\n    Client().work({function}, processes=1, "
                "setup=parts.setup, burst=True)\nelse:\n    print('main')\n")
            out, err = self.program("app/program.py").communicate(timeout=LIMIT_S)
            self.assertEqual((out.split(), err), (order, ""))

    @only_thorough
    def test_a_program_that_was_packed_into_an_executable(self):
        program = self.folder / "program"
        program.write_text(
            f"#!{sys.executable}\nimport multiprocessing.spawn, os, sys\n"
            "from raftnet.client import Client\n"
            "sys.frozen, sys.executable = True, os.path.abspath(__file__)\n"
            "multiprocessing.set_executable(sys.executable)\n"
            "def job(message):\n    print(message.text, os.getsid(0) == os.getpid())\n"
            "multiprocessing.spawn.freeze_support()\n"
            "if 'resource_tracker import' in sys.argv[-1]:\n    sys.exit(exec(sys.argv[-1]))\n"
            "assert len(sys.argv) == 1, 'started as an interpreter'\n"
            "Client().work(job, 'jobs', processes=1, burst=True)\n")
        program.chmod(0o700)
        self.queue.enqueue("packed")
        self.assertEqual(self.program("program").communicate(timeout=LIMIT_S),
                         ("packed True\n", ""))


if __name__ == "__main__":
    unittest.main()
