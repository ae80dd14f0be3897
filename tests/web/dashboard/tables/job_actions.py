"""The actions in the view of one job."""

from raftnet.wire.reservedkeys import JobKeys
from tests.web.dashboard.failures import bury
from tests.web.dashboard.tables.rows import Action
from tests.web.dashboard.tables.workflows import gather_of, waiting_workflow

EVENT = 'paid/ %41+?#<img src=x>"ü'


class _OfJob(Action):
    def prepare(self):
        self.id = self.add_job()
        return f"queues/{self.path}/jobs/{self.id}"

    def states(self, queue=None):
        return [each.state for each in (queue or self.queue).inspect(9, state="all")[1]]

    def reads_as_cancelled(self):
        self.test.assertNotIn("failed", self.shows(".job", "This job was cancelled."))


class SendEvent(_OfJob):
    name = "Send event"
    button = "text=Send event"
    is_for_shards = True

    def add_job(self):
        self.job = waiting_workflow(self.queue, self.client, {}, EVENT)
        return self.job.id

    def stored_event(self):
        item = self.client.kv_get(JobKeys(self.subject, self.id).event(EVENT))
        return item and item.value

    def fill(self):
        self.page.type(".send textarea", "[9007199254740993]")

    def check(self):
        self.notice(f'Sent the event "{EVENT}" to job {self.id}.')
        self.test.assertEqual(self.stored_event(), b"[9007199254740993]")
        self.test.assertEqual(self.states(), ["ready"])
        # No worker has run the job, so its step still waits. A second event would be refused.
        self.test.assertNotIn("Send event", self.shows(".job", "The event has arrived."))

    def interfere(self):
        self.test.assertTrue(self.job.send(EVENT, b"1"))

    def check_interfered(self):
        self.notice(f"was not sent: job {self.id} already has it")
        self.test.assertEqual(self.stored_event(), b"1")


class SendEventWhileJobEnds(SendEvent):
    is_variant = True

    def interfere(self):
        self.queue.promote(self.id)
        self.queue.lease(60)[0].ack(result=b"1")

    def check_interfered(self):
        self.notice(f"was not sent: job {self.id} is done.")
        self.test.assertIsNone(self.stored_event())


class SendEventWhileJobIsCancelled(SendEvent):
    is_variant = True

    def interfere(self):
        self.queue.cancel(self.id)

    def check_interfered(self):
        self.notice(f"was not sent: job {self.id} was cancelled.")
        self.test.assertIsNone(self.stored_event())
        self.reads_as_cancelled()
        self.test.assertNotRegex(self.shows(".timeline", "unfinished"), "waiting|times out")


class CancelJob(_OfJob):
    name = "Cancel"
    button = "text=Cancel"
    has_dialog = True

    def add_job(self):
        return self.queue.submit("x").id

    def check(self):
        self.notice(f"Cancelled message {self.id}.")
        self.test.assertEqual(self.states(), [])
        self.reads_as_cancelled()

    def interfere(self):
        self.queue.lease(3_600)
        self.shows(".status", "is running")

    def check_interfered(self):
        self.notice(f"Nothing was changed: message {self.id} is already running.")
        self.test.assertEqual(self.states(), ["leased"])


class RunJobNow(_OfJob):
    name = "Run now"
    button = "text=Run now"

    def add_job(self):
        return self.queue.enqueue("x", delay_s=3_600)

    def check(self):
        self.notice(f"message {self.id}.")
        self.test.assertEqual(self.states(), ["ready"])

    def interfere(self):
        self.queue.cancel(self.id)

    def check_interfered(self):
        self.notice(f"Nothing was changed: message {self.id} is no longer in the queue.")
        self.test.assertEqual(self.states(), [])


class RetryDeadJob(_OfJob):
    name = "Retry now"
    button = "text=Retry now"

    def add_job(self):
        self.dead = self.client.queue(f"{self.subject}.dead")
        self.test.place(self.dead.name)
        return bury(self.client, self.subject, ["no", "no"])[0]

    def check(self):
        self.notice(f"Moved message {self.id} back to its queue.")
        self.test.assertEqual([each.id for each in self.queue.inspect(9)[1]], [self.id])
        self.test.assertEqual(self.states(self.dead), ["ready"])

    def interfere(self):
        self.dead.cancel(self.id)

    def check_interfered(self):
        self.notice("Nothing was changed")
        self.test.assertEqual((self.states(), self.states(self.dead)), ([], ["ready"]))


class DeleteDeadJob(RetryDeadJob):
    name = "Delete"
    button = "text=Delete"
    has_dialog = True

    def check(self):
        self.notice(f"Deleted message {self.id}.")
        self.test.assertEqual((self.states(), self.states(self.dead)), ([], ["ready"]))

    def interfere(self):
        self.dead.redrive(ids=[self.id])
        self.shows(".status", "is pending")

    def check_interfered(self):
        self.notice("Nothing was changed")
        self.test.assertEqual((self.states(), self.states(self.dead)), (["ready"], ["ready"]))


class StopWorkflow(_OfJob):
    name = "Stop"
    button = "text=Stop"
    has_dialog = True

    def add_job(self):
        self.children = self.client.queue(self.new_name())
        ids = self.children.enqueue_batch(["a", "b"], keep_s=600)
        self.children.cancel(ids[0])
        return waiting_workflow(self.queue, self.client, gather_of(self.children, ids)).id

    def reveal(self):
        timeline = self.shows(".timeline", "2 children: 1 cancelled, 1 pending")
        self.test.assertNotIn("failed", timeline)

    def check(self):
        self.notice(f"Cancelled message {self.id}.")
        self.test.assertEqual((self.states(), self.states(self.children)), ([], []))
        self.reads_as_cancelled()

    def interfere(self):
        self.queue.promote(self.id)
        self.queue.lease(60)[0].ack(result=b"1")
        self.shows(".status", "is done")

    def check_interfered(self):
        self.notice(f"{self.id} is no longer in the queue.")
        self.test.assertEqual(self.queue.job(self.id).result(), 1)
