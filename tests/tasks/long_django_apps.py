"""What real Django projects need: transactions, libraries' tasks, schedules and connections."""

import asyncio
import contextlib
import random
import sys
import types
import unittest
from datetime import UTC, datetime, timedelta
from unittest import mock

import django
from asgiref.sync import async_to_sync, sync_to_async
from django import conf, test
from django.core.exceptions import ImproperlyConfigured
from django.db import connection, transaction

from raftnet.client import RaftnetError
from raftnet.tasks import App, current, step
from raftnet.tasks.django import Backend, app, signals, task_backends
from tests.systems.long_frameworks import WORK, ProjectCase
from tests.tasks import long_django
from tests.tasks.long_django import setUpModule  # noqa: F401

CONNECTIONS = """
import asyncio
from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connection, connections, transaction
from raftnet import App
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db",
                                          "CONN_MAX_AGE": None}})
app = App("shop", defaults={"retries": 0})
broken = set()      # SQLite has no server that could restart
type(connections["default"]).is_usable = lambda each: each.connection not in broken

@app.task
def plain():
    connection.cursor().execute("SELECT 1")
    connection.connection.close(), broken.add(connection.connection)

@app.task
async def awaited():
    await sync_to_async(plain.function)()
    await asyncio.to_thread(plain)

@app.task
def careless():
    has_inherited = connection.in_atomic_block or connection.cursor().connection.in_transaction
    for _ in range(2):
        transaction.atomic().__enter__()
    return has_inherited

@app.task
async def careless_async():
    return await sync_to_async(careless.function)()
"""


def with_options(**options):
    default = conf.settings.TASKS["default"]
    return test.override_settings(
        TASKS={"default": default | {"OPTIONS": default["OPTIONS"] | options}}
    )


@contextlib.contextmanager
def rolled_back(**options):
    with contextlib.suppress(KeyError), transaction.atomic(**options):
        yield
        raise KeyError


class AppTest(unittest.TestCase):
    def setUp(self):
        owner, self.task = self.declare()
        self.cluster = self.enterContext(owner.testing(eager=True))

    def declare(self):
        owner = App("shop", on_commit=True)
        return owner, owner.task(name="double")(lambda value: value * 2)

    def later(self, at):
        return self.task.using(at=at)

    def done(self):
        return [call.args[0] for call in self.cluster.done()]

    def test_commits_rollbacks_and_savepoints(self):
        self.task.enqueue(1)
        with transaction.atomic():
            with transaction.atomic():
                self.assertTrue(self.task.enqueue(2).id)
            with rolled_back():
                self.task.enqueue(-1)
            async_to_sync(self.task.aenqueue)(3)
            self.later(datetime.now(UTC) + timedelta(hours=1)).enqueue(4)
            self.cluster.run("1m")
            self.assertEqual(self.done(), [1])
        self.assertEqual(self.done(), [1, 2, 3])
        with rolled_back(), transaction.atomic():
            self.task.enqueue(-2)
        with transaction.atomic(), rolled_back(savepoint=False):
            self.task.enqueue(-3)
        self.cluster.run("58m")
        self.assertEqual([call.args for call in self.cluster.queued()], [[4]])
        self.cluster.run("10m")
        self.assertEqual(self.done(), [1, 2, 3, 4])
        with self.assertLogs("raftnet") as logs:
            self.cluster.run("31d")
        self.assertEqual((self.done(), len(logs.output)), ([1, 2, 3, 4], 3))

    def test_a_delayed_call_is_not_delivered_before_its_time(self):
        with transaction.atomic():
            self.later(datetime.now(UTC) + timedelta(hours=1)).enqueue(1)
        _, page = self.cluster.client.queue("shop").inspect(state="all")
        self.assertEqual((len(page), page.by_state["scheduled"]), (1, 1))

    def test_a_failing_callback_loses_no_task(self):
        with contextlib.suppress(ZeroDivisionError), transaction.atomic():
            for number in range(3):
                transaction.on_commit(lambda: 1 / 0)
                self.task.enqueue(number)
        self.assertEqual(self.done(), [0, 1, 2])


class BackendTest(AppTest):
    def declare(self):
        self.enterContext(with_options(ON_COMMIT=True))
        return app, long_django.tasks.double

    def later(self, at):
        return self.task.using(run_after=at)


class AppInTestCase(AppTest, test.TestCase):
    pass


class BackendInTestCase(BackendTest, test.TestCase):
    pass


def count_rows():
    return connection.cursor().execute("SELECT count(*) FROM orders").fetchone()[0]


class TestTransactionTest(test.TestCase):
    """Each kind of task sees the rows that the test has not committed."""

    def setUp(self):
        connection.cursor().execute("CREATE TABLE orders AS SELECT 1")

    def check(self):
        async def awaited():
            loops.add(asyncio.get_running_loop())
            return await sync_to_async(count_rows)()

        owner, loops = App("shop"), set()
        tasks = [owner.task(function) for function in (count_rows, awaited, lambda: awaited())]
        with owner.testing() as cluster:
            jobs = [task.enqueue() for task in tasks]
            cluster.run()
            self.assertEqual(([job.result() for job in jobs], len(loops)), ([1, 1, 1], 1))

    def test_in_a_plain_test(self):
        self.check()

    async def test_in_an_async_test(self):
        self.check()


class OrderTest(unittest.TestCase):
    def test_held_calls_keep_their_order_among_writing_steps_and_callbacks(self):
        def write():
            connection.cursor().execute("INSERT INTO ledger VALUES (1)")

        owner = App("shop", on_commit=True)

        @owner.task
        def book(seed: int) -> None:
            chance = random.Random(seed)
            with contextlib.suppress(ZeroDivisionError), transaction.atomic():
                for number in range(8):
                    mail.using(group="ada").enqueue(number)
                    for place in range(chance.randrange(4)):
                        step(f"write {number}.{place}", write)
                    with chance.choice([transaction.atomic, rolled_back])():
                        transaction.on_commit(lambda: 1 / 0)

        sent = []
        mail = owner.task(name="mail")(lambda number: sent.append(number))
        connection.cursor().execute("CREATE TABLE ledger (amount)")
        self.addCleanup(connection.cursor().execute, "DROP TABLE ledger")
        with owner.testing() as cluster:
            for seed in range(20):
                job = book.enqueue(seed)
                cluster.run()
                self.assertEqual((job.state(), sent), ("done", list(range(8))), seed)
                sent.clear()


class OptionsTest(unittest.TestCase):
    def test_by_default_nothing_is_held(self):
        with app.testing() as cluster, rolled_back():
            long_django.tasks.double.enqueue(1)
            self.assertEqual(len(cluster.queued()), 1)

    def test_a_held_call_refuses_unique_and_dedup(self):
        task = (owner := App(on_commit=True)).task(name="a")(lambda: None)
        for option in ("unique", "dedup"):
            with owner.testing() as cluster:
                with transaction.atomic():
                    enqueue = task.using(**{option: "a"}).enqueue
                    self.assertRaisesRegex(TypeError, "transaction.on_commit", enqueue)
                    transaction.on_commit(enqueue)
                self.assertEqual(cluster.queued(), [task.bind()])

    def test_a_hook_that_fails_before_the_task_does_not_end_its_retries(self):
        hook = mock.Mock(side_effect=[OSError, contextlib.nullcontext()])
        with app.testing() as cluster, mock.patch.object(app, "around", [hook]):
            long_django.tasks.double.enqueue(1)
            cluster.run("1m", raises=False)
            self.assertEqual((len(cluster.done()), cluster.dead()), (1, []))

    def test_the_timeout(self):
        with (
            with_options(TIMEOUT="250ms"),
            mock.patch.object(app, "_given", None),
            mock.patch("raftnet.tasks.django.Client") as client,
        ):
            client.return_value.execute.side_effect = RaftnetError("down")
            self.assertRaisesRegex(RaftnetError, "down", long_django.tasks.double.enqueue, 1)
        client.assert_called_once_with(None, 0.25)
        for options in ({"TIMEOUT": "soon"}, {"TIMEOUT": 0}, {"ON_COMMIT": "no"}):
            self.assertRaises(ImproperlyConfigured, Backend, "default", {"OPTIONS": options})

    def test_the_task_of_a_library_under_another_name(self):
        def mail():
            return current().headers

        library = types.ModuleType("library")
        mail.__module__, mail.__qualname__ = "library", "mail"
        library.mail, task = mail, long_django.tasks.task()(mail)
        with (
            mock.patch.dict(sys.modules, library=library),
            app.testing(eager=True),
            mock.patch.object(app, "headers", lambda: {"a": "b"}),
        ):
            self.assertRaisesRegex(ImproperlyConfigured, "assign it to a variable", task.enqueue)
            library.mail_task = task
            self.assertEqual(task.get_result(task.enqueue().id).return_value, {"a": "b"})
            library.__getattr__ = self.fail
            self.assertIsNone(task_backends["default"].find("library.lazy"))

    def test_schedules_and_the_apps_own_tasks(self):
        own = app.task(name="own", queue="shop")(lambda: None)
        calls = [own.bind(), app.bind(long_django.tasks.double, 2)]
        with app.testing() as cluster, mock.patch.object(signals.task_finished, "receivers", []):
            for call in (*calls, long_django.tasks.echo):
                app.set_schedule("a", call, every=5)
                cluster.client.queue("shop").run_schedule("a")
            cluster.run()
            self.assertEqual(cluster.done(), [*calls, app.bind(long_django.tasks.echo)])
            self.assertRegex(*cluster.client.kv, "^shop/django/set/")
            more = conf.settings.TASKS["default"] | {"QUEUES": ["shop", "alerts", "default"]}
            with test.override_settings(TASKS={"default": more}):
                self.assertTrue(app.remove_schedule("a"))


class ProjectTest(ProjectCase):
    def test_an_app_replaces_broken_connections_in_every_thread(self):
        self.write("jobs.py", CONNECTIONS)
        for concurrency in "12":
            jobs = [
                self.client.queue("shop").submit(json={"task": name}, group="in order")
                for name in ("plain", "awaited") * 3
            ]
            self.python(*WORK, "jobs:app", "--burst", "--processes=1", "--concurrency", concurrency)
            self.assertEqual([job.result(0) for job in jobs], [None] * 6)

    def test_no_job_inherits_an_open_transaction(self):
        self.write("jobs.py", CONNECTIONS)
        jobs = [
            self.client.queue("shop").submit(json={"task": name})
            for name in ("careless", "careless_async") * 2
        ]
        ended = self.python(*WORK, "jobs:app", "--burst", "--processes=1")
        self.assertEqual([job.result(0) for job in jobs], [False] * 4)
        self.assertIn("so it is rolled back", ended.stderr)

    @unittest.skipIf(django.VERSION >= (6,), "Django 6 needs no django-tasks")
    def test_an_old_django_tasks_is_named(self):
        self.assertIn(
            "needs django-tasks 0.12 or later, but 0.9.0",
            self.python(
                "-c",
                "import django_tasks as d; d.__version__ = '0.9.0'; import raftnet.tasks.django",
                status=1,
            ).stderr,
        )
