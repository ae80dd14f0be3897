"""The processes of a pool: how they start and end, and what a job's own children inherit."""

import functools
import inspect
import multiprocessing
import os
import signal
import subprocess
import sys
import unittest
import zipapp
from unittest import mock

from raftnet.client import MalformedError, RaftnetError
from raftnet.workers import channel, functions
from raftnet.workers.pool import supervisor
from tests.cli.commandlines import ROOT
from tests.thorough import only_thorough
from tests.workers import jobs, needs_setup
from tests.workers.pools import LIMIT_S, PoolCase, ProgramCase, is_running

linux = unittest.skipUnless(sys.platform == "linux", "no /proc")


class Lifetimes(PoolCase):
    @linux
    def test_helpers_end_with_their_worker(self):
        self.burst("helpers die", "helpers nothing")
        crashed, leaked = self.seen()
        self.until_gone(crashed + leaked)
        self.assertEqual(
            self.reasons(), {"helpers die": ["the worker process was killed by SIGKILL"]}
        )

    def test_the_children_of_a_job_behave_as_without_a_pool(self):
        self.burst("children")
        method = (
            multiprocessing.get_start_method(allow_none=True)
            or subprocess.check_output(
                [sys.executable, "-c", "import multiprocessing as m; print(m.get_start_method())"],
                text=True,
            ).strip()
        )
        terminated = dict.fromkeys(multiprocessing.get_all_start_methods(), -signal.SIGTERM)
        self.assertEqual(
            (self.seen(), self.reasons()),
            ([{"method": method, **terminated, "exited": 7}], {}),
        )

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


class Startup(ProgramCase):
    def test_setup_runs_once_before_the_import(self):
        """The import also starts a program, which `terminate` must be able to end."""
        self.burst("a", "b", function=needs_setup.job, setup=jobs.set_up)
        self.assertEqual(self.seen(), [[[False], -signal.SIGTERM]] * 2)

    def test_an_import_error_names_its_cause_and_setup(self):
        with self.assertRaisesRegex(
            MalformedError,
            (
                r"^the module tests.workers.needs_setup cannot be imported: RuntimeError: the "
                r"framework is not ready \(.*needs_setup.py, line 14\); .*--setup django:setup"
            ),
        ):
            self.burst(function=needs_setup.job)

    def test_a_function_with_two_parameters_is_refused_before_it_uses_an_attempt(self):
        with self.assertRaisesRegex(MalformedError, "^report is called with one argument.*'value'"):
            self.burst("a", function="report")
        self.assertEqual(self.reasons("jobs"), {"a": []})

    def test_only_the_outermost_signature_counts(self):
        class Proxy:
            __wrapped__ = staticmethod(jobs.report)
            __call__ = staticmethod(jobs.report)

        supplied = functools.wraps(jobs.report)(lambda message: jobs.report(message, 1))
        copied = functools.wraps(jobs.report)(lambda *arguments: jobs.report(*arguments, 1))
        copied.__signature__ = inspect.signature(jobs.report)
        for function in (
            supplied,
            copied,
            Proxy(),
            functools.partial(jobs.report, value=1),
            jobs.fail,
            print,
            dict,
        ):
            functions.check_signature(function)
        for function in (jobs.report, lambda: 0, lambda message, *, more: 0, lambda *, message: 0):
            with self.assertRaises(MalformedError):
                functions.check_signature(function)

    def test_a_function_in_the_main_module_of_a_package(self):
        (package := self.folder / "shop").mkdir()
        (package / "parts.py").write_text("def job(message):\n    print('part', message.text)\n")
        start = "Client().work(job, 'jobs', processes=1, burst=True)\n"
        own = (
            "def job(message):\n    print(__package__, message.text)\n"
            f"if __name__ == '__main__':\n    {start}"
        )
        for text, words, printed in (
            (f"from . import parts\n{own}", ["-m", "shop"], "shop"),
            (own, ["shop.pyz"], ""),
            (f"from .parts import job\n{start}", ["-m", "shop"], "part"),
        ):  # needs no guard
            with self.subTest(text):
                (package / "__main__.py").write_text(f"from raftnet.client import Client\n{text}")
                zipapp.create_archive(package)
                self.queue.enqueue("ran")
                self.assertEqual(
                    self.program(*words).communicate(timeout=LIMIT_S), (f"{printed} ran\n", "")
                )

    @only_thorough
    def test_a_setup_that_cannot_run(self):
        for setup, text in (
            ("fail", "the setup function fail failed: TypeError: "),
            ("run_async", "must not be async"),
            ("none", "has no function none"),
        ):
            with self.subTest(setup), self.assertRaisesRegex(MalformedError, text):
                self.burst(setup=f"tests.workers.jobs:{setup}")

    @linux
    def test_sigterm_during_a_slow_import(self):
        (self.folder / "slow.py").write_text(
            "import os, time\nprint(os.getpid(), flush=True)\ntime.sleep(600)\n"
        )
        pool = self.program(str(ROOT / "mqclient.py"), "work", "slow:job", "--grace=1h")
        worker = int(pool.stdout.readline())
        pool.terminate()
        self.assertEqual((pool.wait(LIMIT_S), is_running(worker)), (0, False))

    @only_thorough
    def test_the_main_program_is_imported_after_setup_only_if_it_has_the_job(self):
        (self.folder / "signal.py").write_text("raise SystemExit('not the standard module')")
        (self.folder / "app").mkdir()
        (self.folder / "app/parts.py").write_text(
            "def setup():\n    print('setup')\ndef job(message):\n    pass\n"
        )
        for function, order in (("job", ["setup", "main"]), ("parts.job", ["main", "setup"])):
            (self.folder / "app/program.py").write_text(
                "import parts\nfrom raftnet.client import Client\ndef job(message):\n    pass\n"
                f"if __name__ == '__main__':\n    Client().work({function}, processes=1, "
                "setup=parts.setup, burst=True)\nelse:\n    print('main')\n"
            )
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
            "Client().work(job, 'jobs', processes=1, burst=True)\n"
        )
        program.chmod(0o700)
        self.queue.enqueue("packed")
        self.assertEqual(
            self.program("program").communicate(timeout=LIMIT_S), ("packed True\n", "")
        )


class FailingStarts(PoolCase):
    """The setup function runs the job that the variable JOB names, as the test sets it."""

    def start_with(self, job, **options):
        self.enterContext(mock.patch.dict(os.environ, JOB=job))
        return self.start_pool(setup=jobs.set_up_by_variable, **options)

    def said(self, text):
        return [line for record in list(self.records) if text in (line := record.getMessage())]

    def test_a_slow_start_is_reported_again_and_again_but_not_ended(self):
        self.enterContext(mock.patch.multiple(supervisor, SLOW_START_S=0.01, _SLOW_AGAIN_S=0.01))
        self.start_with("hang")
        self.until(lambda: len(self.said("is still in its imports or setup")) > 3, "it is reported")
        self.assertEqual(len({line.split()[2] for line in self.said("is still")}), 1)

    def test_the_start_limit_replaces_a_process(self):
        self.enterContext(mock.patch.object(supervisor, "_STARTS_MAX", 2))
        with self.assertRaisesRegex(RaftnetError, r"not ready after 0.2 s \(the start limit\)"):
            self.start_with("hang", start_limit_s="200ms").ended.result(LIMIT_S)
        self.assertEqual(len(self.said("and was killed; retrying")), 1)

    def test_the_pool_ends_at_once_if_a_worker_has_another_version(self):
        pool = self.start_with("nothing")
        self.until(lambda: self.said("started 1"), "it is ready")
        self.enterContext(mock.patch.object(channel, "VERSION", channel.VERSION - 1))
        self.queue.enqueue("die")
        with self.assertRaisesRegex(RaftnetError, "another version of raftnet .*: restart it$"):
            pool.ended.result(LIMIT_S)
        self.assertEqual(self.said("cannot restart"), [])

    def test_the_pool_ends_only_when_no_process_can_start(self):
        self.enterContext(mock.patch.multiple(supervisor, FAILING_S=0.05, PAUSE_S_MIN=0.1))
        pool = self.start_with("nothing", processes=2)
        self.until(lambda: self.said("started 2"), "both are ready")
        os.environ["JOB"] = "fail"
        self.queue.enqueue("die")
        self.until(lambda: len(self.said("cannot restart")) >= 3, "one process keeps failing")
        self.queue.enqueue("die")
        with self.assertRaisesRegex(RaftnetError, "able to start for 0.05 s.*no route") as raised:
            pool.ended.result(LIMIT_S)
        self.assertNotIsInstance(raised.exception, MalformedError)  # that is exit status 2


if __name__ == "__main__":
    unittest.main()
