"""The figures that Celery workers publish, as commands, metrics and the dashboard show them.

    python -m unittest tests.celery.long_figures

With RAFTNET_PICTURES=FOLDER, it saves screenshots at two widths.
"""

import itertools
import json
import tempfile
import time
import unittest
import urllib.request
from collections import Counter

from celery.exceptions import ImproperlyConfigured

from raftnet import shards
from raftnet.client import Client, RefusedError
from raftnet.client.internal.running import perform
from raftnet.workers.activity.figures.surveys import figures
from tests.celery import billing
from tests.celery.project import LIMIT_S, Project, kill, secured_cluster, url_of
from tests.celery.shop import add, late_note, note, third_time_lucky
from tests.cli.quotedadvice import commands_in
from tests.support import launch, releases, timelimits
from tests.support.stores import form_store
from tests.web.dashboard.browser import MISSING, PROGRAM, Browser
from tests.web.dashboard.whole import Whole
from tests.workers.activity.cases import BrowserShopCase
from tools.processes import LocalCluster, wait_until

FAILURES = 100


def setUpModule():
    global whole
    whole = unittest.enterModuleContext(Whole(1))


class FiguresCase(unittest.TestCase):
    def begin(self, client=None, url=None, prefix=None, **options):
        self.client = client or whole.client
        self.prefix = f"{self._testMethodName[-20:]}/" if prefix is None else prefix
        self.queues = [self.prefix + "celery"]
        options["global_keyprefix"] = self.prefix
        self.project = self.enterContext(
            Project(url or url_of(whole.cluster), broker_transport_options=options)
        )

    def start_worker(self, *options, **keywords):
        return self.project.start_worker(*options, module="tests.celery.billing", **keywords)

    def until(self, condition):
        return wait_until(condition, LIMIT_S, "the figures show it")

    def figures(self):
        names = [queue.encode() for queue in self.queues]
        return perform(self.client, lambda caller: figures(caller, names, LIMIT_S))

    def task(self, name):
        return self.figures().tasks()[self.queues[0], name]

    def outcomes(self):
        """Return the counts that are not 0, by task and outcome."""
        counts = Counter()
        for (_queue, task), each in self.figures().tasks().items():
            counts.update({(task, outcome): count for outcome, count in each.outcomes.items()})
        return +counts

    def check_outcomes(self, expected):
        self.until(lambda: self.outcomes().total() >= sum(expected.values()))
        self.assertEqual(self.outcomes(), expected)

    def running(self):
        return [job for pool in self.figures().pools() for job in pool.running]

    def celerys_totals(self):
        """Return the number of attempts that Celery says its one worker has started, by task."""
        (statistics,) = self.project.app.control.inspect(timeout=LIMIT_S, limit=1).stats().values()
        return statistics["total"]

    def check_totals(self):
        attempts = Counter()
        for (task, _outcome), count in self.outcomes().items():
            attempts[task] += count
        self.assertEqual(attempts, self.celerys_totals())


class Pools(FiguresCase):
    def headline(self):
        """Return the first finding of the dashboard's current moment."""
        with urllib.request.urlopen(whole.url + "page/stream", timeout=LIMIT_S) as stream:
            data = next(line for line in stream if line.startswith(b"data:"))
        return json.loads(data.removeprefix(b"data:"))["findings"][0]

    def wait_for_amber(self, task):
        began = time.monotonic()
        self.until(lambda: self.headline()["headline"].startswith(f"Task {task} in queue"))
        timelimits.at_most(f"the headline names {task}", time.monotonic() - began, 30, "s")
        self.assertEqual(self.headline()["level"], "soon")
        return self.headline()["steps"][0][0]

    def forget_figures(self):
        for key, _version, _value in self.client.kv_list(f"{self.queues[0]}/raftnet.pools/"):
            self.client.kv_delete(key)

    def check_pool(self, pool, slots):
        self.begin()
        self.addCleanup(self.forget_figures)  # the next test has the headline to itself
        worker = self.start_worker("--pool", pool)
        self.addCleanup(kill, worker)
        results = [billing.charge.delay(number) for number in range(FAILURES)]
        self.assertRegex(self.wait_for_amber("charge"), r"KeyError: 'customer \d+' \(billing.py:")

        results += [
            add.delay(1, 2),
            billing.nap.delay(0.2),
            third_time_lucky.delay(),
            billing.fetch.delay(),
            billing.postpone.delay(),
        ]
        billing.skip.delay()
        for result in results:
            result.get(LIMIT_S, propagate=False)
        self.assertEqual(
            Counter(result.state for result in results), {"FAILURE": FAILURES + 1, "SUCCESS": 4}
        )
        self.check_outcomes(
            {
                ("charge", "failed"): FAILURES,
                ("add", "done"): 1,
                ("nap", "done"): 1,
                ("third_time_lucky", "retry"): 2,
                ("third_time_lucky", "done"): 1,
                ("fetch", "retry"): 1,
                ("fetch", "failed"): 1,
                ("postpone", "retry"): 1,
                ("postpone", "done"): 1,
                ("skip", "done"): 1,
            }
        )
        self.check_totals()
        self.assertGreaterEqual(self.task("nap").total_s, 0.2)
        self.assertEqual(sum(each.failed for each in self.task("third_time_lucky").periods), 0)
        self.assertEqual(sum(each.failed for each in self.task("fetch").periods), 2)

        result = note.delay("started", "gate")
        (job,) = self.until(self.running)
        self.assertEqual((job.task, job.task_id, job.attempt), ("note", result.id, 1))
        self.project.open_gate("gate")
        worker.terminate()
        self.assertEqual(worker.wait(LIMIT_S), 0)
        (found,) = self.figures().pools()
        self.assertEqual((found.state, found.processes, found.concurrency), ("exited", *slots))
        self.assertTrue(found.name.endswith(f":{worker.pid}"), found.name)
        self.assertEqual(self.outcomes()["note", "done"], 1)
        self.assertNotIn("raftnet cannot", self.project.log())

        self.forget_figures()
        self.addCleanup(kill, self.start_worker("--pool", pool))
        for _ in range(3):
            billing.mail.delay()
        self.assertIn("OSError: no route (billing.py:", self.wait_for_amber("mail"))
        self.assertEqual(list(self.outcomes()), [("mail", "retry")])

    def test_prefork(self):
        self.check_pool("prefork", slots=(2, 1))

    def test_threads(self):
        self.check_pool("threads", slots=(1, 2))

    def test_solo(self):
        self.check_pool("solo", slots=(1, 1))

    def test_gevent(self):
        self.check_pool("gevent", slots=(1, 2))


class Endings(FiguresCase):
    def check_limit_and_termination(self):
        limited = billing.hang.apply_async(time_limit=0.3)
        limited.get(LIMIT_S, propagate=False)
        revoked = billing.hang.delay()
        self.until(lambda: any(job.task_id == revoked.id for job in self.running()))
        revoked.revoke(terminate=True)
        self.check_outcomes({("hang", "failed"): 1, ("hang", "cancelled"): 1})
        self.assertEqual(
            self.task("hang").reason, "TimeLimitExceeded: the hard time limit is 0.3 s"
        )
        self.assertEqual(self.running(), [])

    def test_greenlets_that_are_stopped(self):
        self.begin()
        self.start_worker("--pool", "gevent")
        self.check_limit_and_termination()

    def test_processes_that_are_replaced_stopped_or_killed(self):
        self.begin()
        self.start_worker("--max-tasks-per-child", "1")
        self.check_limit_and_termination()
        billing.crash.delay()
        for number in range(4):
            add.delay(number, 1)
        self.check_outcomes(
            {
                ("hang", "failed"): 1,
                ("hang", "cancelled"): 1,
                ("crash", "failed"): 1,
                ("add", "done"): 4,
            }
        )
        self.assertIn("WorkerLostError", self.task("crash").reason)
        self.check_totals()
        self.assertEqual(len(self.figures().records), 1)

        self.project.app.send_task("removed")
        self.until(lambda: self.outcomes()["(unknown)", "failed"] == 1)
        self.assertIn("no task 'removed'", self.task("(unknown)").reason)
        self.client.queue(f"{self.queues[0]}.dead").purge()


class Settings(FiguresCase):
    def test_an_option_turns_them_off(self):
        self.begin(publish_figures=False)
        worker = self.start_worker("--pool", "solo")
        self.assertEqual(add.delay(1, 2).get(LIMIT_S), 3)
        worker.terminate()
        self.assertEqual(worker.wait(LIMIT_S), 0)
        self.assertEqual(self.figures().records, [])

    def test_an_invalid_option(self):
        self.begin(publish_figures="sometimes")
        with self.assertRaisesRegex(ImproperlyConfigured, "publish_figures must be True or False"):
            add.delay(1, 2)

    def test_a_prefixed_token_and_two_shards_of_which_one_is_down(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        first = self.enterContext(secured_cluster(1, folder))
        second = self.enterContext(LocalCluster(1, secret=f"{folder}/cluster.secret")).start()
        form_store([first, second])
        operator = self.enterContext(Client(first.endpoint))
        shards.move(operator, [b"shop-celery"], 1)
        shards.move(operator, [b"shop-other"], 2)
        self.begin(operator, operator.create_token("shop", prefix="shop-"), "shop-")
        self.queues.append("shop-other")
        self.start_worker("--pool", "threads", queues="celery,other")
        add.delay(1, 2)
        billing.charge.apply_async([1], queue="other")
        self.check_outcomes({("add", "done"): 1, ("charge", "failed"): 1})
        (pool,) = self.figures().pools()
        self.assertEqual(pool.queues, ["shop-celery", "shop-other"])

        note.apply_async(["started", "gate"], queue="other")
        self.project.wait_for_notes(1)
        second.nodes[0].kill()
        self.project.open_gate("gate")
        self.queues.remove("shop-other")
        for count in (2, 3):
            add.delay(1, 2)
            self.check_outcomes({("add", "done"): count})
        second.nodes[0].start()
        self.queues.append("shop-other")
        self.check_outcomes({("add", "done"): 3, ("charge", "failed"): 1, ("note", "done"): 1})

    def test_tasks_run_while_memory_is_full(self):
        cluster = self.enterContext(LocalCluster(1, arguments=["--memory", "64M"])).start()
        self.begin(self.enterContext(Client(cluster.endpoint)), url_of(cluster))
        for number in range(20):  # so many names that the figures are no small write
            note.apply_async([number], shadow=f"note {number}")
        with self.assertRaises(RefusedError):
            for number in itertools.count():
                self.client.kv_put(f"ballast/{number}", bytes(50_000))
        worker = self.start_worker("--pool", "threads")
        self.project.wait_for_notes(20)
        worker.terminate()
        self.assertEqual(worker.wait(LIMIT_S), 0)
        self.assertEqual(sorted(map(int, self.project.notes())), list(range(20)))
        self.assertLess(self.outcomes().total(), 20)  # the last write was refused
        self.assertNotRegex(self.project.log(), "Traceback|raftnet cannot")


@unittest.skipIf(PROGRAM is None, MISSING)
class Views(FiguresCase, BrowserShopCase):
    figures = FiguresCase.figures

    def test_commands_metrics_and_the_dashboard(self):
        self.whole = self.enterContext(Whole(1))
        self.servers = self.whole.cluster.addresses
        self.begin(self.whole.client, url_of(self.whole.cluster), prefix="")
        self.start_worker("--hostname", "billing@here", concurrency=3)
        early = note.delay("early", "gate")
        late = late_note.delay("late", "gate")
        for number in range(10):
            billing.charge.delay(number)
        self.check_outcomes({("charge", "failed"): 10})
        self.check_commands(early, late)
        self.assertRegex(
            self.whole.ask("metrics")[1],
            r"raftnet_task_attempts_total{.*"
            r'queue="celery",task="charge",pool=".*",outcome="failed"} 10\n',
        )
        self.check_dashboard(early, late)

    def check_commands(self, early, late):
        said = launch.mqclient(self.servers, "why").stdout
        self.assertRegex(said, r"(?s)task\s+charge.*10\s+of\s+10.*logs\s+of\s+the\s+Celery")
        self.assertNotRegex(said, "cancel|inspect")
        listing, *_ = commands_in(said)
        self.assertRegex(self.cli(*listing.split()).stdout, r"celery\s+charge\s.*\b10\b")
        self.project.start("events", "--dump")  # a consumer that runs no tasks
        self.until(
            lambda: any(
                "celeryev" in row["queue"] and row["waiting"]
                for row in self.json("stats")["queues"]
            )
        )
        self.assertEqual(self.cli("tasks").stderr, "")  # nothing is missing
        running = {row["task_id"]: row["arguments"] for row in self.json("tasks", "--running")}
        self.assertEqual(running, {early.id: None, late.id: "'late', 'gate'"})
        (pool,) = self.json("tasks", "--pools")
        self.assertEqual((pool["celery"], pool["busy"]), ("billing@here", 2))

        folder = self.enterContext(tempfile.TemporaryDirectory())
        releases.unpack(releases.LAST_RELEASE, folder)
        rows = json.loads(launch.mqclient(self.servers, "tasks", "--json", root=folder).stdout)
        self.assertEqual(
            [(row["task"], row["failed"], row["running"]) for row in rows],
            [("charge", 10, 0), ("late_note", 0, 1), ("note", 0, 1)],
        )

    def check_dashboard(self, early, late):
        self.page = page = self.enterContext(Browser()).open(self.whole.url)
        self.shows(".sentence.soon", "^Task charge in queue celery is failing")
        self.shows("main", r"Acknowledged[^]*celery[^]*see Tasks[^]*Celery also acknowledges")
        self.shows(".flow", "Celery's failed tasks count as finished")
        self.assertNotRegex(page.text, r"\b[Dd]one\b")
        self.check_layout("celery-overview")

        page.click("text=see Tasks")
        self.shows(".tasks", r"charge failing\s+KeyError")
        self.shows(".running-jobs", f"{early.id}[^]*billing@here")
        self.assertEqual(page.run("document.querySelectorAll('.running-jobs a').length"), 1)
        self.check_without_stop("celery-tasks")
        page.click(".running-jobs a")
        self.shows(".job", f"Celery task id: {late.id}")
        self.check_without_stop("celery-job")

        page.go(f"{self.whole.url}#/tasks/celery/charge")
        self.shows(".task-failures", r"failing: 10 of its last 10 attempts[^]*KeyError")
        self.check_layout("celery-failing")
        page.go(f"{self.whole.url}#/queues/celery/jobs/1")  # it was acknowledged when it started
        self.shows(".job", "Celery keeps the outcomes of its tasks in its result backend")
        late_note.apply_async(["Müller"], {"gate": "Москва"}, countdown=3_600)
        page.go(f"{self.whole.url}#/tasks")
        page.type("#search", "'müller', gate='москва")
        self.shows(".matches", r"late_note scheduled in celery\s+late_note\('Müller', gate=")
        self.check_layout("celery-search")

        page.go(f"{self.whole.url}#/tasks/celery/late_note")
        self.shows("main", r"has not acknowledged[^]*Prefetched or running\s+#2")
        self.assertNotIn("--history", page.text)
        self.check_without_stop("celery-task")
        page.go(f"{self.whole.url}#/queues/celery/running")
        self.shows("main", r"acknowledged, [^]*see Tasks[^]*late_note")
        self.assertNotIn("New message", page.text)
        self.check_without_stop("celery-queue")
        page.click("text=Workers")
        self.shows(".consumers", rf"Busy[^]*note\s+{early.id}")
        self.assertNotIn("pidbox", page.text)
        self.check_without_stop("celery-workers")
        self.assertEqual(page.errors, [])

    def check_without_stop(self, picture):
        self.check_layout(picture)
        self.assertNotIn("Stop", self.page.text)


if __name__ == "__main__":
    unittest.main()
