"""--preload: one process imports the code, and forks the workers."""

import os
import signal
import sys
import unittest
from unittest import mock

from raftnet.client import MalformedError, RaftnetError
from raftnet.client.workers.pool import WorkerPool, forking, supervisor
from tests.cli.commandlines import ROOT
from tests.workers import test_reloading
from tests.workers.pools import LIMIT_S, PoolCase, ProgramCase, is_running
from tools.measure.benchusage import descendants

linux = unittest.skipUnless(sys.platform == "linux", "--preload and its tests need Linux")

# The job reports the value of the expression in its message.
SHOP = """
import atexit, logging, os, random, signal, tempfile, threading
{imports}
def run(message):
    message.client.queue("seen").enqueue(json=eval(message.text))
"""
PARENT = "evaluate report(message,os.getppid())"


@linux
class PreloadCase(ProgramCase):
    def start_pool(self, *arguments, **options):
        return super().start_pool(*arguments, preload=True, **options)

    def write_shop(self, imports):
        self.enterContext(mock.patch("sys.path", [str(self.folder), str(ROOT), *sys.path]))
        (self.folder / "shop.py").write_text(SHOP.format(imports=imports))

    def evaluate(self, imports, expression, **options):
        """Return the expression's value in each of three workers, which run one after another."""
        self.write_shop(imports)
        self.burst(*[expression] * 3, function="shop:run", max_jobs=1, **options)
        self.assertEqual(self.reasons(), {})
        return self.seen()

    def warnings(self):
        return [each.getMessage() for each in list(self.records) if each.levelname == "WARNING"]


class Inheritance(PreloadCase):
    def test_the_workers_share_one_import_but_not_its_random_state(self):
        seen = self.evaluate("importer = os.getpid()", "importer, os.getpid(), random.random()")
        importers, pids, numbers = map(set, zip(*seen))
        self.assertEqual((len(importers), len(pids - importers), len(numbers)), (1, 3, 3))
        self.assertFalse(any(map(is_running, importers)))
        self.until_gone(pids)
        self.assertEqual(self.warnings(), [])

    def test_a_client_of_the_import_works_in_each_worker(self):
        imports = (f"from raftnet import Client\nclient = Client({self.leader.address!r})\n"
                   "client.queue('ids').enqueue('')")
        self.assertEqual(len(set(self.evaluate(imports, "client.queue('ids').enqueue('')"))), 3)
        self.assertEqual((self.client.queue("ids").size().messages, self.warnings()), (4, []))

    def test_a_thread_gets_one_warning_whose_advice_works(self):
        imports = ("def start():\n    threading.Thread(target=threading.Event().wait, name='beat', "
                   "daemon=True).start()\nstart()\nos.register_at_fork(after_in_child=start)")
        self.assertEqual(self.evaluate(imports, "threading.enumerate()[-1].name"), ["beat"] * 3)
        (warning,) = self.warnings()
        self.assertRegex(warning, "'beat'.*os.register_at_fork")

    def test_buffered_output_is_written_once_and_exit_functions_run(self):
        path = self.folder / "lines"
        imports = f"first = open({str(path)!r}, 'a')\nfirst.write('import ')\nlater = []"
        self.evaluate(imports, "first.write('job '), later.append(open(first.name, 'a')), "
                      "bool(atexit.register(later[0].write, 'exit '))")
        self.assertCountEqual(path.read_text().split(), ["import"] + ["job", "exit"] * 3)

    def test_a_temporary_folder_and_a_child_process_last_as_long_as_the_pool(self):
        imports = ("import multiprocessing\nfolder = tempfile.TemporaryDirectory()\n"
                   "child = multiprocessing.get_context('fork').Process(target=signal.pause, "
                   "daemon=True)\nchild.start()\nfrom tests.workers.pools import is_running")
        seen = self.evaluate(imports, "folder.name, os.listdir(folder.name), is_running(child.pid)")
        self.assertEqual(seen, [[seen[0][0], [], True]] * 3)
        self.assertFalse(os.path.exists(seen[0][0]))

    def test_the_logs_of_the_import_and_of_jobs_reach_the_pool_once(self):
        self.evaluate("log = logging.getLogger('raftnet.shop')\nlog.warning('import')",
                      "log.warning('job')")
        self.assertEqual([text.split()[-1] for text in self.warnings()], ["import"] + ["job"] * 3)

    def test_no_descriptor_leaks(self):
        counts = self.evaluate("", "len(os.listdir('/proc/self/fd'))")
        self.assertEqual(counts, [counts[0]] * 3)


class Endings(PreloadCase):
    def test_a_crash_and_a_time_limit_end_only_their_worker_and_its_helpers(self):
        self.burst("helpers die", "evaluate os._exit(3)", "queue")
        helpers, queue = self.seen()
        self.until_gone(helpers)
        self.burst("hang", time_limit_s=0.1)
        self.assertEqual((queue, self.reasons()), ("jobs", {
            "helpers die": ["the worker process was killed by SIGKILL"],
            "evaluate os._exit(3)": ["the worker process exited with status 3"],
            "hang": ["time limit"]}))

    def start_last_job(self):
        """Return a pool whose worker runs its last job, the template, and the waiting successor."""
        self.queue.enqueue_batch([PARENT, "pid", "wait", "pid"])
        pool = self.start_pool(max_jobs=3, grace_s=600)
        template, worker, _ = (self.next_seen() for _ in range(3))
        (successor,) = self.until(lambda: set(descendants(template)) - {worker}, "it is forked")
        return pool, template, successor

    def test_a_successor_is_forked_early_and_waits_for_its_turn(self):
        _, _, successor = self.start_last_job()
        self.assertEqual(self.queue.size().messages, 1)
        self.client.queue("go").enqueue("")
        self.assertEqual(self.next_seen(), successor)

    def test_a_successor_that_dies_costs_no_attempt(self):
        _, _, successor = self.start_last_job()
        os.kill(successor, signal.SIGKILL)
        self.client.queue("go").enqueue("")
        self.assertNotEqual(self.next_seen(), successor)
        self.assertEqual(self.reasons(), {})

    def test_a_shutdown_ends_the_successor(self):
        pool, template, successor = self.start_last_job()
        pool.stop()
        self.until_gone([successor])
        self.client.queue("go").enqueue("")
        pool.ended.result(LIMIT_S)
        self.assertEqual((self.reasons("jobs"), is_running(template)), ({"pid": []}, False))

    def test_a_killed_pool_leaves_no_process_and_loses_no_job(self):
        self.queue.configure(delivery_limit=2, backoff=0)
        self.queue.enqueue("helpers hold_the_gil")
        pool = self.start("work", "tests.workers.jobs:run", "-q", "jobs", "--preload")
        helpers, worker = self.next_seen(), self.next_seen()
        self.addCleanup(lambda: is_running(worker) and os.killpg(worker, signal.SIGKILL))
        self.until(lambda: len(self.cluster.waits()) == 3, "the other workers are ready")
        family = descendants(pool.pid)
        self.assertEqual(len(set(family) - set(helpers) | {worker}), 5)
        pool.kill()
        self.until_gone(family + helpers)
        self.until(lambda: not self.cluster.waits(), "its leases no longer wait")
        self.time.let_pass(60)
        self.assertEqual([each.text for each in self.queue.lease(30)], ["helpers hold_the_gil"])

    def test_jobs_outlive_a_killed_template_and_then_all_workers_are_replaced(self):
        self.queue.enqueue(PARENT)
        self.start_pool(processes=2)
        template = self.next_seen()
        self.until(lambda: len(self.cluster.waits()) == 2, "both workers are idle")
        self.queue.enqueue("wait")
        self.next_seen()
        workers = descendants(template)
        os.kill(template, signal.SIGKILL)
        self.until(self.warnings, "the pool notices")
        self.queue.enqueue(PARENT)
        self.assertNotEqual(self.next_seen(), template)
        self.assertEqual(sum(map(is_running, workers)), 1)
        self.client.queue("go").enqueue("")
        self.until_gone(workers)
        self.until(lambda: len(self.logged()) == 3, "all jobs have ended")
        self.assertEqual([job["outcome"] for job in self.logged()], ["done"] * 3)
        (warning,) = self.warnings()
        self.assertIn("the preloaded process was killed by SIGKILL", warning)


class FailingStarts(PreloadCase):
    def check(self, imports, error, text, **options):
        self.enterContext(mock.patch.object(supervisor, "_STARTS_MAX", 2))
        with self.assertRaisesRegex(error, text):
            self.evaluate(imports, "1", **options)
        self.assertEqual(self.reasons("jobs"), {"1": []})

    def test_an_import_error(self):
        self.check("1 / 0", MalformedError, "^the module shop cannot be imported: ZeroDivision")

    def test_the_start_limit(self):
        self.check("threading.Event().wait()", RaftnetError, "start limit", start_limit_s=0.2)

    def test_an_open_event_loop(self):
        self.check("import asyncio\nloop = asyncio.new_event_loop()", MalformedError, "event loop")

    def test_a_failed_fork(self):
        self.check("def fork():\n    raise OSError(12, '')\nos.fork = fork", RaftnetError,
                   r"\(Cannot allocate memory\): use fewer processes")

    def test_a_template_that_dies_during_a_fork(self):
        self.check("os.register_at_fork(after_in_parent=lambda: os._exit(1))", RaftnetError,
                   "the preloaded process has ended")


class Reloading(PreloadCase, test_reloading.Reloading):
    pass


class Refusals(PoolCase):
    def test_where_forking_is_missing_or_unsafe(self):
        for name, fake, text in (("os", object(), "this system lacks"),
                                 ("sys", mock.Mock(platform="darwin"), "macOS"),
                                 ("sys", mock.Mock(platform="linux", frozen=True), "frozen")):
            with (mock.patch.object(forking, name, fake),
                  self.assertRaisesRegex(MalformedError, f"^--preload needs fork.*{text}.*$")):
                WorkerPool(self.queue, "shop:run", preload=True)
