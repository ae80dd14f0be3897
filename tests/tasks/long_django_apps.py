"""What real Django projects need: transactions, libraries' tasks, schedules and connections."""

import asyncio
import contextlib
import random
import sys
import types
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from unittest import mock

import django
from asgiref.sync import async_to_sync, sync_to_async
from django import conf, test
from django.core.exceptions import ImproperlyConfigured
from django.db import connection, connections, transaction

from raftnet.client import RaftnetError
from raftnet.tasks import App, TaskError, current, step
from raftnet.tasks.django import Backend, app, signals, task_backends
from raftnet.tasks.integrations import transactions
from tests.environments.platforms.long_frameworks import WORK, ProjectCase
from tests.support.stores import WAIT_S, clusters_of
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
    assert not has_inherited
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
        owner = App("shop")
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
        self.assert_nothing_is_left()

    def assert_nothing_is_left(self):
        client = self.cluster.client
        self.assertEqual(client.queue("shop").inspect(state="all")[1], [])
        self.assertEqual([key for key in client.kv if "/held/" in key], [])
        self.assertEqual(self.cluster.dead(), [])

    def test_savepoints_that_the_program_manages(self):
        with transaction.atomic():
            self.task.enqueue(1)
            savepoint = connection.savepoint()
            self.task.enqueue(-1)
            transaction.savepoint_rollback(savepoint)
            self.task.enqueue(2)
        self.assertEqual(self.done(), [1, 2])
        self.assert_nothing_is_left()

    def test_blocks_without_a_savepoint(self):
        with transaction.atomic(savepoint=False):
            self.task.enqueue(1)
            self.assertEqual(self.done(), [])
        self.assertEqual(self.done(), [1])
        with rolled_back(savepoint=False):
            self.task.enqueue(-1)
        self.assertEqual(connection.needs_rollback, isinstance(self, test.TestCase))
        self.assert_nothing_is_left()

    def test_waiting_inside_the_transaction_raises(self):
        with transaction.atomic():
            job = self.task.enqueue(4)
            for wait in self.waits(job):
                self.assertRaisesRegex(RuntimeError, "after the transaction", wait)
        self.assertEqual({wait() for wait in self.waits(job)}, {8})

    def waits(self, job):
        return [
            job.result,
            self.task.job(job.id).result,
            async_to_sync(job.aresult),
            lambda: self.task.app.results([job])[0],
            lambda: async_to_sync(self.task.app.aresults)([job])[0],
        ]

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
        return app, long_django.tasks.double

    def later(self, at):
        return self.task.using(run_after=at)

    def waits(self, result):
        def poll():
            for _ in range(10):
                result.refresh()
            return result.return_value

        return [poll]

    def test_a_look_at_the_status_is_no_wait(self):
        with transaction.atomic():
            result = self.task.enqueue(4)
            result.refresh()
            self.assertEqual(self.task.get_result(result.id).status, "READY")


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

        owner = App("shop")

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


class OutcomeTest(unittest.TestCase):
    """Transactions that end in unusual ways. long_requests.py has those of PostgreSQL."""

    def setUp(self):
        self.app = App("shop")
        self.task = self.app.task(name="a")(lambda value: None)
        self.cluster = self.enterContext(self.app.testing())

    def outcome(self):
        """Return the arguments of the calls that have run, and of the dead letters."""
        with mock.patch("raftnet.tasks.delivery.uncommitted.warn"):
            self.cluster.run("1h", raises=False)
        done, dead = self.cluster.done(), self.cluster.dead()
        return [call.args[0] for call in done], [call.args[0] for call in dead]

    def test_an_interrupted_commit_stays_in_doubt(self):
        with (
            mock.patch.object(connection, "_commit", side_effect=KeyboardInterrupt),
            self.assertRaises(KeyboardInterrupt),
            transaction.atomic(),
        ):
            self.task.enqueue(1)
        with transaction.atomic():
            self.task.enqueue(2)
        with rolled_back():
            self.task.enqueue(3)
        self.assertEqual(self.outcome(), ([2], [1]))

    def test_closing_the_connection_rolls_back(self):
        with transaction.atomic():
            self.task.enqueue(1)
            connection.close()
            self.task.enqueue(2)
        with transaction.atomic():
            self.task.enqueue(3)
        self.assertEqual(self.outcome(), ([3], []))

    def test_a_forked_child_decides_nothing(self):
        with transaction.atomic():
            job = self.task.enqueue(1)
            with mock.patch("os.getpid", return_value=0):
                connection.close()
        self.assertEqual(job.state(), "pending")

    def test_a_step_whose_enqueue_is_rolled_back_fails_its_job(self):
        @self.app.task
        def book(value: int) -> None:
            with rolled_back():
                step("mail", self.task.enqueue, 2)

        book.enqueue(1)
        self.assertRaisesRegex(TaskError, "'mail' is stored", self.cluster.run)
        self.assertEqual(self.outcome(), ([], [1]))


class RealClusterInTestCase(test.TestCase):
    """A TestCase without `app.testing()`. No worker runs."""

    def test_nothing_waits_for_the_transaction_of_the_test(self):
        (cluster,) = self.enterContext(clusters_of(1))
        owner = App("shop", cluster.endpoint, WAIT_S)
        self.addCleanup(owner.client.close)
        task = owner.task(name="a")(lambda: None)
        queue = owner.client.queue("shop")
        with self.captureOnCommitCallbacks(execute=True) as callbacks:
            task.using(dedup="a").enqueue()
            with rolled_back():
                task.enqueue()
            with transaction.atomic():
                task.enqueue()
                self.assertEqual(queue.describe().ready, 1)
        description = queue.describe()
        self.assertEqual((description.ready, description.delayed, callbacks), (2, 0, []))


class AsyncTest(unittest.TestCase):
    """An async enqueue finds its transaction, which is in another thread."""

    def setUp(self):
        (cluster,) = self.enterContext(clusters_of(1))
        owner = App("shop", cluster.endpoint, WAIT_S)
        self.addCleanup(owner.client.close)
        self.task = owner.task(name="a")(lambda: None)
        self.queue = owner.client.queue("shop")

    def assert_counts(self, ready, held):
        description = self.queue.describe()
        self.assertEqual((description.ready, description.delayed), (ready, held))

    def enqueue_in_new_loop(self):
        asyncio.run(self.task.aenqueue())

    def test_outside_a_transaction_it_uses_no_thread(self):
        connection.ensure_connection()
        with mock.patch.object(transactions, "in_database_thread", self.fail):
            self.enqueue_in_new_loop()
            async_to_sync(self.task.aenqueue)()
        self.assert_counts(2, 0)

    def test_a_transaction_that_a_coroutine_has_begun(self):
        async def check_out():
            block = transaction.atomic()
            await sync_to_async(block.__enter__)()
            await self.task.aenqueue()
            self.assert_counts(0, 1)
            await sync_to_async(block.__exit__)(None, None, None)
            await sync_to_async(connections.close_all)()

        asyncio.run(check_out())
        self.assert_counts(1, 0)

    def test_a_loop_that_runs_inside_the_transaction(self):
        def view():
            with transaction.atomic():
                self.enqueue_in_new_loop()
                self.assert_counts(0, 1)
            connection.close()

        asyncio.run(sync_to_async(view)())
        self.assert_counts(1, 0)

    def test_the_transaction_of_another_thread_holds_nothing(self):
        with rolled_back(), ThreadPoolExecutor() as threads:
            threads.submit(self.enqueue_in_new_loop).result(WAIT_S)
            below_view = sync_to_async(self.enqueue_in_new_loop)
            threads.submit(asyncio.run, below_view()).result(WAIT_S)
        self.assert_counts(2, 0)


class OptionsTest(unittest.TestCase):
    def test_holding_can_be_turned_off(self):
        task = (owner := App(on_commit=False)).task(name="a")(lambda: None)
        with owner.testing() as cluster, rolled_back():
            task.enqueue()
            self.assertEqual(len(cluster.queued()), 1)
        with with_options(ON_COMMIT=False), app.testing() as cluster, rolled_back():
            long_django.tasks.double.enqueue(1)
            self.assertEqual(len(cluster.queued()), 1)

    def test_a_held_call_refuses_unique_and_dedup(self):
        task = (owner := App()).task(name="a")(lambda: None)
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
            mock.patch.object(app._task_set, "_given", None),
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

    def test_a_first_async_enqueue_finds_an_older_connection(self):
        self.write("jobs.py", CONNECTIONS)
        program = (
            "from asgiref.sync import async_to_sync; from jobs import *\n"
            "with transaction.atomic():\n"
            "    async_to_sync(plain.aenqueue)()\n"
            "    print(app.client.queue('shop').describe().delayed)\n"
            "    transaction.set_rollback(True)"
        )
        self.assertEqual(self.python("-c", program).stdout, "1\n")

    def test_no_job_inherits_an_open_transaction(self):
        self.write("jobs.py", CONNECTIONS)
        jobs = [
            self.client.queue("shop").submit(json={"task": name})
            for name in ("careless", "careless_async") * 2
        ]
        ended = self.python(*WORK, "jobs:app", "--burst", "--processes=1")
        for plain_job in jobs[::2]:
            self.assertIn(b"has left a transaction", plain_job.outcome().data)
        self.assertEqual([job.result(0) for job in jobs[1::2]], [False] * 2)
        self.assertIn("so it is rolled back", ended.stderr)

    @unittest.skipIf(sys.version_info < (3, 15), "needs lazy imports")
    def test_a_task_module_that_only_a_view_imports_lazily_is_allowed(self):
        self.write("site_urls.py", "lazy import site_views")
        self.write("site_views.py", "lazy from site_mail import send")
        self.write("site_mail.py", "send = None")
        program = (
            "import django; from django.conf import settings\n"
            "settings.configure(ROOT_URLCONF='site_urls'); django.setup()\n"
            "from raftnet.tasks.integrations import projects\n"
            "projects.check_module('site_mail.send', [], 'default')"
        )
        self.python("-c", program)

    def test_an_error_is_recorded_when_no_descriptor_is_free(self):
        program = (
            "import os, resource; from raftnet.tasks.integrations import records\n"
            "resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64)); record = {'errors': []}\n"
            "try:\n"
            "    while True: os.dup(1)\n"
            "except OSError as error:\n"
            "    records.note_error(record, error)\n"
            "print(record['errors'][0]['traceback'])"
        )
        self.assertRegex(self.python("-c", program).stdout, r"(?s)line 4, in <module>.*OSError")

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
