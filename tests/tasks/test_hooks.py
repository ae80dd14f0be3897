"""What hooks see of a job, headers, and on_failure, in the test mode."""

import asyncio
import contextlib
import functools
import pickle
from dataclasses import asdict, dataclass
from uuid import UUID

from raftnet.tasks import App, Reject, Retry, asleep, current, gather, sleep, then
from tests.tasks.test_app import TRACE, AppCase


class HookTest(AppCase):
    @contextlib.contextmanager
    def swallow(self, job):
        try:
            yield
        except Exception as error:  # noqa: BLE001
            self.seen.append((job.args, type(error).__name__))

    def test_the_arguments_have_their_types_and_are_no_fields(self):
        @self.app.task
        def typed(id: UUID, *, more: set[int]):
            self.seen.append(current())

        typed.enqueue(UUID(int=1), more={2})
        self.cluster.run()
        (job,) = self.seen
        self.assertEqual((job.args, job.kwargs, job.headers), ((UUID(int=1),), {"more": {2}}, {}))
        self.assertEqual(list(asdict(job)), ["task", "id", "queue", "attempt", "tick"])
        self.assertEqual({pickle.loads(pickle.dumps(job))}, {job})

    def test_a_hook_sees_but_cannot_change_failures_of_arguments_and_results(self):
        def plain(_: int) -> int: ...
        async def awaited(_: int) -> int: ...

        @contextlib.contextmanager
        def translate(job):
            with self.swallow(job):
                yield
            raise KeyError

        queue = self.client.queue("shop")
        for name in [self.app.task(each, retries=0).name for each in (plain, awaited)]:
            for hook in (self.swallow, translate):
                self.app.around, self.seen = [hook], []
                jobs = [
                    queue.submit(json={"task": task, "args": [value]})
                    for task, value in ((name, 1), (name, "x"), ("unknown", 2))
                ]
                self.cluster.run(raises=False)
                self.assertEqual(
                    self.seen, [((1,), "TaskError"), (("x",), "TypeError"), ((2,), "LookupError")]
                )
                self.assertEqual([job.state() for job in jobs], ["failed", "pending", "pending"])

    def test_an_integration_does_not_replace_an_immutable_exception(self):
        @dataclass(frozen=True)
        class FrozenError(Exception):
            pass

        @self.app.task
        def fail():
            raise FrozenError

        (queue := self.client.queue("shop")).enqueue(json={"task": "fail", "traceparent": TRACE})
        self.assertRaises(FrozenError, self.app, *queue.lease(60))

    def test_async_hooks(self):
        @contextlib.asynccontextmanager
        async def hook(job):
            await asyncio.sleep(0)
            with self.swallow(job):
                yield
                self.seen.append("left")

        async def flow():
            await asleep("nap", 1)
            raise KeyError

        self.app.around = [hook]
        for function in (flow, functools.wraps(flow)(lambda: flow())):
            self.start(function)
            self.cluster.run(2)
        self.note.enqueue("plain")
        with self.assertLogs("raftnet") as logs:
            self.cluster.run()
        self.assertIn("async hook does not run", logs.output[0])
        self.assertEqual(self.seen, ["left", ((), "KeyError")] * 2 + ["plain"])
        self.app.around = [asyncio.sleep]
        self.start(flow)
        self.assertRaisesRegex(TypeError, "sleep must return a context manager", self.cluster.run)


class HeadersTest(AppCase):
    def test_sources_and_inheritance(self):
        found, context = {}, {"tenant": "web", "empty": None}
        self.app.headers = lambda: context
        show = self.app.task(name="show")(lambda name: found.update({name: current().headers}))

        @self.app.task
        def parent():
            context["tenant"] = "worker"
            gather("all", [show.bind("child")])
            then(show.using(headers={"a": None}).bind("then"))
            show.enqueue("inside")

        parent.using(headers={"a": "1"}).using(headers={"b": "é\n"}).enqueue()
        self.app.enqueue([show.using(headers={"tenant": "own"}).bind("list")])
        asyncio.run(show.aenqueue("async"))
        for name, headers in (("mixed", {"a": 1, "b": ""}), ("wrong", ["a"])):
            self.client.queue("shop").enqueue(
                json={"task": "show", "args": [name], "raftnet_headers": headers}
            )
        self.cluster.run()
        self.assertEqual(
            found,
            {
                "child": {"tenant": "web", "a": "1", "b": "é\n"},
                "then": {"tenant": "web", "b": "é\n"},
                "inside": {"tenant": "worker", "a": "1", "b": "é\n"},
                "list": {"tenant": "own"},
                "async": {"tenant": "web"},
                "mixed": {"b": ""},
                "wrong": {},
            },
        )

    def test_anything_but_strings_is_refused(self):
        for wrong in ({"a": 1}, {1: "a"}, "a"):
            self.assertRaisesRegex(TypeError, "dict of strings", self.note.using, headers=wrong)
            self.app.headers = lambda found=wrong: found
            self.assertRaisesRegex(TypeError, "headers function", self.note.enqueue)
        self.assertRaisesRegex(TypeError, "plain function", App, headers={"a": "b"})
        self.assertEqual(self.cluster.queued(), [])


class OnFailureTest(AppCase):
    def failed(self, job, reason):
        self.assertEqual(current(), job)
        self.seen.append((job.id, job.attempt, job.args, reason.partition(" (")[0]))

    def failing(self, error, **options):
        def fail(id: UUID):
            sleep("first", 1)
            raise error

        return self.app.task(fail, name=repr(error), **{"on_failure": self.failed} | options)

    def test_it_is_called_once_after_the_last_attempt(self):
        for error, options, attempt, reason in (
            (KeyError(), {"retries": 2}, 3, "KeyError"),
            (OSError(), {}, 20, "OSError"),
            (Reject("no"), {}, 1, "no"),
            (Retry(1), {"attempts": 2}, 2, "retry requested"),
        ):
            self.seen.clear()
            job = self.failing(error, **options).enqueue(UUID(int=1))
            self.cluster.run("1d", raises=False)
            self.assertEqual(self.seen, [(job.id, attempt, (UUID(int=1),), reason)])
        self.assertEqual((len(self.messages("shop.dead")), self.cluster.done()), (4, []))

    def test_it_runs_before_the_test_gets_the_exception(self):
        self.failing(KeyError(), retries=0).enqueue(UUID(int=1))
        self.assertRaises(KeyError, self.cluster.run, 2)
        self.assertEqual(len(self.seen), 1)

    def test_a_child_and_unfitting_arguments_in_utf_16(self):
        self.client.queue("shop").configure(delivery_limit=1)
        task = self.failing(KeyError(), attempts=1)
        parent = self.start(lambda: gather("all", [task.bind(UUID(int=1))]))
        self.client.queue("shop").enqueue('{"task": "KeyError()", "args": ["é"]}'.encode("utf-16"))
        self.cluster.run(2, raises=False)
        self.assertEqual([each[2] for each in self.seen], [("é",), (UUID(int=1),)])
        self.assertEqual(parent.state(), "failed")

    def test_its_own_failure_changes_nothing(self):
        async def broken(job, reason):
            self.seen.append(reason)
            raise OSError

        job = self.failing(Reject("no"), on_failure=broken).enqueue(UUID(int=1))
        self.cluster.run("1d", raises=False)
        self.assertEqual((self.seen, self.messages()), (["no"], []))
        self.assertEqual([each.id for each in self.messages("shop.dead")], [job.id])

    def test_a_refused_notice_does_not_prevent_the_dead_letter(self):
        task = self.app.task(name="big", retries=0, on_failure=self.failed)(lambda _: 1 / 0)
        job = task.enqueue("x" * (2**20 - 40))
        with self.assertLogs("raftnet") as logs:
            self.cluster.run(raises=False)
        self.assertIn("on_failure is not called", logs.output[0])
        self.assertEqual((job.state(), self.seen), ("failed", []))

    def test_a_wrong_function_is_refused(self):
        for wrong in ("name", lambda job: None):
            with self.assertRaisesRegex(TypeError, r"\(job, reason\)"):
                App(defaults={"on_failure": wrong})
