"""App(typed=False): values keep their classes without annotations, in every feature."""

import asyncio
import collections
import contextlib
import enum
import functools
import math
import sys
import types
import unittest
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from unittest import mock
from uuid import UUID

from raftnet.client import JobError
from raftnet.tasks import (
    App,
    Reject,
    TaskError,
    agather,
    areceive,
    astep,
    current,
    gather,
    receive,
    report,
    sleep,
    step,
    then,
)

ID = UUID(int=7)
PRICE = Decimal("19.90")
ORDER = {"id": ID, "lines": [{"price": PRICE, "zip": "10115"}]}
PRICE_TAG = {"raftnet_type": "Decimal", "value": "19.90"}
UNCHANGED = [
    None,
    True,
    10**30,
    0.1,
    "é",
    str(ID),
    ID,
    PRICE,
    Decimal("NaN"),
    b"text",
    b"\xff",
    ORDER,
    datetime(2030, 1, 31, 7, 30, 0, 5, UTC),
    datetime.fromisoformat("2030-01-31T00:00"),
    date(2030, 1, 31),
    time(7, 30),
    timedelta(days=-1, microseconds=1),
    Path("a/b"),
    math.nan,
    -math.inf,
    "caf\udce9 \\n é",
    [ID] * 200,
    PRICE_TAG,
    {"raftnet_type": "dict", "value": {"raftnet_type": ID}},
    {"value": 1, "raftnet_notes": "tagged"},
]


@dataclass
class Payment:
    id: UUID
    total: Decimal


class Money:
    def __json__(self):
        return {"amount": PRICE}


class UntypedCase(unittest.TestCase):
    """An app in test mode. Its task `echo` has wrong annotations, and appends to `seen`."""

    def setUp(self):
        self.app = App("shop", typed=False)
        self.seen = []

        @self.app.task
        def echo(value: int) -> int:
            self.seen.append(value)
            return value

        self.echo = echo
        self.cluster = self.enterContext(self.app.testing())
        self.queue = self.cluster.client.queue("shop")

    def assert_same(self, found, expected):
        """Compare by repr, which also shows classes, digits and NaN."""
        self.assertEqual(repr(found), repr(expected))

    def assert_arrives_as(self, value, expected):
        self.seen.clear()
        jobs = [self.echo.enqueue(value), self.echo.enqueue(value=value)]
        self.cluster.run()
        self.assert_same(self.seen, [expected, expected])
        self.assert_same([job.result() for job in jobs], [expected, expected])

    def bodies(self):
        return [listed.message for listed in self.queue.inspect(100, state="all")[1]]


class ValueTest(UntypedCase):
    def test_arguments_and_results_keep_their_classes(self):
        for value in UNCHANGED:
            with self.subTest(value=value):
                self.assert_arrives_as(value, value)

    def test_other_values_change_as_in_celery(self):
        class Moment(datetime):
            pass

        for value, expected in (
            ((1, (ID,)), [1, [ID]]),
            (collections.namedtuple("Point", "x y")(1, 2), [1, 2]),
            ({1: ID, None: 2, False: 3, 1.5: 4}, {"1": ID, "null": 2, "false": 3, "1.5": 4}),
            (collections.OrderedDict(id=ID), {"id": ID}),
            (enum.IntEnum("Size", "SMALL").SMALL, 1),
            ({enum.StrEnum("Colour", "RED").RED: 1}, {"red": 1}),
            (Moment(2030, 1, 31, tzinfo=UTC), datetime(2030, 1, 31, tzinfo=UTC)),
            ([Money()], [{"amount": PRICE}]),
        ):
            with self.subTest(value=value):
                self.assert_arrives_as(value, expected)

    def test_a_lazy_text_of_django_arrives_as_a_string(self):
        class Promise:
            def __str__(self):
                return "Hallo"

        functional = types.SimpleNamespace(Promise=Promise)
        with mock.patch.dict(sys.modules, {"django.utils.functional": functional}):
            self.assert_arrives_as({"subject": Promise()}, {"subject": "Hallo"})

    def test_a_refusal_names_the_part_and_gives_fitting_advice(self):
        class Broken:
            def __json__(self):
                raise OSError("closed")

        cycle = []
        cycle.append(cycle)
        for value, text in (
            ({"tags": [{1}]}, r"\{1\} at \['tags'\]\[0\] cannot be sent"),
            (Payment(ID, PRICE), "cannot be sent with typed=False"),
            ({ID: 1}, "cannot be a key"),
            ({1: 1, "1": 2}, "two keys that are equal"),
            (cycle, "in a cycle"),
            (Broken(), "OSError: closed"),
        ):
            with self.subTest(text):
                with self.assertRaisesRegex(TypeError, f"^argument 1 of echo: .*{text}") as caught:
                    self.echo.enqueue(value)
                self.assertNotIn("annotat", str(caught.exception))
        self.assertEqual(self.cluster.queued(), [])

    def test_a_result_that_cannot_be_sent_makes_a_dead_letter(self):
        job = self.app.task(name="tags")(lambda: {1}).enqueue()
        self.assertRaisesRegex(TaskError, "the result of tags: .* cannot be sent", self.cluster.run)
        self.assertRaises(JobError, job.result)

    def test_a_call_must_still_fit_the_parameters(self):
        self.assertRaisesRegex(TypeError, "do not fit echo", self.echo.enqueue)
        self.assertRaisesRegex(TypeError, r"using\(delay=", self.echo.enqueue, 1, countdown=5)
        self.queue.submit(json={"task": "echo", "args": [1, 2]})
        self.assertRaisesRegex(TypeError, "do not fit echo", self.cluster.run)

    def test_a_decorator_may_convert_and_add_arguments(self):
        def with_payment(function):
            @functools.wraps(function)
            def call(fields):
                return function("database", Payment(**fields))

            return call

        @self.app.task
        @with_payment
        def book(database: str, payment: Payment):
            self.seen.append(payment)

        book.enqueue({"id": ID, "total": PRICE})
        self.cluster.run()
        self.assertEqual(self.seen, [Payment(ID, PRICE)])

    def test_a_pool_does_not_warn_of_unresolved_annotations(self):
        @self.app.task
        def mail(user: "Unknown"):  # noqa: F821
            pass

        with self.assertNoLogs("raftnet"):
            self.app._task_set.deploy()


class FeatureTest(UntypedCase):
    def test_steps_events_children_and_follow_ups(self):
        def load(value) -> int:
            return value

        @self.app.task
        def flow(value):
            stored = step("load", load, value)
            event = receive("go")
            (child,) = gather("children", [self.echo.bind(value)])
            then(self.echo.bind([stored, event, child]))

        for value in UNCHANGED:
            with self.subTest(value=value):
                self.seen.clear()
                job = flow.enqueue(value)
                self.cluster.run()
                job.send("go", value)
                self.cluster.run()
                self.assert_same(self.seen, [value, [value, value, value]])

    def test_an_async_workflow(self):
        async def load() -> int:
            return ORDER

        @self.app.task
        async def flow():
            report(ORDER)
            return [
                await astep("load", load),
                await areceive("go"),
                await agather("children", [self.echo.bind(ORDER)]),
            ]

        job = flow.enqueue()
        self.cluster.run()
        self.assertEqual(asyncio.run(job.aprogress()).value, ORDER)
        asyncio.run(job.asend("go", ORDER))
        self.cluster.run()
        self.assertEqual(asyncio.run(job.aresult()), [ORDER, ORDER, [ORDER]])

    def test_a_step_can_enqueue_a_job(self):
        @self.app.task
        def flow():
            job = step("start", self.echo.enqueue, ORDER)
            sleep("pause", 1)
            return job

        job = flow.enqueue()
        self.cluster.run(2)
        self.assertEqual(job.result().result(), ORDER)
        self.assertEqual(self.seen, [ORDER])

    def test_receive_converts_an_event_to_the_type_that_it_names(self):
        @self.app.task
        def flow():
            self.seen.append(receive("paid", Payment))

        flow.enqueue().send("paid", {"id": ID, "total": PRICE})
        self.cluster.run()
        self.assert_same(self.seen, [Payment(ID, PRICE)])

    def test_a_report_keeps_its_classes(self):
        @self.app.task
        def export():
            report(ORDER)
            self.seen.append(export.job(current().id).progress())

        export.enqueue()
        self.cluster.run()
        self.assertEqual(self.seen[0].value, ORDER)
        self.assertTrue(self.seen[0].running)

    def test_hooks_and_on_failure_get_the_arguments(self):
        def note(job, _reason=None):
            self.seen.append((job.args, job.kwargs))
            return contextlib.nullcontext()

        @self.app.task(on_failure=note)
        def charge(id: str, total: float):
            raise Reject("declined")

        self.app.around = [note]
        charge.enqueue(ID, total=PRICE)
        self.cluster.run()
        self.assertEqual(self.seen, [((ID,), {"total": PRICE})] * 2)

    def test_unique_calls_are_merged(self):
        later = self.echo.using(unique=ID, delay=1)
        self.assertEqual(later.enqueue(ORDER), later.enqueue(ORDER))
        self.cluster.run(2)
        self.assertEqual(self.seen, [ORDER])

    def test_a_schedule_keeps_the_classes_of_its_arguments(self):
        self.app.schedule(self.echo.bind(ORDER), every=5)
        self.app._task_set.deploy()
        self.app.set_schedule("ada", self.echo.bind(PRICE), every=5)
        self.queue.run_schedule("task:echo")
        self.queue.run_schedule("ada")
        self.cluster.run()
        self.assertEqual(self.seen, [ORDER, PRICE])

    def test_a_test_tells_a_uuid_from_its_text(self):
        self.app.enqueue([self.echo.bind(ID)])
        self.assertEqual(self.cluster.queued(), [self.echo.bind(ID)])
        self.assertNotEqual(self.cluster.queued(), [self.echo.bind(str(ID))])

    def test_a_typed_workflow_gathers_an_untyped_child(self):
        typed = App("shop")
        typed._task_set.attach(self.cluster.client)

        @typed.task
        def parent() -> None:
            self.seen.append(gather("children", [self.echo.bind(ORDER)]))

        parent.enqueue()
        for worker in (typed, self.app, typed):
            (message,) = self.queue.lease(60)
            result = worker(message)
            if not message.settled:
                message.ack(result)
        self.assertEqual(self.seen, [ORDER, [ORDER]])


class MessageTest(UntypedCase):
    def test_the_stored_format(self):
        self.echo.enqueue([1, "a"])
        self.echo.enqueue(PRICE)
        self.assertEqual(
            self.bodies(),
            [
                b'{"task": "echo", "args": [[1, "a"]]}',
                (
                    b'{"task": "echo", "args": [{"raftnet_type": "Decimal", "value": "19.90"}], '
                    b'"raftnet_notes": "tagged"}'
                ),
            ],
        )

    def test_another_program_enqueues_by_name(self):
        self.queue.submit(b'{"task": "echo", "args": [["19.90", 19.90]]}')
        job = self.queue.submit(json={"task": "echo", "args": [PRICE_TAG]})
        self.cluster.run()
        self.assert_same(self.seen, [["19.90", 19.9], PRICE])
        self.assertEqual(job.result(), PRICE_TAG)

    def test_a_job_with_an_invalid_tag_does_not_start(self):
        for name, content, text in (
            ("os.system", "ls", "not a raftnet_type"),
            (["UUID"], "7", "not a raftnet_type"),
            ("UUID", 7, "not the JSON of a UUID"),
            ("Decimal", "much", "not a valid Decimal"),
            ("TaskJob", {}, "not a valid TaskJob"),
        ):
            with self.subTest(name=name):
                tag = {"raftnet_type": name, "value": content}
                job = self.queue.submit(json={"task": "echo", "args": [tag]})
                self.assertRaisesRegex(TypeError, f"argument 1 of echo: .*{text}", self.cluster.run)
                self.assertEqual(job.state(), "pending")
        self.assertEqual(self.seen, [])


class TypedWorkerTest(UntypedCase):
    """A deploy changes `typed` while jobs are waiting."""

    def run_next_job(self, typed, function):
        """Run the next message as the task `echo` of another app."""
        app = App("shop", typed=typed)
        app.task(name="echo")(function)
        app._task_set.attach(self.cluster.client)
        (message,) = self.queue.lease(60)
        result = app(message)
        if not message.settled:
            message.ack(result)
        return result

    def test_a_typed_worker_runs_a_call_that_fits_its_annotations(self):
        def echo(value: list[UUID]) -> None:
            self.seen.append(value)

        self.echo.enqueue([ID])
        self.run_next_job(True, echo)
        self.assertEqual(self.seen, [[ID]])

    def test_a_typed_worker_refuses_a_call_whose_values_would_change(self):
        self.echo.enqueue(ORDER)
        with self.assertRaisesRegex(TypeError, "annotate its type"):
            self.run_next_job(True, lambda value: self.seen.append(value))
        self.assertEqual(self.seen, [])

    def test_a_typed_app_takes_a_tag_for_a_dict(self):
        self.queue.submit(json={"task": "echo", "args": [PRICE_TAG]})
        self.assertEqual(self.run_next_job(True, lambda value: value), PRICE_TAG)

    def test_stored_steps_are_read_in_either_mode(self):
        def load() -> list[UUID]:
            self.seen.append("loaded")
            return [ID]

        def echo(value):
            self.seen.append(step("load", load))
            receive("never")

        for is_first_typed in (True, False):
            self.seen.clear()
            job = self.echo.enqueue(1)
            self.run_next_job(is_first_typed, echo)
            job.send("never")
            self.run_next_job(not is_first_typed, echo)
            self.assertEqual(self.seen, ["loaded", [ID], [ID]])
