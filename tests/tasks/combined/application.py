"""The Django project with the tasks of the plan that the environment names."""

import asyncio
import itertools
import json
import os
import time
from concurrent.futures import ThreadPoolExecutor

import django
from django.conf import settings

from raftnet import Cancelled, Retry
from raftnet.tasks import agather, asleep, astep, current, gather, report, sleep, step, then
from tests.tasks.combined import plans, world
from tests.tasks.generated import durable

ROUNDS = plans.draw(*json.loads(os.environ[world.PLAN]))
_IS_OLDER = bool(os.environ.get(world.OLDER_CODE))
_KNOWN = [
    series
    for round in ROUNDS
    for series in round.series
    if not (_IS_OLDER and series.in_older_code == "missing")
]
_POLL_S = 0.05


def _backend(queue, options):
    options = {name.upper(): value for name, value in options.items()}
    return {
        "BACKEND": "raftnet.tasks.django.Backend",
        "QUEUES": [queue],
        "OPTIONS": options,
    }


settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    TASKS={"default": _backend("shop", {})}
    | {
        series.name: _backend(series.queue, series.task_options)
        for series in _KNOWN
        if series.is_django
    },
)
django.setup()

from raftnet.tasks.django import app, base
from tests.tasks.combined import callers

_generated = durable.Tasks(app, world)


@app.task(queue="shop", attempts=1)
def follow_up(path):
    world.record("effect", name=path, headers=current().headers)


@app.task(queue="shop/parts")
def child(path):
    world.record("effect", name=path, headers=current().headers)
    report(path)
    return path


@app.task(queue="shop")
def neighbour(_):
    world.record("run")
    while not current().cancelled:
        time.sleep(_POLL_S)
    raise Cancelled


@app.task(queue="shop")
async def async_neighbour(_):
    world.record("run")
    await asyncio.Event().wait()


@app.task(queue="shop")
def django_neighbour(_, caller):
    """Make queries below Django's code, until a cancel interrupts them."""

    def wait():
        try:
            world.record("run")
            while True:
                callers.Row.objects.count()
                time.sleep(_POLL_S)
        except Cancelled:
            callers.Row.objects.all().delete()
            world.record("cleanup")
            raise

    getattr(callers, caller)(wait)


def on_failure(job, _):
    world.record("effect", name="on_failure", headers=job.headers)


async def _pass_gate(is_async):
    while world.file("gate").exists():
        if is_async:
            await asyncio.sleep(_POLL_S)
        else:
            time.sleep(_POLL_S)  # noqa: ASYNC251  # a plain task has no event loop


def _raise_retry(kind):
    if kind == "without a delay":
        raise Retry
    if kind == "with a delay":
        raise Retry(0.01)
    raise Retry(0.01) from ConnectionError("not yet")


class _GatedRun(durable.Run):
    """A generated workflow that waits at the gate inside its steps."""

    def do_step(self, path, function):
        async def gated():
            await _pass_gate(self.job.style == "async")
            return await function()

        return super().do_step(path, gated)


class Script:
    """One run of a task's actions. In a plain task, no method suspends its coroutine."""

    def __init__(self, series, path):
        self.actions, self.is_async, self.path = series.actions, series.is_async, path

    async def run(self):
        world.record("run")
        return [
            await self._perform(f"{self.path}/{place}", action)
            for place, action in enumerate(self.actions)
        ]

    async def _perform(self, name, action):
        method = getattr(self, action.verb)
        if action.caller == "task":
            return await method(name, action)
        return getattr(callers, action.caller)(lambda: durable.drive(method(name, action)))

    async def effect(self, name, action):
        world.record("effect", name=name, headers=current().headers)
        if action.reports == "always":
            report(name)
        if action.has_gate:
            await _pass_gate(self.is_async)
        label = name.replace("/", " ")
        for number, kind in enumerate(action.requests):
            if world.is_unlucky(f"{label} request {number}", 1):
                self._before_raising("retry", name, action)
                _raise_retry(kind)
        if world.is_unlucky(label, action.failures):
            self._before_raising("failure", name, action)
            raise OSError("flaky")
        return name

    def _before_raising(self, event, name, action):
        world.record(event, name=name)
        if action.reports == "before it raises":
            report(name)

    async def thread(self, name, action):
        with ThreadPoolExecutor(1) as threads:
            threads.submit(durable.drive, _pass_gate(is_async=False))
            return await self.effect(name, action._replace(has_gate=True))

    async def enqueue(self, name, action):
        await self.effect(name, action)
        if self.is_async:
            await follow_up.aenqueue(name)
        else:
            follow_up.enqueue(name)

    async def step(self, name, action):
        return await self._in_step(self.effect, name, action)

    async def enqueue_step(self, name, action):
        return await self._in_step(self.enqueue, name, action)

    async def _in_step(self, method, name, action):
        if self.is_async:
            return await astep(name, method, name, action)
        return step(name, lambda: durable.drive(method(name, action)))

    async def sleep(self, name, _):
        if self.is_async:
            await asleep(name, 0.1)
        else:
            sleep(name, 0.1)

    async def reordered_gather(self, name, _):
        paths = world.shuffled([f"{name}{world.CHILD}{number}" for number in range(3)])
        await self._gather(name, paths)

    async def changed_gather(self, name, _):
        """Replace one call in the runs that start after the first child."""
        first = f"{name}{world.CHILD}0"
        has_changed = f'"path": "{first}"' in world.file("journal").read_text()
        await self._gather(name, [first, f"{name}{world.CHILD}{2 if has_changed else 1}"])
        if not has_changed:  # the children were so fast that the job has not waited
            for number in itertools.count():
                await self.sleep(f"{name} {number}", None)

    async def _gather(self, name, paths):
        calls = [child.bind(path) for path in paths]
        results = await agather(name, calls) if self.is_async else gather(name, calls)
        if results != paths:
            world.record("wrong results", results=results)

    async def then(self, name, _):
        then(follow_up.bind(name))

    async def generated(self, *_):
        run = _GatedRun(_generated, self.path, 0)
        if run.job.style == "plain":
            return await asyncio.to_thread(durable.drive, run.perform())
        return await run.perform()


def _function_of(series):
    def older(path):
        raise AssertionError(f"{path} has more arguments than this function")

    def plain(path, _):
        return durable.drive(Script(series, path).run())

    async def awaiting(path, _):
        return await Script(series, path).run()

    if _IS_OLDER and series.in_older_code == "fewer parameters":
        return older
    return awaiting if series.is_async else plain


def _declare(series):
    function = _function_of(series)
    function.__name__ = function.__qualname__ = series.name
    if series.is_django:
        return base.task(backend=series.name, queue_name=series.queue)(function)
    options = dict(series.task_options)
    if "on_failure" in options:
        options["on_failure"] = on_failure
    return app.task(queue=series.queue, **options)(function)


TASKS = {series.name: _declare(series) for series in _KNOWN}
globals().update(TASKS)  # a Django task must be a variable of its module
