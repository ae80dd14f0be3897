"""Where a stop arrives in the user's code that Django or SQLAlchemy calls. Needs both.

Each job runs in this process, on SQLite, and asks for its own stop at a chosen point.
"""

import contextlib
import functools
import heapq
import signal
import time
import unittest
from unittest import mock

import django
import sqlalchemy
from django.conf import settings
from django.db import connection, models, transaction
from django.db.models import signals
from django.dispatch import Signal
from sqlalchemy import orm

from raftnet import Cancelled, SoftTimeLimit
from raftnet.workers.attempts import Cause
from raftnet.workers.job import callbacks
from raftnet.workers.job.control import Control
from raftnet.workers.job.interrupting import SIGNAL, Interrupter, interruptibly

settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
)
django.setup()
hooks = {}  # for each place in the models below, the function that a test wants to run there


def run_hook(place):
    hooks.pop(place, int)()


def default_note():
    run_hook("default")
    return ""


class NoteField(models.TextField):
    def get_prep_value(self, value):
        run_hook("get_prep_value")
        return value


class Invoices(models.QuerySet):
    def remind(self):
        run_hook("method")


class Customer(models.Model):
    friends = models.ManyToManyField("self")

    class Meta:
        app_label = "shop"


class Invoice(models.Model):
    customer = models.ForeignKey(Customer, models.CASCADE, null=True, related_name="invoices")
    note = NoteField(default=default_note)
    objects = Invoices.as_manager()

    class Meta:
        app_label = "shop"

    def save(self, **options):
        run_hook("save")
        super().save(**options)
        run_hook("saved")


class Base(orm.DeclarativeBase):
    pass


class Item(Base):
    __tablename__ = "items"
    id = sqlalchemy.Column(sqlalchemy.Integer, primary_key=True)


def setUpModule():
    with connection.schema_editor() as editor:
        editor.create_model(Customer)
        editor.create_model(Invoice)
    for name in ("pre_save", "post_save", "pre_delete", "post_delete", "m2m_changed"):
        getattr(signals, name).connect(lambda name=name, **_: run_hook(name), weak=False)


class CallbackCase(unittest.TestCase):
    """Time stands still for the waits of callbacks.py, unless a test changes `now`."""

    cause = Cause.SOFT_LIMIT
    error = SoftTimeLimit

    def setUp(self):
        self.now = 0
        self.enterContext(mock.patch.object(callbacks, "monotonic", lambda: self.now))
        self.interrupter = self.enterContext(contextlib.closing(Interrupter()))
        self.addCleanup(hooks.clear)

    def stop(self):
        self.control.stop(self.cause)
        signal.raise_signal(SIGNAL)  # a repetition, which finds the job in its own code

    def work(self):
        """The usual callback: it is told to stop after a write, and has more to do."""
        self.stop()
        self.done.append("enqueue")
        self.query()
        self.done.append("query")

    def work_slowly(self):
        self.stop()
        self.now += 60
        self.work()

    def overstay(self):
        self.stop()
        self.now += 1
        time.sleep(30)
        self.done.append("sleep")

    def stopped(self, function):
        """Run a job that calls the function and then queries. Return what its callbacks did."""

        def job():
            function()
            self.query()

        self.done = []
        self.control = Control()
        self.interrupter.begin(self.control)
        try:
            with self.assertRaises(self.error):
                interruptibly(job)
        finally:
            self.interrupter.end(self.control)
        return self.done


class Django(CallbackCase):
    def query(self):
        Customer.objects.count()

    def stopped_in(self, place, callback, function):
        hooks[place] = callback
        done = self.stopped(function)
        self.assertFalse(connection.in_atomic_block)
        Customer.objects.create()  # cleanup code can write
        return done

    def assert_adds(self, count):
        expected = Invoice.objects.count() + count
        self.addCleanup(lambda: self.assertEqual(Invoice.objects.count(), expected))

    def test_a_stop_arrives_before_the_next_database_call(self):
        customer = Customer.objects.create()
        paid = Invoice.objects.create()
        self.assert_adds(0)
        ways = {
            "create": Invoice.objects.create,
            "related create": customer.invoices.create,
            "bulk_create": lambda: Invoice.objects.bulk_create(Invoice() for _ in range(1)),
            "manager": Invoice.objects.remind,
            "related manager": customer.invoices.remind,
            "atomic": transaction.atomic(Invoice.objects.create),
            "get_or_create": functools.partial(Invoice.objects.get_or_create, id=0),
            "update_or_create": lambda: Invoice.objects.update_or_create({"note": ""}, id=paid.id),
            "delete": Invoice.objects.all().delete,
            "add": functools.partial(customer.friends.add, customer),
        }
        places = {
            "default": ["create", "bulk_create"],
            "method": ["manager", "related manager"],
            "save": ["create", "related create", "get_or_create", "update_or_create", "atomic"],
            "pre_save": ["create", "related create", "get_or_create", "atomic"],
            "post_save": ["get_or_create", "update_or_create", "atomic"],
            "pre_delete": ["delete"],
            "post_delete": ["delete"],
            "m2m_changed": ["add"],
        }
        for place, names in places.items():
            for name in names:
                with self.subTest(place=place, way=name):
                    self.assertEqual(self.stopped_in(place, self.work, ways[name]), ["enqueue"])

    def test_an_enqueue_that_follows_a_write_is_not_left_out(self):
        def enqueue():
            self.stop()
            self.stop()  # a call of raftnet, as an enqueue is
            transaction.on_commit(lambda: self.done.append("enqueue"))

        self.assert_adds(1)
        self.assertEqual(self.stopped_in("saved", enqueue, Invoice.objects.create), ["enqueue"])

    def test_the_handlers_of_a_committed_row_finish(self):
        def save_again():
            with transaction.atomic():
                hooks["post_save"] = self.work
                Invoice.objects.last().save()

        self.assert_adds(3)
        for handler in (self.work, transaction.atomic(self.work), save_again):
            done = self.stopped_in("post_save", handler, Invoice.objects.create)
            self.assertEqual(done, ["enqueue", "query"])

    def test_each_committed_row_has_its_own_second(self):
        def late_handler():
            self.now += 1
            self.work()

        def outer_handler():
            self.stop()
            hooks["post_save"] = late_handler
            Invoice.objects.create()
            self.overstay()

        done = self.stopped_in("post_save", outer_handler, Invoice.objects.create)
        self.assertEqual(done, ["enqueue", "query"])

    def test_no_callback_of_a_model_delays_a_stop_for_more_than_a_second(self):
        for place in ("default", "save", "pre_save", "post_save", "saved"):
            with self.subTest(place):
                self.assertEqual(self.stopped_in(place, self.overstay, Invoice.objects.create), [])

    def test_queries_and_commits_are_never_interrupted(self):
        def wrapper(execute, *arguments):
            run_hook("wrapper")
            return execute(*arguments)

        @transaction.atomic
        def commit():
            transaction.on_commit(Invoice.objects.remind)

        with connection.execute_wrapper(wrapper):
            for place, function in (
                ("wrapper", Invoice.objects.count),
                ("method", commit),
                ("get_prep_value", Invoice.objects.create),
            ):
                with self.subTest(place):
                    done = self.stopped_in(place, self.work_slowly, function)
                    self.assertEqual(done, ["enqueue", "query"])

    def test_utilities_that_django_calls_are_not_taken_for_callbacks(self):
        def create():
            # Django runs `merge`, which sends the stop and a signal without a frame of this file.
            stops = filter(None, map(self.control.stop, [self.cause]))
            repetitions = filter(None, map(signal.raise_signal, [SIGNAL]))
            Invoice.objects.bulk_create(heapq.merge(stops, repetitions, [Invoice()]))

        self.assert_adds(1)
        with mock.patch.object(callbacks, "_PATIENCE_S", 0):
            self.stopped(create)

    def test_send_robust_does_not_swallow_the_stop(self):
        paid = Signal()
        paid.connect(lambda **_: self.work(), weak=False)
        send = functools.partial(paid.send_robust, None)
        self.assertEqual(self.stopped(send), ["enqueue", "query"])
        self.assertEqual(
            self.stopped_in("save", send, Invoice.objects.create), ["enqueue", "query"]
        )


class DjangoCancelled(Django):
    cause = Cause.CANCELLED
    error = Cancelled


class SQLAlchemy(CallbackCase):
    def query(self):
        self.other_connection.exec_driver_sql("SELECT 1")

    def setUp(self):
        super().setUp()
        self.engine = sqlalchemy.create_engine("sqlite://")
        other_engine = sqlalchemy.create_engine("sqlite://")
        self.addCleanup(self.engine.dispose)
        self.addCleanup(other_engine.dispose)
        Base.metadata.create_all(self.engine)
        self.session = self.enterContext(orm.Session(self.engine))
        self.other_connection = self.enterContext(other_engine.connect())

    def commit(self):
        self.session.add(Item())
        self.session.commit()

    def commit_in_block(self):
        with self.session.begin():
            self.session.add(Item())

    def stopped_in(self, event, listener, function):
        targets = {"after_insert": Item, "before_cursor_execute": self.engine}
        hooks[event] = listener
        subscription = (targets.get(event, self.session), event, lambda *_: run_hook(event))
        sqlalchemy.event.listen(*subscription)
        try:
            return self.stopped(function)
        finally:
            sqlalchemy.event.remove(*subscription)

    def test_a_stop_arrives_before_a_commit(self):
        for function in (self.commit, self.commit_in_block):
            self.assertEqual(self.stopped_in("before_commit", self.work, function), ["enqueue"])
            self.commit()

    def test_a_short_flush_finishes(self):
        for event in ("before_flush", "after_insert", "after_flush"):
            with self.subTest(event):
                done = self.stopped_in(event, self.work, self.commit)
                self.assertEqual(done, ["enqueue", "query"])
                self.commit()

    def test_a_long_flush_is_interrupted_and_rolled_back(self):
        for event in ("before_flush", "after_insert", "after_flush"):
            with self.subTest(event):
                self.assertEqual(self.stopped_in(event, self.overstay, self.commit_in_block), [])
                self.assertEqual(self.stopped_in(event, self.overstay, self.commit), [])
                self.session.rollback()
        self.commit()
        self.assertEqual(self.session.query(Item).count(), 1)

    def test_queries_and_commits_are_never_interrupted(self):
        for event in (
            "after_begin",
            "before_cursor_execute",
            "after_commit",
            "after_transaction_end",
        ):
            with self.subTest(event):
                done = self.stopped_in(event, self.work_slowly, self.commit)
                self.assertEqual(done, ["enqueue", "query"])
                self.commit()


class SQLAlchemyCancelled(SQLAlchemy):
    cause = Cause.CANCELLED
    error = Cancelled
