"""The lists of jobs: a search, a task's jobs, and the parts of one job."""

import json

from raftnet.workers.activity.jobdetails import STEPS_MAX
from tests.web.dashboard.tables.rows import Listed, awkward_names, escape
from tests.web.dashboard.tables.workflows import gather_of, waiting_workflow
from tests.workers.history.records import append, record

TASK = 'a/b %41+&"Müller"'


def call(name):
    return json.dumps({"task": TASK, "args": [name]})


class _Growing(Listed):
    previous_button = None

    def expect_ids(self, ids):
        self.expected = [f"#{id} {TASK}" for id in ids]


class MatchesOfSearch(_Growing):
    route = "/page/queues/{queue}/messages"
    items = ".matches li > a"
    next_button = "text=Show more jobs"

    def prepare(self):
        self.expect_ids(self.queue.enqueue_many(map(call, awkward_names(7))))
        return f"queues/{self.path}/running"

    def reveal(self):
        self.page.type("#search", "MÜLLER \U0001f600")


class FinishedMatchesOfSearch(MatchesOfSearch):
    route = "/page/queues/{queue}/history"

    def prepare(self):
        records = [record(id, name, task=TASK) for id, name in enumerate(awkward_names(58), 1)]
        append(self.client, records[:30], records[30:], queue=self.subject)
        self.expect_ids(range(58, 0, -1))
        return f"queues/{self.path}"


class QueuesOfSearch(_Growing):
    """The search of the Tasks view begins with the 100 longest queues."""

    route = "/page/queues"
    items = ".matches li > a"
    next_button = "text=Search more queues"

    def prepare(self):
        names = [f"! {name}" for name in awkward_names(101)]  # the first ones by name
        empty, longest, *others = map(self.client.queue, names)
        for queue in (empty, longest, *others):
            self.test.addCleanup(queue.purge)
        for queue in others:
            queue.enqueue("x")
        first = longest.enqueue_batch([call("Zoë"), *["x"] * 500])[0]
        self.expect_ids([first, empty.enqueue(call("Zoë"), delay_s=3_600)])
        return "tasks"

    def reveal(self):
        self.page.type("#search", "zoë")


class _OfTask(_Growing):
    route = "/page/queues/{queue}/messages"
    group = ""

    def __init__(self, test):
        super().__init__(test)
        self.items = f".group-{self.group} li > a"
        self.next_button = f"text=Show more {self.group} jobs"

    def prepare(self):
        self.queue.enqueue(json={"task": TASK + "x"}, delay_s=3_600)
        self.expect_ids(self.add_jobs([call(name) for name in awkward_names(12)]))
        return f"tasks/{self.path}/{escape(TASK)}"


class RunningJobsOfTask(_OfTask):
    group = "running"

    def add_jobs(self, calls):
        self.queue.enqueue_batch(calls)
        return [message.id for message in self.queue.lease(3_600, len(calls))]


class FailedJobsOfTask(_OfTask):
    group = "failed"

    def add_jobs(self, calls):
        ids = self.queue.enqueue_batch(calls)
        self.client.reject(self.queue.lease(3_600, len(calls)), "no")
        return ids


class WaitingJobsOfTask(_OfTask):
    group = "waiting"

    def add_jobs(self, calls):
        return self.queue.enqueue_batch(calls, delay_s=600)


class FinishedJobsOfTask(_OfTask):
    route = "/page/queues/{queue}/history"
    group = "finished"

    def add_jobs(self, calls):
        records = [record(id, task=TASK, message=text) for id, text in enumerate(calls, 1)]
        append(self.client, records, queue=self.subject)
        return range(len(calls), 0, -1)


class StepsOfJob(_Growing):
    route = "/page/queues/{queue}/jobs/{id}"
    items = ".timeline tbody th b"
    next_button = "text=Show earlier steps"
    is_reversed = True

    def prepare(self):
        names = [*awkward_names(6), *map(str, range(STEPS_MAX - 3))]
        job = waiting_workflow(self.queue, self.client, {f"step {name}": [1] for name in names})
        self.expected = names[::-1]
        return f"queues/{self.path}/jobs/{job.id}"


class ChildrenOfJob(_Growing):
    route = "/page/queues/{queue}/jobs/{id}"
    items = ".children a"
    next_button = "text=Show more children"

    def prepare(self):
        children = self.client.queue(self.new_name())
        ids = children.enqueue_batch(awkward_names(13), keep_s=600)
        job = waiting_workflow(self.queue, self.client, gather_of(children, ids))
        self.expected = [f"#{id} part" for id in ids]
        return f"queues/{self.path}/jobs/{job.id}"
