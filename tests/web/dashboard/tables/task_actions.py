"""The actions of the Schedules view and of the table of running jobs."""

import json

from raftnet.wire.reservedkeys import JobKeys
from tests.web.dashboard.pools import publish
from tests.web.dashboard.tables.rows import Action


def _labelled(label):
    return f"[aria-label={json.dumps(label, ensure_ascii=False)}]"


class RunSchedule(Action):
    """Another client replaces the message that the dialog shows, and then deletes the schedule."""

    name = "Run schedule"
    has_dialog = True
    is_for_shards = True
    schedule = "a/b?%41 <img src=x>"

    def set_message(self, message):
        self.queue.schedule(self.schedule, message, cron="0 0 29 2 *")

    def prepare(self):
        self.set_message("für <img src=x>")
        self.test.addCleanup(self.queue.unschedule, self.schedule)
        self.button = _labelled(f"Enqueue now: {self.schedule} of {self.subject}")
        return "schedules"

    def fill(self):
        self.queue.pause()

    def check(self):
        self.notice("Enqueued message")
        (message,) = self.queue.peek(9)
        self.test.assertEqual(message.text, "für <img src=x>")
        self.notice(f"Enqueued message {message.id}. The queue is paused, so the message waits.")

    def interfere(self):
        self.shows("dialog", "für <img src=x>")
        self.set_message("unseen")

    def check_refused(self, reason):
        self.test.assertNotIn("Enqueued", self.notice(reason))
        self.test.assertEqual(self.queue.peek(9), [])

    def check_interfered(self):
        self.check_refused("has a different message now")
        self.page.click(self.button)
        self.shows("dialog", "unseen")
        self.queue.unschedule(self.schedule)
        self.page.confirm()
        self.check_refused("has no schedule")


class RunScheduleOfTopic(RunSchedule):
    """Another client fills one of the subscribers."""

    is_for_shards = False

    def fill(self):
        self.subscribers = [self.client.queue(self.new_name()) for _ in range(2)]
        for queue in self.subscribers:
            queue.subscribe(self.subject)

    def check(self):
        self.notice("Enqueued a copy for each subscriber of the topic: 2 in all.")
        self.test.assertEqual([len(queue.peek(9)) for queue in self.subscribers], [1, 1])

    def interfere(self):
        self.shows("dialog", "This topic copies it to 2 subscribers.")
        self.subscribers[1].configure(max_messages=1)
        self.subscribers[1].enqueue("first")

    def check_interfered(self):
        self.check_refused("full")
        self.test.assertEqual([len(queue.peek(9)) for queue in self.subscribers], [0, 1])


class StopRunningJob(Action):
    """A pool stops a job when it finds its stop request. Meanwhile, the job may end."""

    name = "Stop"
    has_dialog = True
    is_for_shards = True

    def prepare(self):
        self.queue.enqueue_many(json=[{"task": "export"}] * 2)
        self.other, self.job = self.queue.lease(3_600, 2, consumer=self.subject)
        self.test.addCleanup(self.queue.purge, leased=True)
        self.report(self.other, self.job)
        self.button = f".running-jobs {_labelled(f'Stop: job {self.job.id}')}"
        return "tasks"

    def report(self, *jobs):
        running = [(job.id, "export", 60) for job in jobs]
        publish(self.test, self.client, self.subject, self.subject, running=running)

    def stop_requests(self):
        jobs = (self.other, self.job)
        return [job.id for job in jobs if self.client.kv_get(JobKeys(self.subject, job.id).stop)]

    def check(self):
        self.notice(f"Stopping message {self.job.id}")
        self.test.assertEqual(self.stop_requests(), [self.job.id])

    def interfere(self):
        self.job.ack()
        self.report(self.other)
        self.page.wait(f"!{self.page.find(self.button)}")

    def check_interfered(self):
        self.test.assertNotIn("Stopping", self.notice("no longer in the queue"))
        self.test.assertEqual(self.stop_requests(), [])
