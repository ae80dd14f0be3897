"""Steps, waits and children when a run is cut off or a request fails, in the test mode."""

import asyncio
import contextlib
import itertools
import sys
from datetime import UTC, datetime
from unittest import mock

from raftnet.client import ErrorCode, NoAnswerError, RefusedError, StateRefusedError
from raftnet.tasks import (
    TaskError,
    agather,
    asleep,
    astep,
    current,
    gather,
    sleep,
    step,
    then,
)
from raftnet.tasks.taskset import TaskSet
from raftnet.tasks.workflows import checkpoints
from tests.tasks.test_app import AppCase

FULL = RefusedError(ErrorCode.FULL, "no memory")


class Killed(BaseException):
    """The worker has died."""


class FaultCase(AppCase):
    @contextlib.contextmanager
    def before_requests(self, fault):
        """Call `fault(number)` before each command that a task sends, from 1 on."""
        send, numbers = self.client._send, itertools.count(1)

        def faulty(request):
            with mock.patch.object(self.client, "_send", send):
                fault(next(numbers))
            return send(request)

        call = TaskSet.__call__

        def with_faults(task_set, message):
            with mock.patch.object(self.client, "_send", faulty):
                return call(task_set, message)

        with mock.patch.object(TaskSet, "__call__", with_faults):
            yield

    def run_until_killed(self, at):
        """Kill the worker before that command, and return whether it got so far."""

        def kill(number):
            if number >= at:
                raise Killed

        counter = itertools.count(1)
        with self.before_requests(lambda _: kill(next(counter))), contextlib.suppress(Killed):
            self.cluster.run("1m")
            return False
        return True

    def expire_leases(self):
        self.client.set_time(self.client.time_ms + 61_000)


class CrashTest(FaultCase):
    def family(self, count):
        for queue in ("shop/0", "shop/1"):
            self.app.configure(queue)
        child = self.app.task(name="child")(lambda number: self.seen.append(current().id) or number)

        @self.app.task
        def parent() -> list[int]:
            first = step("first", lambda: self.seen.append("step") or -1)
            found = gather(
                "all",
                [child.using(queue=f"shop/{number % 2}").bind(number) for number in range(count)],
            )
            sleep("pause", 1)
            then(self.note.using(keep=0).bind("follow-up"))
            return [first, *found]

        return parent

    def test_a_worker_that_dies_before_any_request_loses_and_duplicates_nothing(self):
        parent = self.family(3)
        for at in itertools.count(1):
            self.seen.clear()
            job = parent.enqueue()
            was_killed = self.run_until_killed(at)
            self.cluster.run("10m")
            self.assertEqual(job.result(), [-1, 0, 1, 2], at)
            self.assertEqual(
                (self.seen.count("step"), self.seen.count("follow-up"), len(set(self.seen))),
                (2 if at == 2 else 1, 1, 5),
                at,
            )
            self.client.kv_delete(f"shop/jobs/{job.id}")
            self.assertEqual((list(self.client.kv), self.cluster.queued()), ([], []), at)
            if not was_killed:
                break
        self.assertGreater(at, 15)

    def test_the_keys_of_many_children_are_deleted_after_a_crash_in_between(self):
        child = self.app.task(name="child")(lambda: 1)
        job = self.app.task(name="parent")(lambda: sum(gather("all", [child.bind()] * 5))).enqueue()

        def kill(_):
            if 1 < len(list(self.client.kv_list("shop/jobs/"))) < 6 and not self.seen:
                self.seen.append("killed")
                raise Killed

        with (
            mock.patch("raftnet.tasks.workflows.children.OPERATIONS_MAX", 2),
            mock.patch.object(checkpoints, "OPERATIONS_MAX", 2),
        ):
            with self.before_requests(kill), self.assertRaises(Killed):
                self.cluster.run()
            self.cluster.run("2m")
        self.assertEqual((job.result(), list(self.client.kv)), (5, [f"shop/jobs/{job.id}"]))

    def test_children_of_a_parent_that_is_cancelled_while_it_starts_them_never_run(self):
        parent = self.family(3)
        for at in (4, 5):  # before their ids are stored, and before they are promoted
            job = parent.enqueue()
            self.assertTrue(self.run_until_killed(at))
            self.assertEqual(len(self.cluster.queued()), 4)
            self.expire_leases()
            self.assertTrue(job.cancel())
            self.cluster.run("31d")
            self.assertEqual(
                (set(self.seen), self.cluster.queued(), self.cluster.dead()), ({"step"}, [], [])
            )
            self.assertEqual([key for key in self.client.kv if "/jobs/" in key], [])
        self.cluster.run("365d")
        self.assertEqual(list(self.client.kv), [])

    def test_children_that_were_started_run_however_late(self):
        @self.app.task
        def child():
            sleep("long", "100d")
            self.seen.append("woken")

        self.app.configure("shop/held")
        held = self.note.using(queue="shop/held")
        self.client.queue("shop/held").configure(rate="1/d")
        job = self.app.task(name="parent")(
            lambda: gather("all", [child.bind(), *[held.bind("held")] * 35])
        ).enqueue()
        self.cluster.run()
        self.assertTrue(job.cancel())
        self.cluster.run("100d")
        self.assertEqual(self.seen, ["held"] * 35 + ["woken"])

    def test_children_that_are_removed_before_they_start_fail_the_parent(self):
        job = self.family(3).enqueue()
        self.assertTrue(self.run_until_killed(4))
        self.client.queue("shop/1").purge()
        self.cluster.run("2m")
        self.assertEqual((job.state(), self.seen), ("failed", ["step"]))
        self.client.queue("shop.dead").redrive()
        self.cluster.run(5)
        self.assertEqual(job.result(), [-1, 0, 1, 2])
        self.cluster.run("31d")
        self.assertEqual((len(self.seen), self.cluster.queued()), (5, []))


class StallTest(FaultCase):
    def test_a_worker_without_its_lease_changes_nothing(self):
        actions = {
            "step": lambda: step("late", int),
            "sleep": lambda: sleep("late", 5),
            "gather": lambda: gather("late", [self.note.bind()]),
            "then": lambda: then(self.note.bind()),
        }

        @self.app.task(retries=0)
        def stalling(action):
            step("first", int)
            self.expire_leases()
            actions[action]()

        for action in actions:
            with self.subTest(action), self.app.testing() as cluster:
                self.client = cluster.client
                job = stalling.enqueue(action)
                with self.assertRaisesRegex(StateRefusedError, "lease has ended"):
                    cluster.run()
                self.assertEqual(cluster.queued(), [stalling.bind(action)])
                self.assertEqual(
                    self.client.kv_get(f"shop/steps/{job.id}").json(),
                    {"step first": [0], "time step first": mock.ANY},
                )

    def test_a_stalled_worker_does_not_begin_a_finished_job_again(self):
        task = self.app.task(name="once")(lambda: step("note", self.seen.append, "step"))
        task.enqueue()
        (stalled,) = self.client.queue("shop").lease(60)
        self.cluster.run("2m")
        with self.assertRaises(StateRefusedError):
            self.app(stalled)
        self.assertEqual(self.seen, ["step"])

    def test_a_child_that_ends_while_its_parent_begins_to_wait_still_wakes_it(self):
        child = self.note.using(queue="shop/children")
        parent = self.app.task(name="parent")(lambda: gather("one", [child.bind()]))
        for at in range(5, 8):
            job = parent.enqueue()
            with self.before_requests(
                lambda number, at=at: (
                    number == at
                    and [each.ack() for each in self.client.queue("shop/children").lease(60)]
                )
            ):
                self.cluster.run()
            self.assertEqual(job.result(), [None])
            self.assertEqual([key for key in self.client.kv if "/jobs/" not in key], [])

    def test_a_child_wakes_its_parent_at_the_delivery_limit(self):
        self.client.queue("shop").configure(delivery_limit=1)
        child = self.app.task(name="child")(lambda: 1 / 0)
        job = self.app.task(name="parent")(lambda: gather("one", [child.bind()])).enqueue()
        self.cluster.run(raises=False)
        self.assertEqual(job.state(), "failed")

    def test_a_parent_checks_ever_more_rarely(self):
        child = self.app.task(name="child")(lambda: sleep("long", "1d"))
        self.app.task(name="parent")(
            lambda: self.seen.append(self.cluster.now()) or gather("one", [child.bind()])
        ).enqueue()
        self.cluster.run("3h")
        pauses = [round(later - earlier, 2) for earlier, later in itertools.pairwise(self.seen)]
        self.assertEqual((pauses[:6], pauses[-1]), ([5, 5, 5, 5, 5, 6.25], 600))


class FailedCheckpointTest(FaultCase):
    def test_it_ends_the_run_whatever_the_task_and_its_hooks_catch(self):
        def fail(number):
            if number == 2:
                raise NoAnswerError("timed out", False)

        @self.app.task(retries=0)
        def stubborn():
            with contextlib.suppress(BaseException):
                step("first", self.seen.append, "first")
            with contextlib.suppress(BaseException):
                step("second", self.seen.append, "second")
            then(self.note.bind("follow-up"))

        self.app.around.append(lambda _: contextlib.suppress(NoAnswerError))
        job = stubborn.enqueue()
        with self.before_requests(fail), self.assertRaises(NoAnswerError):
            self.cluster.run()
        self.assertEqual((job.state(), self.seen), ("pending", ["first"]))
        self.cluster.run("1m")
        self.assertEqual(self.seen, ["first", "first", "second", "follow-up"])

    def test_a_hook_cannot_hide_that_the_steps_were_not_read(self):
        self.app.around.append(lambda _: contextlib.suppress(NoAnswerError))
        job = self.app.task(name="first")(lambda: step("first", int)).enqueue()
        with self.before_requests(mock.Mock(side_effect=[NoAnswerError("timed out", True)])):
            self.cluster.run(raises=False)
        self.assertEqual(job.state(), "pending")

    def test_a_step_waits_for_memory_instead_of_running_again(self):
        def refuse(number):
            if 2 <= number <= 4:
                raise FULL

        task = self.app.task(name="mail")(lambda: step("send", self.seen.append, "sent"))
        job = task.enqueue()
        with self.before_requests(refuse), mock.patch.object(checkpoints, "_FULL_PAUSE_S", 0):
            self.cluster.run()
            self.assertEqual((job.state(), self.seen), ("done", ["sent"]))
        task.enqueue()
        with (
            self.before_requests(refuse),
            mock.patch.object(checkpoints, "FULL_WAIT_S", 0),
            self.assertRaisesRegex(RefusedError, "no memory"),
        ):
            self.cluster.run()

    def test_follow_ups_wait_for_room_in_their_queue(self):
        small = self.client.queue("full")
        small.configure(max_messages=1)
        small.enqueue("x")
        job = self.app.task(name="first", retries=0)(
            lambda: then(self.note.using(queue="full").bind("next"))
        ).enqueue()
        self.cluster.run(10, raises=False)
        self.assertEqual(job.state(), "pending")
        small.purge()
        self.app.configure("full")
        self.cluster.run("1m")
        self.assertEqual((job.state(), self.seen), ("done", ["next"]))


class RulesTest(AppCase):
    def test_a_broken_rule_makes_a_dead_letter_at_once(self):
        async def later():
            pass

        note = self.note
        for text, body in (
            ("'a' is used twice", lambda: [step("a", int), sleep("a", 0)]),
            ("must be a name", lambda: step(int, int)),
            ("await astep", lambda: step("a", later)),
            ("the result of the step 'a'", lambda: step("a", object)),
            ("the result of task", object),
            ("inside a step", lambda: step("a", then, note.bind())),
            ("sleep needs", lambda: sleep("a", "soon")),
            ("sleep needs", lambda: sleep("a", datetime(2030, 1, 1))),
            ("cannot have a delay", lambda: gather("a", [note.using(delay=1).bind()])),
            ("cannot have a delay", lambda: gather("a", [note.using(dedup=1).bind()])),
            ("parent's group", lambda: gather("a", [note.using(group=b"7").bind()])),
            ("at most 10000", lambda: gather("a", iter(note.bind, None))),
            ("at most 10000", lambda: [then(*[note.bind()] * 6000) for _ in range(2)] and 0),
            ("priority", lambda: then(note.using(priority=9).bind())),
        ):
            name = f"task {len(self.cluster.dead())}"
            job = self.app.task(name=name)(lambda body=body: body()).using(group=7).enqueue()
            with self.subTest(text), self.assertRaisesRegex(TaskError, text):
                self.cluster.run()
            self.assertEqual((job.state(), self.cluster.queued(), self.seen), ("failed", [], []))

    def test_a_task_can_retry_a_step_under_its_name(self):
        def retrying():
            for divisor in (0, 2):
                with contextlib.suppress(ZeroDivisionError):
                    return step("divide", divmod, 4, divisor)

        job = self.app.task(retrying).enqueue()
        self.cluster.run()
        self.assertEqual(job.result(), [2, 0])

    def test_exit_does_not_drop_follow_ups_silently(self):
        self.app.task(name="exits")(lambda: [then(self.note.bind()), sys.exit()]).enqueue()
        with self.assertRaisesRegex(RuntimeError, "return instead"):
            self.cluster.run()

    def test_a_deploy_can_add_remove_and_reorder_steps(self):
        names = ["a", "b", "c"]

        @self.app.task
        def changing():
            for name in names:
                step(name, self.seen.append, name)
            sleep("pause", "1h")

        changing.enqueue()
        self.cluster.run()
        names[:] = ["c", "new", "a"]
        self.cluster.run("1h")
        self.assertEqual((self.seen, self.cluster.queued()), (["a", "b", "c", "new"], []))

    def test_a_sleep_can_outlast_the_longest_delay_and_the_life_of_its_key(self):
        @self.app.task
        def yearly():
            step("before", self.seen.append, "before")
            sleep("year", datetime.fromtimestamp(began + 400 * 86400, UTC))
            self.seen.append(round((self.cluster.now() - began) / 86400, 3))

        began = self.cluster.now()
        yearly.enqueue()
        self.cluster.run("500d")
        self.assertEqual(self.seen, ["before", 400])

    def test_async_waits_run_in_parallel_and_postpone_cleanup_steps(self):
        @self.app.task
        async def grouped() -> float:
            try:
                async with asyncio.TaskGroup() as group:
                    group.create_task(asleep("one", "1h"))
            finally:
                await astep("cleanup", asyncio.to_thread, self.seen.append, "cleanup")
            await asyncio.gather(
                asleep("two", "2h"),
                asleep("three", "3h"),
                agather("child", [self.note.bind("child")]),
            )
            return self.cluster.now()

        began, job = self.cluster.now(), grouped.enqueue()
        self.cluster.run("59m")
        self.assertEqual(self.seen, [])
        self.cluster.run("3h1m")
        self.assertEqual((round(job.result() - began), self.seen), (4 * 3600, ["cleanup", "child"]))
