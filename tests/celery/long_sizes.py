"""Celery's messages of more than 1 MiB, with real workers of this version and of 0.3.0.

python -m unittest tests.celery.long_sizes
"""

import os
import random
import tempfile
import unittest
import uuid

import celery
from celery import group
from kombu.exceptions import OperationalError

from raftnet.client import Client
from raftnet.report.celerycalls import celery_call
from tests.celery import troubles
from tests.celery.project import LIMIT_S, Project, url_of
from tests.celery.shop import echo, note
from tests.celery.troubles import measure, noise
from tests.support import releases
from tools.processes import ROOT, LocalCluster, wait_until

MEBIBYTE = 1 << 20
LARGE = "x" * 2 * MEBIBYTE
DROPPED = "cannot send an event, command or reply"


def setUpModule():
    global client, cluster
    cluster = unittest.enterModuleContext(LocalCluster(1)).start()
    client = unittest.enterModuleContext(Client(cluster.endpoint))


class SizeCase(unittest.TestCase):
    def begin(self, **settings):
        self.prefix = f"{self._testMethodName}/"
        self.project = self.enterContext(
            Project(
                url_of(cluster),
                broker_transport_options={"global_keyprefix": self.prefix},
                **settings,
            )
        )
        self.app = self.project.app
        self.queue = client.queue(self.prefix + "celery")

    def start_worker(self, name, *options, **keywords):
        return self.project.start_worker(
            "--hostname",
            f"{name}@shop",
            *options,
            concurrency=1,
            module=troubles.__name__,
            **keywords,
        )

    def start_and_run_a_task(self, name, *options, queue="celery", mingle=False):
        self.project.forget_notes()
        worker = self.start_worker(name, "--pool", "solo", *options, queues=queue, mingle=mingle)
        note.apply_async(("started",), queue=queue)
        self.project.wait_for_notes(1)
        return worker

    def inspect(self, name):
        return self.app.control.inspect([f"{name}@shop"], timeout=LIMIT_S)


class Producers(SizeCase):
    def test_only_a_message_that_does_not_fit_is_compressed_and_both_show_their_call(self):
        self.begin()
        for text, is_compressed in ((LARGE[:700_000], False), (LARGE, True)):
            echo.apply_async((text,), argsrepr="('many x',)")
            data = self.queue.dequeue().data
            self.assertEqual(b'"compression":"application/x-gzip"' in data, is_compressed)
            self.assertEqual(celery_call(data[:300]).text, "echo('many x')")

    def test_a_message_that_still_does_not_fit_is_refused(self):
        self.begin()
        for compression in (None, "zlib"):
            with self.assertRaisesRegex(OperationalError, "1048576.*pass an id"):
                echo.apply_async((noise(MEBIBYTE),), compression=compression)

    def test_result_compression_is_advised_exactly_if_it_helps(self):
        self.begin()
        with self.assertRaises(OperationalError) as refused:
            self.app.backend.store_result("large", LARGE, "SUCCESS")
        is_advised = "result_compression" in str(refused.exception)

        self.begin(result_compression="zlib")
        try:
            self.app.backend.store_result("large", LARGE, "SUCCESS")
        except OperationalError:
            self.assertFalse(is_advised, celery.__version__)
        else:
            self.assertTrue(is_advised, celery.__version__)


class Workers(SizeCase):
    def test_large_tasks_and_replies(self):
        self.begin()
        self.start_worker("one")
        self.assertEqual(measure.delay(LARGE, retry_with="small").get(LIMIT_S), 5)

        members = group(echo.si(f"{number:0400}").set(queue="other") for number in range(2000))
        (echo.si("first") | members).delay()
        wait_until(
            lambda: client.queue(self.prefix + "other").size().messages == 2000,
            LIMIT_S,
            "the chain has published its group",
        )

        note.delay("running", "gate")
        self.project.wait_for_notes(1)
        measure.delay(LARGE)
        reserved = wait_until(
            lambda: self.inspect("one").reserved()["one@shop"], LIMIT_S, "the task is reserved"
        )
        self.assertEqual([task["args"] for task in reserved], [[LARGE]])

        for seed in range(2):
            measure.delay(noise(MEBIBYTE // 2 + 1000, seed))

        def has_dropped_a_reply():
            self.app.control.inspect(timeout=0.2).reserved()
            return DROPPED in self.project.log()

        wait_until(has_dropped_a_reply, LIMIT_S, "a reply is too large")
        self.assertTrue(self.inspect("one").ping())
        self.assertNotIn("Traceback", self.project.log())

    def test_a_worker_starts_with_many_revocations_and_passes_on_those_that_fit(self):
        self.begin(result_backend=None)
        chance = random.Random(1)
        task_ids = [str(uuid.UUID(int=chance.getrandbits(128))) for _ in range(42_000)]
        self.start_and_run_a_task("two", queue="other")
        worker = self.start_and_run_a_task("one", "--statedb", "state")

        # The first half fits only if it is compressed, and both together do not fit at all.
        for half in (task_ids[:21_000], task_ids[21_000:]):
            self.app.control.revoke(half, destination=["one@shop"], reply=True, timeout=LIMIT_S)
            worker.terminate()
            self.assertEqual(worker.wait(LIMIT_S), 0)
            worker = self.start_and_run_a_task("one", "--statedb", "state", mingle=True)
            self.assertCountEqual(self.inspect("two").revoked()["two@shop"], task_ids[:21_000])
        self.assertEqual(self.project.log().count(DROPPED), 1)

    def test_a_worker_of_the_last_release_reads_a_compressed_task(self):
        folder = self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        releases.unpack(releases.LAST_RELEASE, folder)
        self.begin()
        self.start_worker(
            "old", "--pool", "solo", variables={"PYTHONPATH": os.pathsep.join([folder, ROOT])}
        )
        self.assertIn(folder, troubles.source.delay().get(LIMIT_S))
        self.assertEqual(measure.delay(LARGE).get(LIMIT_S), len(LARGE))
        self.assertEqual(measure.delay(LARGE, retry_with="small").get(LIMIT_S), 5)


if __name__ == "__main__":
    unittest.main()
