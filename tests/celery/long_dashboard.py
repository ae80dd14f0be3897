"""A real Celery worker after each action that the dashboard offers for its tasks and queues.

`python -m unittest tests.celery.long_dashboard`
"""

import itertools
import unittest
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from celery import chord, exceptions, states

from tests.celery.project import LIMIT_S, Project, url_of, wait_until_empty
from tests.celery.rejecting import reject_once
from tests.celery.shop import add, collect, late_note, note, note_and_retry
from tests.web.dashboard.browser import MISSING, PROGRAM, Browser
from tests.web.dashboard.failures import ids_in
from tests.web.dashboard.whole import Whole
from tools.processes import wait_until

HOUR_S = 3_600
CAVEAT = "Celery is not told, so a result.get() that still waits ends only at its timeout."
BUTTONS = (
    "[...document.querySelectorAll('.actions button, button.pause, button.danger')]"
    ".filter(each => !each.disabled).map(each => each.innerText.trim())"
)


class Case(NamedTuple):
    """A button, which is pressed while its tab has two tasks."""

    tab: str
    button: str
    has_dialog: bool
    notice: str
    runs: int = 0  # the number of tasks that run afterwards
    removes: int = 0


# fmt: off
CASES = [
    Case("ready", "Cancel", True, "Cancelled message", removes=1),
    Case("ready", "Cancel all 2", True, "Cancelled 2 ready messages.", removes=2),
    Case("ready", "Unpause", False, "The queue was unpaused.", runs=2),
    Case("scheduled", "Run now", False, "Ended the delay of message", runs=1),
    Case("scheduled", "Run all 2 now", True, "Ended the delay of 2 scheduled messages.", runs=2),
    Case("scheduled", "Cancel", True, "Cancelled message", removes=1),
    Case("scheduled", "Cancel all 2", True, "Cancelled 2 scheduled messages.", removes=2),
    Case("scheduled", "Purge messages", True, "Deleted 2 messages.", removes=2),
    Case("retrying", "Retry now", False, "Ended the delay of message", runs=1),
    Case("retrying", "Retry all 2 now", True, "Ended the delay of 2 retrying messages.", runs=2),
    Case("retrying", "Cancel", True, "Cancelled message", removes=1),
    Case("retrying", "Cancel all 2", True, "Cancelled 2 retrying messages.", removes=2),
    Case("dead", "Retry now", False, "back to its queue.", runs=1),
    Case("dead", "Retry all 2", True, "Retried 2 dead letters.", runs=2),
    Case("dead", "Delete", True, "Deleted message", removes=1),
    Case("dead", "Delete all 2", True, "Deleted 2 dead letters.", removes=2),
]
# fmt: on
OF_THE_QUEUE = {"Pause", "Unpause", "Purge messages"}  # shown in each tab; Pause has its own test
NAMES = map("task {}".format, itertools.count())


def with_cases(test_class):
    for case in CASES:
        name = f"test_{case.tab}_{case.button.lower().replace(' ', '_')}"
        setattr(test_class, name, lambda self, case=case: self.check(case))
    return test_class


@with_cases
@unittest.skipIf(PROGRAM is None, MISSING)
class ActionsTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.whole = cls.enterClassContext(Whole(1))
        cls.client = cls.whole.client
        cls.queue = cls.client.queue("celery")
        cls.queue.configure(backoff=HOUR_S, backoff_max=HOUR_S)
        cls.project = cls.enterClassContext(Project(url_of(cls.whole.cluster)))
        cls.project.start_worker(module="tests.celery.rejecting")
        cls.page = cls.enterClassContext(Browser()).open(cls.whole.url)

    def setUp(self):
        self.page.run("location.hash = '#/queues/none'")
        self.page.wait("document.title.includes('none')")
        self.page.run("document.querySelectorAll('#notices button').forEach(each => each.click())")
        self.queue.purge()
        self.queue.configure(paused=False)
        self.client.queue("celery.dead").purge()
        self.project.forget_notes()

    def ids(self, tab):
        if tab == "dead":
            return ids_in(self.client, "celery.dead")
        return ids_in(self.client, "celery", tab.replace("running", "leased"))

    def send(self, tab):
        """Send a task, and return its text and its result when it is in the tab."""
        text = next(NAMES)
        count = len(self.ids(tab))
        if tab == "ready":
            self.queue.configure(paused=True)
            result = note.delay(text)
        elif tab == "scheduled":
            result = note.apply_async([text], countdown=HOUR_S)
        elif tab == "running":
            result = late_note.delay(text, "gate")
        else:
            result = reject_once.delay(text, requeue=tab == "retrying")
        wait_until(lambda: len(self.ids(tab)) > count, LIMIT_S, f"the task is {tab}")
        return text, result

    def show(self, tab, count):
        """Open a tab, and check that each of its buttons has a case."""
        self.page.run(f"location.hash = '#/queues/celery/{tab}'")
        self.page.wait(f"document.querySelectorAll('.rows:not([inert]) .row').length === {count}")
        tested = {case.button for case in CASES if case.tab == tab}
        self.assertEqual(set(self.page.run(BUTTONS)) - OF_THE_QUEUE, tested - OF_THE_QUEUE)

    def check_worker_is_done(self, notes):
        """Check that the worker runs a new task, holds no other, and has run exactly these."""
        self.assertEqual(add.delay(1, 2).get(LIMIT_S), 3)
        wait_until(lambda: not self.ids("running"), LIMIT_S, "the worker holds no task")
        self.assertCountEqual(self.project.wait_for_notes(len(notes)), notes)

    def check(self, case):
        texts, results = zip(*(self.send(case.tab) for _ in range(2)), strict=True)
        ids = self.ids(case.tab)
        self.show(case.tab, 2)
        self.page.click(f"text={case.button}")
        if case.has_dialog:
            self.page.wait("document.querySelector('dialog[open] form')")
            self.assertEqual(CAVEAT in self.page.text, case.removes > 0)
            self.assertEqual(self.project.notes(), [])
            self.page.confirm()
        self.page.sees(case.notice)

        for text, result in zip(texts[: case.runs], results, strict=False):
            if case.tab == "dead":  # Celery 5.7 has stored a failure, which `get` would raise
                self.wait_for_success(result.id)
            self.assertEqual(result.get(LIMIT_S), text)
        left = self.ids(case.tab)
        self.assertEqual(left, ids[case.runs + case.removes :])
        if case.tab == "ready":
            self.queue.configure(paused=False)
            self.check_worker_is_done(texts[case.removes :])
        else:
            self.check_worker_is_done(texts[: case.runs])
        if case.removes and case.tab != "dead":
            self.check_has_no_result(results[0])

    def wait_for_success(self, task_id):
        def has_succeeded():
            return self.project.app.AsyncResult(task_id).state == states.SUCCESS

        wait_until(has_succeeded, LIMIT_S, "the task has succeeded")

    def check_has_no_result(self, result):
        """As after `celery purge`, only a timeout or a revocation ends the wait."""
        with self.assertRaises(exceptions.TimeoutError):
            result.get(0.01)
        result.revoke()
        with self.assertRaises(exceptions.TaskRevokedError):
            result.get(LIMIT_S)

    def test_pause(self):
        self.page.run("location.hash = '#/queues/celery/ready'")
        self.page.click("text=Pause")
        self.page.sees("The queue was paused.")
        result = note.delay("paused")
        self.page.sees("note('paused')")
        self.assertEqual((len(self.ids("ready")), self.project.notes()), (1, []))
        self.page.click("text=Unpause")
        self.assertEqual(result.get(LIMIT_S), "paused")
        self.check_worker_is_done(["paused"])

    def test_a_running_task_has_no_action(self):
        self.addCleanup(self.project.open_gate, "gate")
        text, result = self.send("running")
        wait_until(
            lambda: any("/raftnet.pools/" in key for key in self.client.kv),
            LIMIT_S,
            "the worker is known as a pool",
        )
        self.show("running", 1)
        self.project.open_gate("gate")
        self.assertEqual(result.get(LIMIT_S), text)

    def test_promote_in_python_http_and_the_command_line(self):
        in_a_year = datetime.now(UTC) + timedelta(days=365)  # more than the longest delay
        retry = note_and_retry.delay("retry", HOUR_S)
        wait_until(lambda: self.ids("scheduled"), LIMIT_S, "the retry is scheduled")
        results = [
            retry,
            note.apply_async(["countdown"], countdown=2 * HOUR_S),
            note.apply_async(["eta"], eta=in_a_year),
        ]
        first, second, third = self.ids("scheduled")
        self.assertEqual(self.queue.promote(first), {first: "promoted"})
        self.assertEqual(self.whole.ask(f"queues/celery/promote?ids={second}", "POST")[0], 200)
        self.project.run_raftnet(self.whole.cluster, "promote", "-q", "celery", str(third))
        self.assertEqual([result.get(LIMIT_S) for result in results], [None, "countdown", "eta"])
        self.check_worker_is_done(["retry 0", "retry 1", "countdown", "eta"])

    def test_a_revoked_task_stays_revoked_if_it_is_promoted(self):
        _, result = self.send("scheduled")
        self.client.kv_put(f"celery/revoked-tasks/{result.id}", "", "31d")  # no worker has heard
        self.queue.promote(self.ids("scheduled"))
        with self.assertRaises(exceptions.TaskRevokedError):
            result.get(LIMIT_S)
        self.check_worker_is_done([])

    def test_a_task_that_is_not_promoted_keeps_its_countdown(self):
        """A chord's body is held back, and promoted by the transport itself."""
        began = datetime.now(UTC)
        result = chord([add.s(1, 2)], collect.s("body").set(countdown=1))()
        self.assertEqual(result.get(LIMIT_S), [3])
        self.assertGreaterEqual(result.date_done - began, timedelta(seconds=1))
        wait_until_empty(self.queue)


if __name__ == "__main__":
    unittest.main()
