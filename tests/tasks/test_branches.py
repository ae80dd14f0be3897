"""Parallel steps and waits of async tasks, in the test mode."""

import asyncio
import contextlib
import functools
import gc
import itertools
import threading
import unittest
from unittest import mock

from raftnet.tasks import areceive, asleep, astep, current, sleep, step
from raftnet.tasks.workflows.aio import branches, introspection
from tests.tasks.generated import virtualloop
from tests.tasks.test_app import AppCase

HOUR = 3600


async def in_group(*coroutines):
    async with asyncio.TaskGroup() as group:
        for each in coroutines:
            group.create_task(each)


async def in_body(first, second):
    async with asyncio.TaskGroup() as group:
        group.create_task(first)
        await second


async def gathered(*coroutines):
    await asyncio.gather(*coroutines)


async def settled(*coroutines):
    for each in await asyncio.gather(*coroutines, return_exceptions=True):
        if each is not None:
            raise RuntimeError(repr(each))


async def waited(*coroutines):
    for task in (await asyncio.wait(list(map(asyncio.create_task, coroutines))))[0]:
        if task.exception():
            raise RuntimeError(repr(task))


async def as_completed(*coroutines):
    for each in asyncio.as_completed(coroutines):
        await each


async def in_background(first, second):
    task = asyncio.create_task(first)
    await second
    await task


WAYS = {
    each.__name__: each
    for each in (in_group, in_body, gathered, settled, waited, as_completed, in_background)
} | {
    "in the parent": lambda first, second: in_body(second, first),
    "nested": lambda first, second: in_group(gathered(in_group(first)), gathered(second)),
    "wait_for": lambda first, second: in_group(asyncio.wait_for(first, HOUR), second),
}
DECORATORS = {
    "none": lambda function: function,
    "plain": lambda function: lambda: function(),
    "own loop": lambda function: lambda: asyncio.run(function()),
}


class BranchCase(AppCase):
    def setUp(self):
        super().setUp()
        self.began = self.cluster.now()
        gc.collect()
        self.enterContext(self.assertNoLogs("asyncio", "ERROR"))
        self.addCleanup(gc.collect)

    async def after(self, hours):
        try:
            await asleep(f"{hours} hours", hours * HOUR)
        except asyncio.CancelledError:
            self.seen.append("cancelled")
            raise
        await astep(
            f"after {hours}", self.seen.append, round((self.cluster.now() - self.began) / HOUR)
        )

    def pay_and_mail(self, failures=2, seconds=0.01):
        """Return two steps. The second fails while the first is running."""
        is_paying, has_failed = asyncio.Event(), asyncio.Event()

        async def pay():
            self.seen.append("pay")
            is_paying.set()
            await has_failed.wait()
            try:
                await asyncio.sleep(seconds)
            except asyncio.CancelledError:
                self.seen.append("cancelled")
                raise

        async def mail():
            await (asyncio.sleep(0.01) if "pay" in self.seen else is_paying.wait())
            has_failed.set()
            if current().attempt <= failures:
                raise OSError("busy")

        return astep("pay", pay), astep("mail", mail)

    def each_way(self, two):
        """Yield a job for each way to run two coroutines in parallel."""

        async def body(way):
            await WAYS[way](*two())

        for case in itertools.product(WAYS, DECORATORS):
            self.seen.clear()
            self.began = self.cluster.now()
            yield case, self.start(DECORATORS[case[1]](functools.partial(body, case[0])))


class FailureTest(BranchCase):
    def test_a_failure_neither_cancels_nor_repeats_its_neighbour(self):
        for case, job in self.each_way(self.pay_and_mail):
            self.cluster.run("1m", raises=False)
            self.assertEqual((job.state(), self.seen), ("done", ["pay"]), case)

    def test_a_loop_in_another_thread(self):
        async def body():
            await gathered(*self.pay_and_mail())
            await gathered(self.after(2), self.after(1))

        job = self.start(lambda: asyncio.to_thread(lambda: asyncio.run(body())))
        self.cluster.run("2h1m", raises=False)
        self.assertEqual((job.state(), self.seen), ("done", ["pay", 1, 2]))

    def test_timeouts_and_cancel_still_reach_a_step_beside_a_failure(self):
        async def limited(coroutine):
            async with asyncio.timeout(0.2):
                await coroutine

        async def cancelled(coroutine):
            asyncio.get_running_loop().call_later(0.2, asyncio.current_task().cancel)
            await coroutine

        async def body(limit, is_outside):
            pay, mail = self.pay_and_mail(seconds=60)
            with contextlib.suppress(ExceptionGroup, TimeoutError, asyncio.CancelledError):
                await asyncio.create_task(
                    limit(in_group(pay, mail)) if is_outside else in_group(limit(pay), mail)
                )

        for case in itertools.product(
            (limited, cancelled, functools.partial(asyncio.wait_for, timeout=0.2)), (0, 1)
        ):
            self.seen.clear()
            self.start(functools.partial(body, *case))
            virtualloop.run(self.app(*self.client.queue("shop").lease(60)))
            self.assertEqual(self.seen, ["pay", "cancelled"], case)

    def test_the_time_limit_cancels_steps_also_after_the_function_has_raised(self):
        async def limit_the_job(message):
            running = asyncio.create_task(self.app(message))
            await asyncio.sleep(1)
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)
            await asyncio.sleep(0)
            self.assertEqual(self.seen, ["pay", "cancelled"])

        async def body(way):
            await way(*self.pay_and_mail(seconds=60))

        for way in (gathered, in_group, in_background):
            self.seen.clear()
            self.start(functools.partial(body, way))
            virtualloop.run(limit_the_job(*self.client.queue("shop").lease(60)))

    def test_a_task_group_inside_a_step_works_as_usual(self):
        async def inner():
            with contextlib.suppress(ExceptionGroup):
                await in_body(asyncio.to_thread(divmod, 1, 0), asyncio.Event().wait())
            return asyncio.current_task().get_name()

        async def body():
            return await astep("one", inner) == asyncio.current_task().get_name()

        job = self.start(body)
        self.cluster.run()
        self.assertIs(job.result(), True)

    def test_a_step_is_stored_although_its_neighbour_is_too_large(self):
        job = self.start(
            lambda: settled(
                astep("slow", asyncio.sleep, 0.02), astep("large", str, "x" * (1 << 20))
            )
        )
        self.cluster.run(raises=False)
        self.assertEqual(job.state(), "failed")
        self.assertIn("step slow", self.client.kv_get(f"shop/steps/{job.id}").json())

    def test_a_step_in_a_thread_is_stored_before_the_retry(self):
        async def body():
            def pay():
                self.seen.append("pay")
                has_begun.set()
                has_failed.wait()

            async def fail():
                await asyncio.to_thread(has_begun.wait)
                asyncio.get_running_loop().call_later(0.02, has_failed.set)
                return 1 / (current().attempt - 1)

            await in_group(asyncio.to_thread(step, "pay", pay), fail())

        has_begun, has_failed, job = threading.Event(), threading.Event(), self.start(body)
        self.cluster.run("1m", raises=False)
        self.assertEqual((job.state(), self.seen), ("done", ["pay"]))


@unittest.skipUnless(hasattr(asyncio.TaskGroup, "cancel"), "needs Python 3.15")
class GroupCancelTest(BranchCase):
    async def hung(self, has_begun=None):
        """Run a step that takes far longer than the others."""

        async def download():
            self.seen.append("begun")
            if has_begun:
                has_begun.set()
            await asyncio.sleep(60)
            self.seen.append("finished")

        await astep("hung", download)

    def run_on_virtual_loop(self, body):
        self.start(body)
        virtualloop.run(self.app(*self.client.queue("shop").lease(60)))

    def test_it_interrupts_a_step_whoever_calls_it(self):
        def from_timer(group):
            asyncio.get_running_loop().call_later(1, group.cancel)

        def from_child(group):
            async def cancel():
                await asyncio.sleep(1)
                group.cancel()

            group.create_task(cancel())

        async def body(cancel_later, way):
            async with asyncio.TaskGroup() as group:
                cancel_later(group)
                if way == "in the body":
                    await self.hung()
                else:
                    group.create_task(way(self.hung()))
            await astep("next", self.seen.append, "next")

        for case in itertools.product(
            (from_timer, from_child), ("in the body", gathered, in_group)
        ):
            self.seen.clear()
            self.run_on_virtual_loop(functools.partial(body, *case))
            self.assertEqual(self.seen, ["begun", "next"], case)

    def test_it_interrupts_a_step_of_an_inner_group_that_has_failed(self):
        async def body():
            with contextlib.suppress(ExceptionGroup):
                async with asyncio.TaskGroup() as group:
                    asyncio.get_running_loop().call_later(1, group.cancel)
                    group.create_task(in_group(*self.pay_and_mail(seconds=60)))

        self.run_on_virtual_loop(body)
        self.assertEqual(self.seen, ["pay", "cancelled"])

    def test_before_the_group_is_entered(self):
        async def body():
            await astep("first", int)  # so that the next step begins at once
            group = asyncio.TaskGroup()
            group.cancel()
            async with group:
                await self.hung()
            await astep("next", self.seen.append, "next")

        self.run_on_virtual_loop(body)
        self.assertEqual(self.seen, ["begun", "next"])

    def test_an_eager_task_that_cancels_its_group(self):
        async def body():
            async def cancel_and_continue():
                group.cancel()
                await self.hung()

            await astep("first", int)
            async with asyncio.TaskGroup() as group:
                group.create_task(cancel_and_continue(), eager_start=True)

        self.run_on_virtual_loop(body)
        self.assertEqual(self.seen, ["begun"])

    def test_a_later_run_does_not_begin_the_interrupted_step(self):
        async def body():
            async def near():
                await astep("near", has_begun.wait)
                group.cancel()

            has_begun = asyncio.Event()
            async with asyncio.TaskGroup() as group:
                group.create_task(self.hung(has_begun))
                group.create_task(near())
                group.create_task(areceive("never"))
            await self.after(1)

        job = self.start(body)
        self.cluster.run("1h")
        self.assertEqual((job.state(), self.seen), ("done", ["begun", 1]))


class ReplayTest(BranchCase):
    def test_a_branch_that_was_cancelled_does_not_continue_in_a_later_run(self):
        async def body():
            async def pay_and_ship():
                await pay
                await astep("ship", self.seen.append, "ship")

            pay, mail = self.pay_and_mail(failures=9)
            try:
                await in_group(pay_and_ship(), mail)
            except* OSError:
                await astep("refund", self.seen.append, "refund")
            await self.after(1)

        self.start(body)
        self.cluster.run("1h")
        self.assertEqual(self.seen, ["pay", "refund", 1])

    def test_a_failure_reaches_its_handler_although_a_cancelled_branch_waits(self):
        async def slow_to_end():
            try:
                await areceive("never")
            finally:
                await self.after(2)

        async def body():
            with contextlib.suppress(ExceptionGroup):
                await in_group(slow_to_end(), areceive("paid", timeout="1h"))

        job = self.start(body)
        self.cluster.run("3h")
        self.assertEqual((job.state(), self.seen), ("done", [3]))

    def test_a_wait_that_was_cancelled_does_not_end_in_a_later_run(self):
        async def impatient():
            reminder = asyncio.create_task(self.after(2))
            await asleep("patience", HOUR)
            await asyncio.sleep(0.05)
            reminder.cancel()

        self.start(lambda: gathered(impatient(), self.after(3)))
        self.cluster.run("3h")
        self.assertCountEqual(self.seen, ["cancelled", "cancelled", 3])

    def test_steps_end_in_their_first_order(self):
        async def body():
            async def branch(number):
                await astep(str(number), turns[number + 1].wait)
                self.seen.append(number)
                turns[number].set()

            turns = [asyncio.Event() for _ in range(4)]
            turns[3].set()
            await gathered(*map(branch, range(3)))
            await asleep("nap", 1)

        self.start(body)
        self.cluster.run(1)
        self.assertEqual(self.seen, [2, 1, 0] * 2)

    def test_a_step_that_a_deploy_has_removed_holds_nothing_up(self):
        runs = iter([[astep("old", int)]])
        self.start(lambda: gathered(*next(runs, []), self.after(1), self.after(2)))
        with mock.patch.object(branches, "HOLD_S", HOUR):
            self.cluster.run("2h")
        self.assertEqual(self.seen, [1, 2])

    def test_a_heartbeat_does_not_hold_up_a_step_that_a_deploy_has_added(self):
        async def body():
            if self.cluster.now() > self.began:
                heartbeat = asyncio.create_task(asyncio.Event().wait())
                await asyncio.wait_for(astep("new", self.seen.append, "new"), 30)
                heartbeat.cancel()
            await self.after(1)

        self.start(body)
        with mock.patch.object(branches, "HOLD_S", HOUR):
            self.cluster.run("1h")
        self.assertEqual(self.seen, ["new", 1])

    def test_a_hook_can_store_a_step_after_an_async_task(self):
        @contextlib.contextmanager
        def hook(_):
            yield
            step("audit", self.seen.append, "audit")

        self.app.around.append(hook)
        self.start(functools.partial(self.after, 0))
        self.cluster.run()
        self.assertEqual(self.seen, [0, "audit"])


class WaitingTest(BranchCase):
    def test_each_branch_continues_when_its_own_wait_ends(self):
        for case, job in self.each_way(lambda: (self.after(168), self.after(1))):
            with self.assertNoLogs("raftnet"):
                self.cluster.run("7d")
            self.assertEqual((job.state(), self.seen), ("done", [1, 168]), case)

    def test_waits_end_while_a_step_runs(self):
        async def body():
            async def slow():
                while not self.client.kv_get(f"shop/steps/{job.id}"):  # with the deadline
                    await asyncio.sleep(0.01)
                self.client.set_time(self.client.time_ms + 5000)
                job.send("paid")
                await both

            self.seen.append("run")
            both = asyncio.gather(asleep("nap", 5), areceive("paid"))
            await astep("slow", slow)

        job = self.start(body)
        self.cluster.run()
        self.assertEqual((job.state(), self.seen), ("done", ["run"]))

    def test_a_short_await_outside_a_step_is_waited_for(self):
        async def fetch_first():
            await asyncio.sleep(0.1)
            await self.after(1)

        self.start(lambda: gathered(self.after(2), fetch_first()))
        with self.assertNoLogs("raftnet"):
            self.cluster.run("2h")
        self.assertEqual(self.seen, [1, 2])

    def test_an_endless_await_suspends_the_job_with_a_warning_for_under_ten_minutes(self):
        async def stuck():
            if self.cluster.now() == self.began:
                await asyncio.Event().wait()
            self.seen.append("free")

        with mock.patch.object(branches, "HOLD_S", 0.01), self.assertLogs("raftnet") as logs:
            for case, job in self.each_way(lambda: (asleep("nap", HOUR), stuck())):
                self.cluster.run("10m")
                self.assertEqual(
                    (self.seen, job.state(), job.progress().attempt), (["free"], "pending", 0), case
                )
                job.cancel()
        self.assertRegex(logs.output[0], r"outside a step \(.*test_branches.py:\d+\)")

    def test_a_task_that_a_step_leaves_behind_is_neither_waited_for_nor_cancelled(self):
        async def connect():
            readers.append(asyncio.create_task(asyncio.Event().wait()))

        readers = []
        self.start(lambda: gathered(astep("connect", connect), self.after(1)))
        with self.assertNoLogs("raftnet"):
            self.cluster.run("1h")
        self.assertEqual((self.seen, readers[0].done()), ([1], False))

    def test_without_the_private_names_of_asyncio_it_is_only_slower(self):
        job = self.start(lambda: settled(in_group(asleep("a", 60)), asleep("b", 120)))
        with (
            mock.patch.multiple(
                branches, HOLD_S=0.01, awaited_by=lambda *_: introspection.Awaited([])
            ),
            self.assertLogs("raftnet"),
        ):
            self.cluster.run(120)
        self.assertEqual(job.state(), "done")

    def test_a_blocking_sleep_in_a_branch_warns(self):
        job = self.start(lambda: gathered(asyncio.to_thread(sleep, "nap", 5)))
        with self.assertLogs("raftnet") as logs:
            self.cluster.run(5)
        self.assertEqual(job.state(), "done")
        self.assertIn("await asleep", logs.output[0])

    def test_a_step_that_swallows_its_inner_wait_is_not_stored(self):
        async def inner():
            with contextlib.suppress(BaseException):
                return await areceive("paid")

        job = self.start(lambda: astep("outer", inner))
        self.cluster.run()
        job.send("paid", 7)
        self.cluster.run()
        self.assertEqual(job.result(), 7)
