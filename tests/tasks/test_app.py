"""Declaring tasks, their options, settings and schedules, hooks, traces, and the test mode."""

import asyncio
import contextlib
import functools
import itertools
import json
import subprocess
import sys
import threading
import unittest
from datetime import UTC, datetime, timedelta
from unittest import mock

import raftnet
from raftnet.client import (
    AsyncClient,
    JobError,
    MalformedError,
    RaftnetError,
    RefusedError,
)
from raftnet.tasks import App, Reject, asleep, current, gather, sleep, then
from tests.support.stores import clusters_of
from tools.processes import ROOT

_NUMBERS = itertools.count()
TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


class AppCase(unittest.TestCase):
    """An app in test mode. Its task `note` appends to `seen`."""

    def setUp(self):
        self.app, self.seen = App("shop"), []
        self.note = self.app.task(name="note")(lambda value=None: self.seen.append(value))
        self.cluster = self.enterContext(self.app.testing())
        self.client = self.cluster.client

    def start(self, function, **options):
        """Enqueue a new task without arguments."""
        return self.app.task(name=f"task {next(_NUMBERS)}")(function).using(**options).enqueue()

    def leftovers(self):
        """Return all keys except the results of jobs."""
        return [key for key in self.client.kv if "/jobs/" not in key]

    def messages(self, queue="shop"):
        return self.client.queue(queue).inspect(2000, state="all")[1]


class DeclaringTest(AppCase):
    def test_importing_raftnet_loads_nothing_until_app_is_used(self):
        program = (
            "import sys, raftnet; print([m for m in sys.modules if 'raftnet.' in m]); "
            "from raftnet import App; App('a', 'not an address').task(print); "
            "print([m for m in sys.modules if 'machine' in m.split('.') or 'django' in m "
            "or 'asyncio' in m])"
        )
        self.assertEqual(
            subprocess.check_output([sys.executable, "-c", program], cwd=ROOT), b"[]\n[]\n"
        )
        self.assertIs(raftnet.App, App)

    def test_a_task_is_still_its_function(self):
        @self.app.task
        def add(self: int, name: int = 2) -> int:
            """Add them."""
            return self + name

        self.assertEqual((add(1), add.__name__, add.__doc__), (3, "add", "Add them."))
        job = add.enqueue(self=1, name=5)
        self.cluster.run()
        self.assertEqual(job.result(), 6)

    def test_mistakes_are_reported_at_once_in_one_line(self):
        def generator():
            yield

        app, note = self.app, self.note
        for text, mistake in (
            ("two tasks are named note", lambda: app.task(name="note")(print)),
            ("pass options by name", lambda: app.task("mail")),
            ("is a generator", lambda: app.task(generator)),
            ("unknown option max_retries", lambda: app.task(max_retries=3)(print)),
            ("unknown option delay", lambda: app.task(delay=3)(print)),
            ("retries must be", lambda: app.task(retries=-1)(print)),
            ("time_limit must be", lambda: app.task(time_limit=0)(print)),
            ("^keep: ", lambda: app.task(keep="long")(print)),
            ("unknown option countdown", lambda: note.using(countdown=5)),
            ("with a time zone", lambda: note.using(at=datetime(2030, 1, 1))),
            ("either delay or at", lambda: note.using(at=datetime.now(UTC), delay=1)),
            ("queue name must be", lambda: note.using(queue="")),
            ("priority", lambda: note.using(priority=8).enqueue()),
            ("maximum delay", lambda: note.using(delay="31d").enqueue()),
            ("do not fit note", lambda: note.enqueue(1, 2)),
            ("too large", lambda: note.enqueue("x" * (1 << 20))),
            (r"write task.bind", lambda: app.enqueue([note])),
            ("expected a list of calls", lambda: app.enqueue(note.bind())),
            (r"write task.bind", lambda: app.schedule(note, every=5)),
            ("cannot have a delay", lambda: app.schedule(note.using(delay=1).bind(), every=5)),
            ("unknown setting 'speed'", lambda: app.configure(speed=1)),
            ("no task is running", current),
        ):
            with (
                self.subTest(text),
                self.assertRaisesRegex((TypeError, RuntimeError, RaftnetError), text) as caught,
            ):
                mistake()
            self.assertNotIn("\n", str(caught.exception))
        self.assertEqual(self.cluster.queued(), [])

    def test_the_queues_of_an_app(self):
        self.app.task(queue="shop/mail")(print)
        self.app.configure("shop/urgent")
        self.app.configure("shop/mail", dead_letter="shop/failed")
        for name in ("shop/failed", "shop.dead"):
            self.app.configure(name, ttl="7d")
        self.app.schedule(self.note.using(queue="shop/nightly").bind(), cron="@daily")
        self.assertEqual(self.app.queues, ["shop", "shop/mail", "shop/nightly", "shop/urgent"])


class OptionsTest(AppCase):
    def test_priorities_groups_delays_and_dedup(self):
        note, at = self.note, datetime.fromtimestamp(self.cluster.now(), UTC) + timedelta(hours=2)
        note.using(delay="1d").using(at=at).enqueue("at")
        note.using(at=at).using(delay="1h").enqueue("delay")
        note.using(group=7).enqueue("first")
        note.using(group="7", priority=7).enqueue("second")
        note.using(priority=1).enqueue("urgent")
        self.app.configure("shop/slow")
        note.using(ttl=1, delay=1, queue="shop/slow").enqueue("other queue")
        self.assertEqual(*[note.using(dedup="a").enqueue("once") for _ in range(2)])
        self.cluster.run("59m")
        self.assertEqual(self.seen, ["urgent", "first", "second", "once", "other queue"])
        self.cluster.run("1m")
        self.assertEqual(self.seen[5:], ["delay"])
        self.cluster.run("1h")
        self.assertEqual(self.seen[5:], ["delay", "at"])

    def test_keep(self):
        unkept = self.app.task(name="object", keep=0)(lambda: object()).enqueue()
        kept, longer = self.note.enqueue(), self.note.using(keep="2h").enqueue()
        self.cluster.run("59m")
        self.assertEqual([job.state() for job in (unkept, kept)], ["unknown", "done"])
        self.cluster.run("2m")
        self.assertEqual([job.state() for job in (kept, longer)], ["unknown", "done"])
        self.assertEqual(self.cluster.dead(), [])

    def test_a_list_is_enqueued_whole_or_not_at_all(self):
        self.client.queue("shop/small").configure(max_messages=1)
        calls = [self.note.bind(1), *[self.note.using(queue="shop/small").bind(2)] * 2]
        with self.assertRaisesRegex(RefusedError, "full"):
            self.app.enqueue(calls)
        self.assertEqual((self.cluster.queued(), self.app.enqueue([])), ([], []))
        jobs = self.app.enqueue(iter(calls[:2]))
        self.assertEqual(
            [(job.queue, job.id) for job in jobs],
            [(name, self.messages(name)[0].id) for name in ("shop", "shop/small")],
        )

    def test_the_limits_of_a_list(self):
        def grouped(count):
            return [self.note.using(group=number).bind() for number in range(count)]

        with self.assertRaisesRegex(RefusedError, "at most 10000 calls"):
            self.app.enqueue(iter(self.note.bind, None))  # endless
        with self.assertRaisesRegex(RefusedError, "at most 990 calls with different options"):
            self.app.enqueue(grouped(991))
        self.assertEqual(len(self.app.enqueue(grouped(990))), 990)
        jobs = self.app.enqueue(self.note.using(dedup=number // 2).bind() for number in range(2000))
        self.assertEqual(len(set(jobs)), 1000)


class DeploymentTest(AppCase):
    def deploy(self, declare):
        app = App("shop")
        app._task_set.attach(self.client)
        declare(app, app.task(name="note")(lambda value=None: None))
        app._task_set.deploy()
        return [(each.queue, each.name, each.rule, each.group) for each in self.client.schedules()]

    def test_the_last_deploy_decides_about_the_schedules_of_the_code(self):
        def first(app, note):
            app.schedule(note.bind(), every="1m")
            app.schedule(note.using(group="g").bind(), cron="0 3 * * *", name="night")
            app.schedule(note.using(queue="shop/old").bind(), every=5)
            with self.assertRaisesRegex(MalformedError, "two schedules are named task:note"):
                app.schedule(note.bind(2), every=7)

        self.client.queue("shop").schedule("manual", "x", every_s=9)
        manual = ("shop", "manual", "every 9s", None)
        self.assertEqual(
            self.deploy(first),
            [
                manual,
                ("shop", "task:night", "0 3 * * *", "g"),
                ("shop", "task:note", "every 60s", "task:note"),
                ("shop/old", "task:note", "every 5s", "task:note"),
            ],
        )
        with self.assertLogs("raftnet") as logs:
            self.assertEqual(
                self.deploy(lambda app, note: app.schedule(note.bind(), every=2)),
                [manual, ("shop", "task:note", "every 2s", "task:note")],
            )
            self.assertEqual((self.deploy(lambda *_: None), list(self.client.kv)), ([manual], []))
        self.assertEqual(sum("removed the schedule 'task:n" in line for line in logs.output), 3)

    def test_a_wrong_rule_names_its_schedule_and_removes_no_other(self):
        before = self.deploy(lambda app, note: app.schedule(note.bind(), every=2))
        with self.assertRaisesRegex(MalformedError, "^the schedule task:new: "):
            self.deploy(lambda app, note: app.schedule(note.bind(), cron="soon", name="new"))
        self.assertEqual([each.name for each in self.client.schedules()], [before[0][1]])

    def test_the_delivery_limit_is_raised_for_a_task_that_needs_more(self):
        attempts = []

        @self.app.task(retries=25, backoff=1, backoff_max=1)
        def stubborn():
            attempts.append(current().attempt)
            raise OSError

        with self.assertNoLogs("raftnet"):
            self.app._task_set.deploy()
        stubborn.enqueue()
        self.cluster.run("1h", raises=False)
        self.assertEqual(len(attempts), 26)

    def test_a_lowered_delivery_limit_is_kept(self):
        queue = self.client.queue("shop")
        queue.configure(delivery_limit=3)
        self.app.task(name="many", retries=5)(print)
        with self.assertLogs("raftnet"):
            self.app._task_set.deploy()
        self.assertEqual(queue.describe().settings["delivery_limit"], 3)

    def test_retries_beyond_the_delivery_limit_are_reported(self):
        self.app.configure(delivery_limit=20)
        self.app.task(name="fine", retries=19)(print)
        self.app.task(name="many", retries=20)(print)
        with self.assertLogs("raftnet") as logs:
            self.app._task_set.deploy()
        self.assertRegex("\n".join(logs.output), r"\AWARNING.*many has 20 retries.*=21\)\Z")
        self.app.task(name="more", attempts=50)(print)
        with self.assertLogs("raftnet") as logs:
            self.app._task_set.deploy()
        self.assertRegex("\n".join(logs.output), r"\AWARNING.*more has 50 attempts.*=50\)\Z")
        self.app.configure(delivery_limit=0)
        with self.assertNoLogs("raftnet"):
            self.app._task_set.deploy()


class RunningTest(AppCase):
    def test_hooks_surround_each_run_and_see_only_failures(self):
        @contextlib.contextmanager
        def hook(job):
            self.assertEqual(job, current())
            self.seen.append((job.task, job.id, job.queue, job.attempt, job.tick))
            try:
                yield
            except BaseException as error:
                self.seen.append(repr(error))
                raise

        @self.app.task
        def work():
            sleep("first", 5)
            if current().attempt == 1:
                raise KeyError

        self.app.around.append(hook)
        id = work.enqueue().id
        self.cluster.run("1m", raises=False)
        first, second = (("work", id, "shop", attempt, None) for attempt in (1, 2))
        self.assertEqual(self.seen, [first, first, "KeyError()", second])

    def test_children_and_follow_ups_inherit_the_trace(self):
        @self.app.task
        def parent():
            gather("one", [self.note.bind("child")])
            self.note.enqueue("plain")
            then(self.note.bind("follow-up"))

        self.app.around.append(
            lambda job: contextlib.nullcontext(
                bodies.extend(
                    json.loads(each.message) for each in self.messages() if each.id == job.id
                )
            )
        )
        bodies = []
        self.client.queue("shop").enqueue(json={"task": "parent", "traceparent": TRACE})
        self.cluster.run()
        self.assertEqual([body.get("traceparent") for body in bodies], [TRACE] * 5)
        self.note.enqueue()
        self.assertEqual(self.messages()[0].message, b'{"task": "note"}')

    def test_an_async_function_runs_behind_any_plain_decorator(self):
        async def hidden():
            await asleep("pause", 5)
            self.seen.append(current().task)

        self.app.task(name="returns", keep=0)(functools.wraps(hidden)(lambda: hidden())).enqueue()
        self.app.task(name="runs")(functools.wraps(hidden)(lambda: asyncio.run(hidden()))).enqueue()
        self.cluster.run(5)
        self.assertEqual((self.seen, self.cluster.queued()), (["returns", "runs"], []))

    def test_another_app_uses_the_cluster_of_the_running_job(self):
        other = App("mail").task(name="send")(print)
        self.app.task(name="call")(lambda: other.using(delay=9).enqueue().id).enqueue()
        self.cluster.run()
        self.assertEqual(self.cluster.queued(), [other.bind()])


class TestModeTest(AppCase):
    def test_run_raises_an_exception_after_recording_it(self):
        @self.app.task(retries=1)
        def broken():
            raise KeyError("to")

        job = broken.enqueue()
        with self.assertRaises(KeyError):
            self.cluster.run("1h")
        self.assertRegex(job.progress().text, r"attempt 1 failed with .*test_app.py:\d+")
        self.cluster.run("1h", raises=False)
        self.assertEqual((self.cluster.queued(), self.cluster.dead()), ([], [broken.bind()]))

    def test_reject_and_exit_are_not_raised(self):
        def reject():
            raise Reject("no")

        rejects = self.app.task(reject).enqueue()
        exits = self.app.task(name="exits")(lambda: sys.exit(0)).enqueue()
        self.cluster.run()
        self.assertEqual((rejects.state(), exits.state()), ("failed", "done"))

    def test_nothing_waits(self):
        with self.assertRaisesRegex(JobError, r"call that first") as caught:
            self.note.enqueue().result()
        self.assertEqual(caught.exception.state, "pending")
        with self.assertRaisesRegex(RaftnetError, "while a test waits"):
            self.client.queue("empty").dequeue(wait_s=5)

    def test_a_rate_spreads_the_jobs_over_virtual_time(self):
        self.app.configure(rate="1/h")
        with self.app.testing() as cluster:
            self.app.enqueue(self.note.bind(number) for number in range(30))
            cluster.run("10h")
            self.assertEqual(len(self.seen), 11)
            cluster.run("1d")
        self.assertEqual((self.seen, self.app.client), (list(range(30)), self.client))

    def test_other_messages_are_left_alone(self):
        self.client.queue("events").enqueue("hello")
        self.cluster.run("1h")
        self.assertEqual(self.client.queue("events").dequeue().text, "hello")

    def test_inside_an_async_test_all_async_tasks_share_one_loop(self):
        @self.app.task
        async def loop_id() -> int:
            return id(asyncio.get_running_loop())

        @self.app.task
        def own_loop() -> int:
            return asyncio.run(loop_id())

        async def test():
            jobs = []
            for task in (loop_id, own_loop, loop_id):
                jobs.append(await task.aenqueue())
                self.cluster.run()
            return [await job.aresult() for job in jobs]

        first, _, last = asyncio.run(test())
        self.assertEqual(first, last)


class RealNodeTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        (cls.cluster,) = cls.enterClassContext(clusters_of(1))

    def setUp(self):
        self.app = App(self._testMethodName, self.cluster.addresses)
        self.addCleanup(self.app.client.close)
        self.note = self.app.task(name="note")(lambda value=None: (value, current().tick))

    def test_waiting_coroutines_need_no_threads_and_their_client_is_closed(self):
        async def wait():
            jobs = await asyncio.gather(*(self.note.aenqueue(number) for number in range(50)))
            threads = threading.active_count()
            waits = asyncio.gather(*(job.aresult() for job in jobs), return_exceptions=True)
            self.assertEqual(await asyncio.gather(*(job.acancel() for job in jobs)), [True] * 50)
            self.assertEqual({error.reason for error in await waits}, {"cancelled"})
            self.assertLessEqual(threading.active_count(), threads)

        with mock.patch.object(
            AsyncClient, "close", autospec=True, side_effect=AsyncClient.close
        ) as close:
            asyncio.run(wait())
            asyncio.run(wait())
        self.assertEqual(close.call_count, 2)

    def test_a_tick_reaches_the_task_and_leaves_its_arguments_alone(self):
        self.app.schedule(self.note.bind("{tick}"), every=1)
        self.app._task_set.deploy()
        message = self.app.client.queue(self.app.name).dequeue(wait_s=60, lease_s=60)
        self.app.around.append(lambda job: contextlib.nullcontext(ticks.append(job.tick)))
        ticks = []
        self.app(message)
        self.assertEqual(message.json()["args"], ["{tick}"])
        self.assertEqual(ticks, [int(message.json()["tick"])])
