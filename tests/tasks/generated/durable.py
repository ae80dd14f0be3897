"""Runs a generated job as a raftnet task."""

import raftnet.tasks
from tests.tasks.generated.interpreter import SHORTCUT_S, Interpreter


class Tasks:
    """Declares the tasks in an app.

    `world` is all that outlasts a run. It has the methods `jobs_of(path)`, `record(event, ...)`,
    `is_unlucky(step, failures)` and `shuffled(calls)`, the dict `finished` for shortcuts, and the
    factor `wait_scale`."""

    def __init__(self, app, world):
        self.app, self.world = app, world

        @app.task
        def generated(path, number):
            return drive(Run(self, path, number).perform())

        @app.task
        async def async_generated(path, number):
            return await Run(self, path, number).perform()

        self.by_style = {"plain": generated, "async": async_generated}

    def call(self, path, number, **options):
        task = self.by_style[self.world.jobs_of(path)[number].style]
        queue = "shop/parts" if number % 2 else "shop"
        return task.using(queue=queue, **options).bind(path, number)


def drive(coroutine):
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value
    raise AssertionError("a plain task has awaited something")


class Run(Interpreter):
    def __init__(self, tasks, path, number):
        super().__init__(tasks.world.jobs_of(path)[number], path)
        self.tasks, self.world = tasks, tasks.world
        self.record, self.is_unlucky = self.world.record, self.world.is_unlucky
        self.shuffled = self.world.shuffled

    async def perform(self):
        self.record("run", queue=raftnet.tasks.current().queue)
        if not self.job.has_shortcut:
            return await self.run()
        now, finished = self.tasks.app._task_set.connection.now, self.world.finished
        if self.path not in finished or now() < finished[self.path][1]:
            finished.setdefault(self.path, (await self.run(), now() + SHORTCUT_S - 1))
            await self.do_sleep(self.path, SHORTCUT_S)
        return finished[self.path][0]

    async def _call(self, name, *arguments, timeout=None):
        options = {} if timeout is None else {"timeout": timeout * self.world.wait_scale}
        if self.job.style == "plain":
            return getattr(raftnet.tasks, name)(*arguments, **options)
        return await getattr(raftnet.tasks, "a" + name)(*arguments, **options)

    def do_step(self, path, function):
        return self._call(
            "step", path, (lambda: drive(function())) if self.job.style == "plain" else function
        )

    def do_sleep(self, path, seconds):
        return self._call("sleep", path, seconds * self.world.wait_scale)

    def do_receive(self, path, _, timeout):
        return self._call("receive", path, dict[str, str], timeout=timeout)

    def do_gather(self, path, calls, errors, timeout):
        return self._call(
            "gather", path, [self.tasks.call(*call) for call in calls], errors, timeout=timeout
        )

    def do_then(self, path, number):
        raftnet.tasks.then(self.tasks.call(path, number, keep=0))
