"""Calls of decorated tasks, and the advice for usual mistakes in calls and annotations."""

import asyncio
import dataclasses
import functools
from datetime import UTC, datetime
from socket import socket
from typing import TYPE_CHECKING
from uuid import UUID

from raftnet.client import MalformedError
from raftnet.tasks import TaskError, astep, step
from tests.tasks.randomvalues import ID
from tests.tasks.test_app import AppCase

if TYPE_CHECKING:
    from fractions import OnlyInStubs as Fraction


@dataclasses.dataclass
class Share:
    part: "Fraction"


def adding(*first, **more):
    return lambda function: functools.wraps(function)(
        lambda *args, **kwargs: function(*first, *args, **kwargs, **more)
    )


class WrapperTest(AppCase):
    def submit(self, *args, **kwargs):
        """Call the task `mail` as another language or an older producer does."""
        job = self.client.queue("shop").submit(
            json={"task": "mail", "args": args, "kwargs": kwargs}
        )
        self.cluster.run(raises=False)
        return job

    def test_arguments_get_the_annotations_of_their_parameters(self):
        @self.app.task
        @adding("session")
        @adding(log="log")
        def mail(session, user: UUID, copy: UUID | None = None, *, log):
            self.seen.append((session, user, copy))

        self.app.enqueue([mail.bind(ID), mail.bind(ID, ID), mail.bind(user=ID)])
        self.submit(str(ID))
        self.assertEqual(self.seen, [("session", ID, copy) for copy in (None, ID, None, None)])

    def test_the_sender_says_which_parameters_it_means(self):
        @self.app.task
        @adding("tenant")
        def mail(tenant: str, user: UUID):
            self.seen.append(user)

        mail.enqueue(ID)
        self.assertIn("send them by name", self.submit(str(ID)).progress().reason)
        self.submit(user=str(ID))
        self.assertEqual(self.seen, [ID, ID])

    def test_wrong_types_are_still_refused(self):
        @self.app.task
        @adding(None)
        def mail(session: socket, user: UUID, copy: bool = False): ...

        for args in ([7], [7, True]):
            self.assertRaisesRegex(TypeError, "argument 'user'", mail.enqueue, *args)
            self.assertIn("argument 'user'", self.submit(*args).progress().reason)

    def test_a_wrapper_with_its_own_parameters_checks_the_call(self):
        def mail(user: UUID):
            self.seen.append(user)

        task = self.app.task(functools.wraps(mail)(lambda user, *, dry=False: dry or mail(user)))
        task.enqueue(ID, dry=False)
        self.assertRaisesRegex(TypeError, r"using\(delay=", task.enqueue, ID, delay=5)
        self.assertRaisesRegex(TypeError, "missing a required", task.enqueue)
        self.cluster.run()
        self.assertEqual(self.seen, [ID])

    def test_a_call_for_a_newer_worker_is_retried_without_retries(self):
        @self.app.task(retries=0)
        @adding()
        def mail(user: int):
            len(user)

        jobs = self.submit(1, new=1), self.submit(1, 2), self.submit(), self.submit(1)
        self.assertEqual([job.state() for job in jobs], ["pending"] * 3 + ["failed"])


class AdviceTest(AppCase):
    def test_a_default_of_none_allows_none(self):
        def greet(name: str = None, tags: list[str] = None):  # noqa: RUF013
            self.seen.append((name, tags))

        self.app.task(greet).enqueue(None, tags=None)
        self.cluster.run()
        self.assertEqual(self.seen, [(None, None)])

    def test_an_id_may_be_text(self):
        job = self.note.enqueue()
        self.assertEqual(self.note.job(str(job.id)), job)
        for text in ("", "a", "-1", "²", "1" * 5000):
            self.assertRaisesRegex(MalformedError, "must be a number", self.note.job, text)

    def test_none_keeps_an_option(self):
        self.assertEqual(self.app.task(queue=None)(lambda: 1).enqueue().queue, "shop")
        task = self.note.using(queue="other", at=datetime(2030, 1, 31, tzinfo=UTC))
        self.assertEqual(task.using(queue=None, delay=None, at=None).options, task.options)

    def test_the_spellings_of_other_task_queues(self):
        job = self.note.enqueue()
        for call, error, text in (
            (lambda: self.note.delay(), AttributeError, r"write \.enqueue\("),
            (lambda: self.note.other, AttributeError, "no attribute 'other'$"),
            (lambda: job.get(), AttributeError, r"write \.result\("),
            (lambda: job.result(timeout=1), TypeError, r"write result\(timeout_s="),
            (lambda: asyncio.run(job.aresult(timeout=1)), TypeError, "timeout_s="),
            (lambda: self.note.enqueue(1, delay=5), TypeError, r"using\(delay=...\).enqueue"),
            (lambda: self.note.enqueue(1, eta=5), TypeError, r"using\(at="),
        ):
            self.assertRaisesRegex(error, text, call)

    def test_a_step_that_gets_a_result_fails_without_a_retry(self):
        async def awaiting():
            await astep("x", asyncio.sleep(0))

        for function in (lambda: step("x", abs(1)), awaiting):
            job = self.start(function)
            self.assertRaisesRegex(TaskError, r"write a?step\(name, f, x\)", self.cluster.run)
            self.assertEqual(job.state(), "failed")

    def test_a_starting_pool_warns_about_unresolved_annotations(self):
        @self.app.task
        def divide(shares: list[Share] | None, id: "UUID") -> "Missing": ...  # noqa: F821

        with self.assertLogs(level="WARNING") as logs:
            self.app._task_set.deploy()
            self.app._task_set.deploy()
        reasons = (
            "'Fraction' cannot be imported: .* 'OnlyInStubs', in Share",
            "'Missing' is not defined",
        )
        for line, reason in zip(logs.output, reasons, strict=True):
            self.assertRegex(line, rf"divide: .*{reason}\).*plain JSON")
