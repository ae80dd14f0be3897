"""The log records of jobs: where they arrive, and what happens if there are too many."""

import json
import logging
import threading
import unittest
from unittest import mock

from raftnet.workers import forwarding
from raftnet.workers.pool import log
from tests.cli.commandlines import ROOT
from tests.thorough import only_thorough
from tests.workers.pools import LIMIT_S, ProgramCase

FORGED = "[2030-01-01 00:00:00.000] jobs: message 9, attempt 1, 0.001 s: done"
JOB = f"""
import asyncio, logging, threading, warnings
log = logging.getLogger("shop")

class Odd(str):
    def __reduce__(self):
        raise SystemExit("pickled")

def run(message):
    logging.info("by the root %s", 100)
    log.debug("hidden")
    log.warning("two\\n{FORGED}", extra={{"user": Odd("ada"), "job": 1}})
    warnings.warn("deprecated")
    thread = threading.Thread(target=int, args=["x"], name="helper")
    thread.start()
    thread.join()
    error = ValueError("first\\r{FORGED}")
    error.add_note("{FORGED}\\nmqclient: stopped\\nWARNING: x")
    raise error

async def meet(message, barrier=asyncio.Barrier(2)):
    await barrier.wait()
    await asyncio.to_thread(log.info, message.text)

def once(message):
    log.info("once")
"""


class Programs(ProgramCase):
    def work(self, function, *words, module=""):
        """Return the lines that `work` writes to stderr."""
        (self.folder / "shop.py").write_text(JOB + module)
        out, err = self.program(
            str(ROOT / "mqclient.py"),
            "work",
            f"shop:{function}",
            "-q",
            "jobs",
            "--burst",
            "--processes=1",
            *words,
        ).communicate(timeout=LIMIT_S)
        self.assertEqual(out, "")
        return err.splitlines()

    def test_json(self):
        self.queue.enqueue("x")
        loading, _, *lines, _ = map(
            json.loads, self.work("run", "--log-format=json", module="logging.warning('loading')")
        )
        self.assertEqual((loading["text"], loading.get("id")), ("loading", None))
        self.assertEqual(
            {(line["queue"], line["id"], line["attempt"]) for line in lines}, {("jobs", 1, 1)}
        )
        self.assertEqual(
            [
                (line["level"], line.get("logger"), line["text"].partition(" (")[0])
                for line in lines[:-1]
            ],
            [
                ("info", "root", "by the root 100"),
                ("warning", "shop", f"two\n{FORGED}"),
                ("warning", "py.warnings", "UserWarning: deprecated"),
                ("error", "threading", "exception in thread helper"),
            ],
        )
        self.assertIn("invalid literal", lines[-2]["traceback"])
        self.assertIn(f"\nValueError: first\r{FORGED}", lines[-1]["traceback"])

    def test_text_cannot_forge_a_line_and_quiet_hides_information(self):
        self.queue.enqueue("x")
        lines = self.work("run", "--quiet", module="log.setLevel('DEBUG')")
        self.assertEqual(
            lines[-5:],
            [
                "ValueError: first",
                f"  {FORGED}",
                f"  {FORGED}",
                "  mqclient: stopped",
                "  WARNING: x",
            ],
        )
        self.assertEqual(
            [line[26:].split(" ")[:5] for line in lines if line[0] == "["],
            [
                ["WARNING:", "jobs:", "message", "1:", "two"],
                ["WARNING:", "jobs:", "message", "1:", "UserWarning:"],
                ["ERROR:", "jobs:", "message", "1:", "exception"],
                ["WARNING:", "jobs:", "message", "1,", "attempt"],
            ],
        )

    def test_a_warning_at_exit_is_not_lost(self):
        self.assertIn(
            "late", self.work("once", module="import atexit\natexit.register(log.warning, 'late')")
        )

    def test_async_jobs_are_told_apart(self):
        self.queue.enqueue_batch(["a", "b"])
        lines = map(json.loads, self.work("meet", "--concurrency=2", "--log-format=json"))
        self.assertCountEqual(
            [(line["id"], line["text"]) for line in lines if "logger" in line], [(1, "a"), (2, "b")]
        )

    def test_a_workers_own_handlers_stay_and_nothing_is_shown_twice(self):
        for module, shown, stored in (
            ("logging.basicConfig(format='own %(message)s')", ["own once"], None),
            (
                "assert not log.hasHandlers()\nlog.addHandler(logging.FileHandler('log'))",
                ["once"],
                "once\n",
            ),
            ("log.addHandler(logging.NullHandler())\nlog.propagate = False", [], None),
        ):
            with self.subTest(module):
                self.queue.enqueue("x")
                self.assertEqual(
                    [
                        line.rpartition(": ")[2]
                        for line in self.work("once", module=module)
                        if "once" in line
                    ],
                    shown,
                )
                if stored:
                    self.assertEqual((self.folder / "log").read_text(), stored)

    def test_a_programs_handlers_get_each_record_once(self):
        (self.folder / "shop.py").write_text(
            JOB
            + """
log.addHandler(logging.FileHandler("of both"))
if __name__ == "__main__":
    from raftnet.client import Client
    logging.basicConfig(filename="of the pool", level="INFO", format="%(name)s: %(message)s")
    log.setLevel("DEBUG")
    Client().work(run, "jobs", processes=1, burst=True)
"""
        )
        self.queue.enqueue("x")
        self.assertEqual(self.program("shop.py").communicate(timeout=LIMIT_S), ("", ""))
        self.assertEqual((self.folder / "of both").read_text(), f"hidden\ntwo\n{FORGED}\n")
        lines = (self.folder / "of the pool").read_text().splitlines()
        self.assertEqual(
            lines[1:5],
            [
                "root: jobs: message 1: by the root 100",
                "shop: jobs: message 1: hidden",
                "shop: jobs: message 1: two",
                f"  {FORGED}",
            ],
        )
        self.assertNotIn(FORGED, lines)


class Floods(ProgramCase):
    def setUp(self):
        super().setUp()
        self.lines, self.unblocked, handler = [], threading.Event(), logging.Handler()
        handler.emit = lambda record: (self.unblocked.wait(), self.lines.append(record.plain_text))
        logger = logging.getLogger("flood")
        logger.addHandler(handler)
        self.addCleanup(logger.removeHandler, handler)

    def flood(self, count, size):
        """Return when the job is done."""
        self.queue.enqueue(f"log_lines {count} {size}")
        self.pool = self.start_pool()
        self.addCleanup(self.unblocked.set)
        self.until(lambda: not self.queue.describe().held_bytes, "the job is done")

    def check_bounded(self, count, size, most):
        self.flood(count, size)
        self.unblocked.set()
        self.until(self.logged, "the job's own line has found room")
        dropped = sum(
            int(words[1])
            for record in self.records
            if (words := record.getMessage().split())[0] == "dropped"
        )
        self.assertEqual(len(self.lines) + dropped, count)
        self.assertLessEqual(len(self.lines), most)

    def test_unread_lines_are_dropped(self):
        with mock.patch.object(log, "_WAITING_MAX", 200):
            self.check_bounded(1000, 1, 100)

    def test_long_lines_are_cut_and_take_more_room(self):
        with mock.patch.object(log, "_WAITING_MAX", 200):
            self.check_bounded(20, 1_000_000, 4)
        self.assertEqual(self.lines[0][forwarding.TEXT_MAX :], "... (cut)")

    @only_thorough
    def test_100_000_unread_lines(self):
        self.check_bounded(100_000, 1, 5000)

    def test_a_job_is_slowed_down_before_its_lines_are_dropped(self):
        pauses, forward = [], log.PoolLog.forward

        def record_pause(*arguments):
            pauses.append(forward(*arguments))
            return pauses[-1]

        self.enterContext(mock.patch.object(log.PoolLog, "forward", record_pause))
        self.enterContext(mock.patch.multiple(log, _SLOW_FROM=50, _SLOW_S=3600))
        self.queue.enqueue("log_lines 1000 1")
        self.start_pool(grace_s=0)
        self.addCleanup(self.unblocked.set)
        self.until(lambda: any(pauses), "the pool pauses")
        transport = self.pools[0]._running[1]._processes[0]._transport
        self.until(lambda: not transport.is_reading(), "the pool reads no more")
        self.assertLess(len(pauses), 200)
        self.assertEqual(self.queue.describe().leased, 1)


if __name__ == "__main__":
    unittest.main()
