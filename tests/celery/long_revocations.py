"""A revocation covers the tasks that were sent before it, and no later task with the same id.

python -m unittest tests.celery.long_revocations
"""

import time
import unittest
from unittest import mock

from celery import chain, chord, group
from celery.worker import state
from celery.worker.request import Request

from raftnet.celery import failures, revocations, sendtimes
from raftnet.client import Client, NoAnswerError
from tests.celery.project import LIMIT_S, Project, url_of, wait_until_empty
from tests.celery.shop import become, echo, note, note_and_retry, send
from tests.support import launch
from tools.processes import LocalCluster

DAY_S = 24 * 3600
SOON_S = 0.01


class RevocationCase(unittest.TestCase):
    QUEUE = "celery"

    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(LocalCluster(1)).start()
        cls.client = cls.enterClassContext(Client(cls.cluster.endpoint))

    def setUp(self):
        self.prefix = f"{self._testMethodName[:60]}-"
        self.project = self.enterContext(
            Project(
                url_of(self.cluster),
                broker_transport_options={"global_keyprefix": self.prefix},
                task_default_queue=self.QUEUE,
                task_acks_late=True,  # so that the queue is empty only when all tasks have ended
            )
        )
        self.revoke = self.project.app.control.revoke
        self.queue = self.client.queue(self.prefix + self.QUEUE)

    def runs(self):
        """Start a worker that knows of no revocation, and return the notes of all its tasks."""
        self.project.start_worker("--pool", "solo", queues=self.QUEUE)
        wait_until_empty(self.queue)
        return self.project.notes()

    def check_countdowns_and_retries(self):
        note.apply_async(["early"], task_id="countdown", countdown=SOON_S)
        note_and_retry.apply_async(["early", SOON_S], task_id="retry")
        note_and_retry.apply_async(["early at once", 0], task_id="retry at once")
        self.revoke(["countdown", "retry", "retry at once", "twice"])
        note.apply_async(["late"], task_id="countdown", countdown=SOON_S)
        note_and_retry.apply_async(["late", SOON_S], task_id="retry")
        note.apply_async(["between"], task_id="twice", countdown=SOON_S)
        self.revoke("twice")
        send.delay(note.si("from a task").set(task_id="twice", countdown=SOON_S))
        note_and_retry.delay("running", SOON_S, revoke=True)
        # Only a worker's memory stops a plain task, so the early ones have their first attempt.
        first_attempts = ["early 0", "early at once 0", "running 0"]
        self.assertCountEqual(
            self.runs(), [*first_attempts, "late", "late 0", "late 1", "from a task"]
        )


class OneCluster(RevocationCase):
    def test_countdowns_and_retries(self):
        self.check_countdowns_and_retries()

    def test_the_order_is_exact_whatever_the_clocks_say(self):
        def clock(offset_s):
            return mock.patch.object(sendtimes, "time", mock.Mock(time=lambda: now_s + offset_s))

        now_s = time.time()
        task_ids = [f"report-{number}" for number in range(20)]
        for task_id in task_ids:
            with clock(DAY_S):
                note.apply_async(["early"], task_id=task_id, countdown=SOON_S)
            self.revoke(task_id)
            with clock(-DAY_S):
                note.apply_async([task_id], task_id=task_id, countdown=SOON_S)
        self.assertCountEqual(self.runs(), task_ids)

    def test_tasks_and_revocations_that_were_imported(self):
        note.apply_async(["revoked"], task_id="report", countdown=SOON_S)
        self.revoke("report")
        note.apply_async(["sent again"], task_id="report", countdown=SOON_S)
        chord([echo.si(1), echo.si(2)], note.si("chord")).delay()
        selection = "-q", self.queue.name, "--keys", self.prefix
        exported = launch.mqclient(self.cluster.addresses, "export", *selection)
        self.queue.purge()
        for key, _, _ in list(self.client.kv_list(self.prefix)):
            self.client.kv_delete(key)
        imported = launch.mqclient(self.cluster.addresses, "import", "-", given=exported.stdout)
        self.assertEqual((exported.returncode, imported.returncode), (0, 0), imported.stderr)
        self.assertCountEqual(self.runs(), ["sent again", "chord"])

    def test_a_worker_that_remembers_the_id(self):
        self.project.start_worker("--pool", "prefork", concurrency=1)
        note.delay("busy", gate="gate")
        self.project.wait_for_notes(1)
        note.apply_async(["prefetched"], task_id="report")
        note.apply_async(["overtaken"], task_id="report", queue="other")
        rest = chain(echo.si(1), note.si("rest of a chain")).delay()
        self.revoke(["report", rest.id], reply=True, timeout=LIMIT_S, limit=1)
        note.apply_async(["late"], task_id="report")
        note.apply_async(["expired"], task_id="report", expires=-1)
        self.project.open_gate("gate")
        wait_until_empty(self.queue)
        self.project.app.control.add_consumer("other")
        wait_until_empty(self.client.queue(self.prefix + "other"))
        self.assertEqual(self.project.notes(), ["busy", "late"])

    def test_a_canvas_counts_as_sent_with_its_first_task(self):
        def send_canvases(text):
            def last(name):
                return note.si(f"{text} {name}").set(task_id=name, countdown=SOON_S)

            chain(echo.si(1), echo.si(2), last("chain")).delay()
            chain(echo.si(1), group(echo.si(2), last("group"))).delay()
            chord([echo.si(1), echo.si(2)], last("chord")).delay()
            echo.apply_async([1], link=last("link"))
            echo.apply_async([1], link=echo.si(2) | last("linked chain"))
            chain(become.si(echo.si(1) | echo.si(2)), last("new chain")).delay()
            chain(become.si(group(echo.si(1), echo.si(2))), last("new group")).delay()

        names = ["chain", "group", "chord", "link", "linked chain", "new chain", "new group"]
        send_canvases("early")
        self.revoke(names)
        send_canvases("late")
        self.assertCountEqual(self.runs(), [f"late {name}" for name in names])

    def test_messages_and_revocations_of_the_last_release(self):
        with mock.patch.object(sendtimes, "note_publish"):
            note.apply_async(["early"], task_id="report", countdown=SOON_S)
            self.client.kv_put(f"{self.prefix}celery/revoked-tasks/report", "", 31 * DAY_S)
            self.revoke("other")  # the cluster's time moves on
            note.apply_async(["retry"], task_id="report", countdown=SOON_S, retries=1)
            note.apply_async(["successor"], task_id="report", countdown=SOON_S, parent_id="first")
            note_and_retry.apply_async(["late", SOON_S], task_id="report")
        self.assertEqual(self.runs(), ["late 0", "late 1"])

    def received(self, **options):
        """Send a task, and return it as a worker's Request."""
        note.apply_async(["text"], **options)
        connection = self.enterContext(self.project.app.connection())
        message = None
        while message is None:
            message = connection.default_channel.basic_get("celery")
        revocations.enforce_in_worker()
        self.on_reject = mock.Mock()
        return Request(message, app=self.project.app, on_reject=self.on_reject)

    def test_a_plain_task_needs_no_look_up(self):
        request = self.received(task_id="report")
        with mock.patch.object(Client, "kv_get") as read:
            self.assertFalse(request.revoked())
        read.assert_not_called()

    def test_a_task_is_requeued_if_the_look_up_fails(self):
        request = self.received(countdown=SOON_S)
        with (
            mock.patch.dict(failures._warned_at, clear=True),
            mock.patch.object(Client, "kv_get", side_effect=NoAnswerError("no leader", True)),
            self.assertLogs("raftnet"),
        ):
            self.assertTrue(request.revoked())
        self.on_reject.assert_called_once_with(mock.ANY, mock.ANY, True)
        self.assertNotIn(request.id, state.revoked)
        self.assertEqual(self.project.app.AsyncResult(request.id).state, "PENDING")


class Shards(RevocationCase):
    QUEUE = "jobs"  # the revocations are on the shard of the name `celery`

    def test_the_queue_and_the_revocations_have_different_cluster_times(self):
        second = self.enterContext(LocalCluster(1)).start()
        self.project.run_raftnet(self.cluster, "shards", "add", second.addresses[0])
        for name, shard in (("celery", "1"), (self.QUEUE, "2")):
            self.project.run_raftnet(
                self.cluster, "shards", "move", self.prefix + name, "--to", shard
            )
        self.check_countdowns_and_retries()


if __name__ == "__main__":
    unittest.main()
