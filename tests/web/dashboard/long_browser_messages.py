"""A queue's tabs in a real browser: finding messages and acting on them.

`python3 -m unittest tests.web.dashboard.long_browser_messages`
"""

import json
import re
import unittest

from raftnet.wire.reservedkeys import HELD
from raftnet.workers.activity.tracebacks import key_of
from tests.report.celerymessages import TASK_ID, celery_message
from tests.support import launch
from tests.web.dashboard.browser import MISSING, PROGRAM, Browser
from tests.web.dashboard.failures import bury, ids_in
from tests.web.dashboard.tables import message_actions
from tests.web.dashboard.tables.rows import AWKWARD, Action, rows_of
from tests.web.dashboard.whole import Whole

MARKUP = "<img src=x onerror=alert(1)><b>x</b>"
ROWS = (
    "[...document.querySelectorAll('.rows:not([inert]) .row:not(.gone)')]"
    ".map(each => +each.id.slice(8))"
)
REASONS = (
    "[...document.querySelectorAll('.reasons button')]"
    ".map(each => [each.firstChild.title, each.lastChild.innerText])"
)


@unittest.skipIf(PROGRAM is None, MISSING)
class TabsTest(unittest.TestCase):
    """One node and one browser for all tests; each test has its own queue."""

    @classmethod
    def setUpClass(cls):
        cls.whole = cls.enterClassContext(Whole(1))
        cls.client = cls.whole.client
        cls.browser = cls.enterClassContext(Browser())

    def open(self, path, whole=None):
        self.page = self.browser.open(f"{(whole or self.whole).url}#/queues/{path}")
        self.addCleanup(self.page.close)
        return self.page

    def tearDown(self):
        self.assertEqual([each for each in self.page.errors if "409" not in each], [])
        self.assertEqual(self.page.run("document.querySelectorAll('img, b b').length"), 0)

    def shows(self, script, value):
        self.page.wait(f"JSON.stringify({script}) === JSON.stringify({json.dumps(value)})")

    def choose(self, reason):
        self.page.click(f".reasons button:has([title={json.dumps(reason, ensure_ascii=False)}])")

    def point_at(self, selector):
        x, y = self.page.run(
            f"(box => [box.x + 5, box.y + 5])(document.querySelector("
            f"{json.dumps(selector)}).getBoundingClientRect())"
        )
        self.page.call("Input.dispatchMouseEvent", type="mouseMoved", x=x, y=y)
        return f"document.elementFromPoint({x}, {y}).closest('.row')?.id"

    def test_tasks_have_their_names_and_a_waiting_one_has_not_failed(self):
        queue = self.client.queue("tasks")
        waiting, running = queue.enqueue_batch(
            [json.dumps({"task": name}) for name in (MARKUP, "resize")]
        )
        queue.lease(60)[0].nack(0, "Timeout")
        self.client.release(queue.lease(60), 3_600)
        queue.lease(3_600)
        page = self.open("tasks/delayed")
        self.shows(ROWS, [waiting])
        self.shows(
            "['.tab-retrying', '.tab-waiting[aria-current]', '.row .id b']"
            ".map(each => document.querySelector(each).textContent)",
            ["Retrying 0", "Waiting 1", f"#{waiting} {MARKUP}"],
        )
        page.sees("waiting, due in")
        self.assertNotIn("Timeout", page.text)
        page.click("text=History")
        page.sees("Timeout")
        page.click("text=Run now")
        self.shows("document.querySelector('.tab-ready').textContent", "Ready 1")
        page.run("location.hash = '#/workers'")
        self.shows("document.querySelector('.held a[href*=tasks] + b')?.textContent", "resize")
        page.sees(f"#{running}")

    def test_a_celery_message_is_shown_as_its_call(self):
        queue = self.client.queue("celery")
        number = queue.enqueue(celery_message(argsrepr=MARKUP))
        call = f"shop.add({MARKUP}, width=80)"
        page = self.open("celery/ready")
        self.shows("document.querySelector('.row .body')?.textContent", call)
        page.click(".text-button")
        page.sees('"body_encoding":"base64"')
        page.click(f"text=#{number} shop.add")
        page.sees(f"Celery task id: {TASK_ID}")
        (leased,) = queue.lease(3_600)
        self.addCleanup(leased.ack)
        page.run("location.hash = '#/workers'")
        self.shows(
            "document.querySelector('.held a[href*=celery] ~ .body')?.textContent",
            call.removeprefix("shop.add"),
        )
        page.run("location.hash = '#/tasks'")
        page.type("input[type=search]", TASK_ID)
        self.shows("document.querySelector('.matches code')?.textContent", call)

    def test_other_messages_in_the_dead_letter_queue_are_named(self):
        self.client.queue("fast").configure(dead_letter="slow")
        bury(self.client, "fast", ["boom"] * 2)
        jobs = list(self.client.queue("slow").enqueue_batch(["job"] * 100))
        page = self.open("fast/dead")
        page.click("text=Delete all 102")
        page.sees("This includes 100 messages that are not dead letters.", 10)
        page.click("text=Go back")
        page.click("text=Only from this queue")
        page.click("text=Delete all 2")
        page.type("dialog input", "fast")
        page.press("Enter")
        page.sees("Deleted 2 dead letters.")
        self.assertEqual(ids_in(self.client, "slow"), jobs)

    def test_ten_key_errors_among_5000_dead_letters_are_retried(self):
        reasons = ["TimeoutError: timed out"] * 3_000 + ["HTTP 503"] * 1_500 + [""] * 500
        for number in range(10):
            reasons[17 + 500 * number] = f"KeyError: 'field{number}' (jobs.py:12)"
        ids = bury(self.client, "orders", reasons)
        wanted = ids[17::500]
        page = self.open("orders.dead")
        page.wait("location.hash === '#/queues/orders/dead'")
        self.shows(
            REASONS,
            [
                ["All reasons", "5,000"],
                ["TimeoutError: timed out", "2,994"],
                ["HTTP 503", "1,497"],
                ["The consumer rejected the message.", "499"],
                ["KeyError: … (jobs.py:12)", "10"],
            ],
        )
        self.choose("KeyError: … (jobs.py:12)")
        self.shows(ROWS, wanted)
        for number, each in enumerate(wanted):
            page.click(f"#message-{each} .history-button")
            self.assertRegex(
                page.wait(f"document.querySelector('#message-{each} .history')?.innerText"),
                rf"attempt 1 · consumer worker-1 · held for \d+ m?s\s+KeyError: 'field{number}'",
            )
        page.click("text=Retry all 10")
        page.click("text=Retry 10")
        page.sees("Retried 10 dead letters.")
        self.assertEqual(ids_in(self.client, "orders"), wanted)
        self.assertEqual(sorted(ids_in(self.client, "orders.dead") + wanted), ids)

        self.choose("HTTP 503")
        page.click("text=Delete all 1,497")
        page.sees('Selected: all with the reason "HTTP 503".')
        self.assertTrue(page.run("document.querySelector('dialog .danger').disabled"))
        late = bury(self.client, "late", ["x"])  # fails in `orders` while the dialog is open
        self.client.queue("orders").purge()
        self.client.queue("late.dead").redrive("orders")
        self.client.queue("orders").lease(60)[0].reject("HTTP 503")
        page.type("dialog input", "orders")
        page.press("Enter")
        page.sees("Deleted 1,497 dead letters.")
        self.assertEqual(
            sorted(ids_in(self.client, "orders.dead")),
            [
                each
                for each, reason in zip(ids, reasons)
                if reason in ("", "TimeoutError: timed out")
            ]
            + late,
        )

    def test_a_dead_letter_that_fails_again_during_the_question_is_kept(self):
        ids = bury(self.client, "again", ["HTTP 503"] * 3 + ["other"])
        page = self.open("again/dead")
        self.choose("HTTP 503")
        page.click("text=Delete all 3")
        page.type("dialog input", "again")
        self.client.queue("again.dead").redrive(ids=ids[:1])
        self.client.queue("again").lease(60)[0].reject("KeyError")
        page.press("Enter")
        page.sees("Deleted 2 dead letters. Skipped 1: no longer selected.", 10)
        self.assertEqual(sorted(ids_in(self.client, "again.dead")), [ids[0], ids[3]])

    def test_each_action_of_each_tab_has_a_row(self):
        page = self.open("none")
        page.sees("No messages are ready.")
        offered = page.run(
            "import('./page/actions.js').then(({ACTIONS}) => Object.entries(ACTIONS)"
            ".flatMap(([tab, actions]) => actions.map(action => [tab, action.label])))"
        )
        rows = [row for row in rows_of(Action) if row.__module__ == message_actions.__name__]
        self.assertEqual({(row.tab, row.name) for row in rows}, set(map(tuple, offered)))
        self.assertEqual(
            {(row.name, row.is_bulk) for row in rows},
            {(label, is_bulk) for _, label in offered for is_bulk in (False, True)},
        )

    def test_stop_all_ends_only_the_jobs_of_a_pool(self):
        queue = self.client.queue("exports")
        plain = queue.enqueue("plain")
        queue.lease(600)
        queue.enqueue("hang")
        arguments = "work", "-q", "exports", "--processes", "1", "tests.workers.jobs:run"
        launch.start(self, self.whole.cluster.addresses, *arguments)
        page = self.open("exports/running")
        page.click("text=Stop all 2")
        page.sees("This leaves out 1: not running in a worker pool of raftnet.")
        page.confirm()
        page.sees("Stopping 1 running message.")
        self.shows(ROWS, [plain])
        self.assertEqual(ids_in(self.client, "exports", "all"), [plain])
        self.assertNotIn(f"exports/stop/{plain}", self.client.kv)
        arguments = "cancel", "-q", "exports", "--running", str(plain)
        said = launch.mqclient(self.whole.cluster.addresses, *arguments).stderr
        self.assertIn(f"message {plain} may keep running: only a worker pool stops a job", said)

    def test_only_actions_that_work_are_offered(self):
        buttons = "[...document.querySelectorAll('.actions button')].map(each => each.innerText)"
        queue = self.client.queue("offers")
        marker = HELD.key("offers", "0" * 20)
        self.client.kv_put(marker, "open")
        call = {"task": "mail", "args": ["x" * 999], "parent": marker}
        held, plain = queue.enqueue_batch([json.dumps(call), '{"task": "mail"}'], delay_s=3_600)
        running, _behind = queue.enqueue_many(["a", "b"], group="g")
        queue.lease(600)
        page = self.open("offers/running")
        self.shows(ROWS, [running])
        self.shows(buttons, [])
        page.click(".row .id a")
        page.sees("This job ")
        self.shows(buttons, [])
        page.run("location.hash = '#/queues/offers/groups'")
        self.shows(buttons, ["Cancel all 2", "Cancel"])
        page.click(".tab-scheduled")
        self.shows(buttons, ["Run all 2 now", "Cancel all 2", "Cancel", "Run now", "Cancel"])
        page.click("text=Run all 2 now")
        page.sees("This leaves out 1: waiting for a database transaction to commit.")
        page.click("text=Run 1")
        page.sees("Ended the delay of 1 scheduled message.")
        self.assertEqual(ids_in(self.client, "offers"), [plain])
        self.assertEqual(ids_in(self.client, "offers", "scheduled"), [held])

    def check_filter_survives(self, ids, label):
        """Leave the view and return, in each way."""
        page = self.page
        state = f"[{ROWS}, document.querySelector('.list .tools .danger')?.innerText]"
        self.shows(state, [ids, label])
        for go_back in ("history.back()", "document.querySelector('a.back').click()"):
            page.click(".row .id a")
            page.sees("This job ")
            page.run(go_back)
            self.shows(state, [ids, label])
        page.run("window.isOld = true")
        page.call("Page.reload")
        page.wait("!window.isOld")
        self.shows(state, [ids, label])

    def test_the_filter_is_in_the_address(self):
        reason = f"{' '.join(AWKWARD)}/../\0\n\udcff"
        for name in ("filtered", "neighbour"):
            self.client.queue(name).configure(dead_letter="both")
        bury(self.client, "neighbour", [reason] * 2)
        ids = bury(self.client, "filtered", [reason, "other", "other", *[reason] * 3])
        page = self.open("filtered/dead")
        page.click(".counted button")
        page.click("text=Only from this queue")
        self.shows(ROWS, [ids[0], *ids[3:]])
        page.type("#search", ": 3}")
        self.check_filter_survives([ids[3]], "Delete all 1")
        page.type("#search", "a&after= ?# <img")
        self.shows(ROWS, [ids[0], *ids[3:]])
        page.click(".tab-ready")
        page.run("history.back()")
        page.click("text=Delete all 4")
        page.confirm()
        page.sees("Deleted 4 dead letters.")
        page.wait_disabled("text=Delete all matches")
        page.type("#search", " ")
        page.wait("!location.hash.includes('find')")
        page.sees("No messages match.")
        self.assertEqual(len(ids_in(self.client, "both")), 4)

        page.run("location.hash = '#/queues/both.dead/dead?reason=%&own&=%ff'")
        page.sees("This queue has no dead-letter queue.")

    def test_the_group_is_in_the_address(self):
        queue = self.client.queue("grouped")
        queue.enqueue_many(["x"] * 3, group="largest")
        ids = queue.enqueue_many(["x"] * 2, group=f"{' '.join(AWKWARD)}/\0\udcff")
        page = self.open("grouped/groups")
        page.wait("location.hash.endsWith('/groups?group=largest')")
        page.click(".counted + .counted button")
        self.check_filter_survives(list(ids), "Cancel all 2")

    def test_one_of_1000_scheduled_messages_is_cancelled_and_another_runs_now(self):
        ids = list(
            self.client.queue("reports").enqueue_batch(
                [f"report for customer-{number:03}" for number in range(1_000)], delay_s=3_600
            )
        )
        page = self.open("reports")
        page.sees("No messages are ready.")
        page.click("text=Scheduled 1,000")
        self.shows(ROWS, ids[:25])
        self.assertEqual(
            page.run("[location.hash, document.activeElement.innerText]"),
            ["#/queues/reports/scheduled", "Scheduled 1,000"],
        )
        page.press("/")
        page.call("Input.insertText", text="CUSTOMER-777")
        self.shows(ROWS, [ids[777]])
        page.click(f"[aria-label='Cancel: message {ids[777]}']")
        page.click("text=Cancel message")
        page.sees(f"Cancelled message {ids[777]}.")
        self.assertEqual(ids_in(self.client, "reports", "all"), ids[:777] + ids[778:])
        page.type("#search", str(ids[500]))
        page.click(f"[aria-label='Run now: message {ids[500]}']")
        page.sees(f"Message {ids[500]} is in Ready.")
        self.assertEqual(ids_in(self.client, "reports"), [ids[500]])
        self.assertEqual(len(ids_in(self.client, "reports", "scheduled")), 998)
        page.click(".elsewhere a")
        page.wait(f"document.querySelector('#message-{ids[500]}')?.innerText.includes('ago')")

    def test_a_bulk_action_that_failed_keeps_the_chosen_reason(self):
        bury(self.client, "kept", ["a"] * 2 + ["b"] * 5)
        page = self.open("kept/dead")
        self.choose("a")
        page.click("text=Retry all 2")
        page.watch_network()
        page.call("Network.setBlockedURLs", urls=["*/redrive*"])
        page.click("text=Retry 2")
        page.sees("no response from the web process.")
        self.assertEqual(
            page.wait("document.querySelector('.tools .actions button:enabled')?.innerText"),
            "Retry all 2",
        )
        page.errors.clear()

    def test_paging_to_the_end_and_back(self):
        ids = list(self.client.queue("paged").enqueue_batch(["x"] * 60))
        page = self.open("paged")
        for label, first in (("", 0), ("Next", 25), ("Next", 50), ("Previous", 25)):
            if label:
                page.click(f"text={label}")
            self.shows(ROWS, ids[first : first + 25])
            page.sees(f"{first + 1} to {min(first + 25, 60)} of 60")
            self.assertEqual(
                page.run(
                    "[...document.querySelectorAll('.pager > button')].map("
                    "each => each.ariaDisabled === 'true')"
                ),
                [first == 0, first == 50],
            )

    def test_dead_letters_that_are_not_ready_are_mentioned(self):
        bury(self.client, "held", ["x"] * 3)
        first, _, _ = self.client.queue("held.dead").lease(600, 3)
        self.client.nack([first.receipt], delay_s=600)
        self.open("held/dead").sees("also has 3 leased or delayed messages", 10)

    def test_a_long_search_continues_and_is_not_repeated_at_once(self):
        queue = self.client.queue("haystack")
        for _ in range(12):
            queue.enqueue_batch(["hay"] * 10_000)
        needle = queue.enqueue("needle")
        page = self.open("haystack")
        page.watch_network()
        page.type("#search", "needle")
        self.shows(ROWS, [needle])
        page.sees("Searched at ")
        page.sees("The history of finished jobs is off")  # that search begins later
        queue.enqueue("hay")
        page.sees("Ready 120,002")
        searches = [each for each in page.requests if "find=needle" in each]
        self.assertEqual(sum("/history?" in each for each in searches), 1)
        self.assertEqual(sum("/history?" not in each for each in searches), 3)

    def test_the_delayed_count_leads_to_retries_if_nothing_is_scheduled(self):
        queue = self.client.queue("backing-off")
        number = queue.enqueue("x")
        self.client.nack([queue.lease(60)[0].receipt], delay_s=600)
        page = self.open("")
        page.click("td.delayed a[href*=backing-off]")
        page.wait(f"document.getElementById('message-{number}')", 10)

    def test_rows_stay_under_the_pointer(self):
        queue = self.client.queue("busy")
        ids = list(queue.enqueue_batch(["first", "second", "third"]))
        page = self.open("busy")
        self.shows(ROWS, ids)
        page.click(f"#message-{ids[0]} .danger")
        page.sees("Keep it")
        queue.lease(3_600)
        page.click("text=Cancel message")
        page.sees(f"Nothing was changed: message {ids[0]} is already running.")
        page.run("document.activeElement.blur(); scrollTo(0, 0)")
        page.wait("document.querySelector('.tab-running').innerText === 'Running 1'")
        self.shows(ROWS, ids[1:])
        under = self.point_at(f"#message-{ids[1]} .danger")
        queue.enqueue("urgent", priority=7)
        queue.configure(max_leased=9)  # adds a line above the tabs
        page.sees("Limits: max-leased 9.")
        page.sees("Updates are paused")
        self.assertEqual(page.run(under), f"message-{ids[1]}")
        self.point_at("#bar")
        page.sees("urgent")

    def test_markup_stays_text_in_a_shared_dead_letter_queue(self):
        for name in ("mine", MARKUP):
            self.client.queue(name).configure(dead_letter="failed")
        theirs = bury(self.client, MARKUP, [MARKUP] * 2)
        queue, body = self.client.queue("mine"), f"{MARKUP}\n" * 100
        mine = queue.enqueue(body)
        queue.lease(60, consumer=MARKUP)[0].reject(MARKUP)
        page = self.open("mine/dead")
        page.sees(f"which is shared. It also has 2 from {MARKUP}.")
        self.shows(REASONS, [["All reasons", "3"], [MARKUP, "3"]])
        page.click(f"#message-{mine} .history-button")
        page.click("text=Show all 3.7 kB")
        self.shows("document.querySelector('.whole')?.textContent", body)
        page.click("text=Retry all 3")
        page.sees(f"includes dead letters of other queues. There are 2 from {MARKUP}, 1 from mine.")
        page.click("text=Go back")
        page.click("text=Only from this queue")
        page.click("text=Retry all 1")
        page.click("text=Retry 1")
        page.sees("Retried 1 dead letter.")
        self.assertEqual(
            (ids_in(self.client, "mine"), ids_in(self.client, "failed")), ([mine], theirs)
        )

    def test_a_dead_letter_leads_to_its_traceback_in_one_click(self):
        queue = self.client.queue("traced")
        queue.configure(delivery_limit=1)
        first, second = queue.enqueue_batch([f"fail {MARKUP}\x1b[31m\u202e", "fail other"])
        pool = launch.start(
            self,
            self.whole.cluster.addresses,
            "work",
            "-q",
            "traced",
            "--burst",
            "--processes",
            "1",
            "tests.workers.jobs:fail_with_body",
        )
        self.assertEqual(pool.wait(60), 0)
        untraced, rejected = bury(self.client, "traced", ["KeyError: 'to' (a.py:1)", "no user"])
        page = self.open("traced/dead")
        self.shows(ROWS, [first, second, untraced, rejected])
        page.click(f"#message-{second} .traceback-button")
        text = page.wait(f"document.querySelector('#message-{second} .traceback')?.innerText")
        self.assertRegex(
            text,
            r"^Example traceback for ValueError \(tests/workers/jobs.py:\d+\)"
            r"\. It may be from another message.*\n+Traceback .*\n  File .*, in fail_",
        )
        self.assertTrue(text.endswith("ValueError"), text)
        self.assertIn(
            "ValueError: fail other",
            page.run(f"document.querySelector('#message-{second}').innerText"),
        )
        page.resize(360, 740)
        self.shows("document.documentElement.scrollWidth", 360)
        page.click(f"#message-{second} .traceback-button")
        self.shows("document.querySelector('.traceback')", None)
        page.click(f"#message-{untraced} .traceback-button")
        page.sees("No traceback was found for this failure.")
        page.click(f"#message-{untraced} .traceback-button")
        self.shows("document.querySelector('.traceback')", None)
        self.client.kv_put(  # as 0.4.0 stored it
            key_of(b"traced", b"KeyError (a.py:1)"),
            f'  File "a.py", line 1, in mail\n    {MARKUP}\x1b[31m\u202e\nKeyError: ada\n',
        )
        page.click(f"#message-{untraced} .traceback-button")
        text = page.wait("document.querySelector('.traceback pre')?.innerText")
        self.assertRegex(text, re.escape(f"{MARKUP}\\x1b[31m\\u202e") + r"\n+KeyError\Z")
        self.assertIsNone(
            page.run(f"document.querySelector('#message-{rejected} .traceback-button')")
        )

    def test_read_only_mode_has_no_actions(self):
        with Whole(1, "--read-only") as whole:
            ids = bury(whole.client, "jobs", ["ValueError: no"])
            page = self.open("jobs/dead", whole)
            self.shows(ROWS, ids)
            page.click("text=History")
            page.sees("held for")
            self.assertEqual(
                page.run(
                    "[...document.querySelectorAll('.actions button')].map(each => each.disabled)"
                ),
                [True] * 4,
            )
            page.go("about:blank")


if __name__ == "__main__":
    unittest.main()
