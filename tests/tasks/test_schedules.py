"""Whose schedules a pool removes, schedules at run time, and skip_missed."""

import dataclasses
from unittest import mock

from raftnet.client import MalformedError
from raftnet.tasks import App, Retry, current, sleep
from raftnet.tasks.delivery import skipmissed
from raftnet.wire.reservedkeys import OwnKey
from tests.tasks.test_app import AppCase


class OwnerTest(AppCase):
    def deploy(self, name, *schedules):
        (app := App(name))._task_set.attach(self.client)
        task = app.task(name="note", queue="mail")(lambda: None)
        for each in schedules:
            app.schedule(task.bind(), every=5, name=each)
        app._task_set.deploy()
        return [each.name for each in self.client.schedules()]

    def test_an_app_removes_only_its_own(self):
        self.deploy("shop", "a")
        for _ in range(2):
            self.assertEqual(self.deploy("crm", "b"), ["task:a", "task:b"])
        with self.assertLogs("raftnet") as logs:
            self.assertEqual(self.deploy("crm"), ["task:a"])
            self.deploy("crm", "a")
        self.assertRegex(" ".join(logs.output), "removed .*'task:b'.* replaces .* app 'shop'")

    def test_a_schedule_without_room_is_left_out(self):
        executor = self.client._machine.executor
        executor.config = dataclasses.replace(executor.config, schedules_max=1)
        with self.assertLogs("raftnet") as logs:
            self.assertEqual(self.deploy("shop", "a", "b"), ["task:a"])
        self.assertIn("'task:b' of mail does not run", *logs.output)
        with self.assertLogs("raftnet"):
            self.assertEqual(self.deploy("shop", "renamed"), ["task:renamed"])

    def test_schedules_of_the_last_release(self):
        self.client.queue("mail").schedule("task:old", '{"task": "note"}', 5)
        self.client.kv[OwnKey("shop/schedules")] = '["mail"]'
        for _ in range(2):
            self.assertEqual(self.deploy("crm", "b"), ["task:b", "task:old"])
        with self.assertLogs("raftnet"):
            self.assertEqual(self.deploy("shop"), ["task:b"])

    def test_a_schedule_from_run_time_stays_until_it_is_removed(self):
        for queue in ("shop", "mail", "shop", "other"):
            self.app.set_schedule("ada", self.note.using(queue=queue).bind("{tick}"), every=5)
            self.assertEqual(self.deploy("shop"), ["ada"])
        for name, rule in (("task:a", "@daily"), (7, "@daily"), ("", "@daily"), ("ada", "soon")):
            with self.assertRaises(MalformedError):
                self.app.set_schedule(name, self.note.bind(), cron=rule)
        self.client.queue("other").run_schedule("ada")
        self.assertEqual(self.cluster.queued(), [self.note.bind("{tick}")])
        self.assertEqual([self.app.remove_schedule("ada") for _ in range(2)], [True, False])
        self.assertEqual((self.client.schedules(), self.leftovers()), ([], []))


class SkipMissedTest(AppCase):
    """The test mode has no leader, so `tick` does its work. long_failures.py has a real one."""

    def schedule(self, function, skip_missed=True, **options):
        patch = mock.patch.object(skipmissed, "stored_schedule")
        self.stored = self.enterContext(patch).return_value
        self.app.set_schedule(
            "a",
            self.app.task(function, name="tick", **options).bind(),
            every=1,
            skip_missed=skip_missed,
        )

    def tick(self, *times):
        for self.stored.last_s in times:
            with mock.patch("time.time", return_value=self.stored.last_s):
                self.client.queue("shop").run_schedule("a")

    def test_without_the_option_all_ticks_run(self):
        self.schedule(lambda: self.seen.append(current().tick), False)
        self.tick(1, 2, 3)
        self.cluster.run()
        self.assertEqual(self.seen, [1, 2, 3])

    def test_the_missed_ticks_of_a_removed_schedule_are_skipped(self):
        self.schedule(lambda: self.seen.append(current().tick))
        self.tick(*range(1, 31))
        skipmissed.stored_schedule.return_value = None
        self.cluster.run()
        self.assertEqual((self.seen, self.leftovers()), ([30], []))

    def test_a_failing_tick_gives_way(self):
        self.schedule(lambda: self.seen.append(current().tick) or 1 / (current().tick - 1))
        self.tick(1)
        self.cluster.run(raises=False)
        self.tick(2, 3)
        self.cluster.run("1h")
        self.assertEqual((self.seen, len(self.cluster.done()), self.leftovers()), ([1, 3], 1, []))

    def test_a_tick_that_has_raised_retry_gives_way(self):
        def poll():
            self.seen.append(current().tick)
            if current().tick == 1:
                raise Retry(30)

        self.schedule(poll, retries=2)
        self.tick(1)
        self.cluster.run()
        self.tick(2, 3)
        self.cluster.run("1h")
        self.assertEqual((self.seen, self.leftovers()), ([1, 3], []))

    def test_a_busy_queue_does_not_skip_every_tick(self):
        self.schedule(lambda: self.seen.append(current().tick))
        self.client.queue("shop").configure(rate="1/m")
        self.tick(1, 2)
        for number in range(3, 9):
            self.tick(number)
            self.cluster.run(59)
        self.assertEqual(self.seen, [3, 6])

    def test_a_workflow_continues(self):
        self.schedule(lambda: sleep("nap", 5) or self.seen.append(current().tick))
        self.tick(1)
        self.cluster.run()
        self.tick(2, 3)
        self.cluster.run("1h")
        self.assertEqual(self.seen, [1, 3])
