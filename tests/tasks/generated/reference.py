"""Runs a generated workflow once, as plain asyncio code in virtual time.

A step is a call, a sleep is `asyncio.sleep`, and a child is an asyncio task. A workflow in which a
failure or timeout nearly coincides with the work that it ends has several right outcomes, so the
next workflow of the same seed takes its place.
"""

import asyncio
import random
from collections import defaultdict

from raftnet.client import Reject
from tests.tasks.generated import programs, virtualloop
from tests.tasks.generated.interpreter import SHORTCUT_S, Interpreter

MARGIN_S = 30


def expected(seed, root="1", features=programs.FEATURES, margin_s=MARGIN_S):
    """Return the finished Reference of a seed's workflow."""
    chance = random.Random(seed)
    while True:
        reference = Reference(programs.draw(chance, features), root)
        virtualloop.run(reference.run())
        if not reference.is_ambiguous(margin_s):
            return reference


class Reference:
    """All dicts are by path."""

    def __init__(self, jobs, root):
        self.jobs, self.root, self.result = jobs, root, None
        self.states = {}  # of jobs: "done", "failed" or "cancelled"
        self.parents = {}  # of children
        self.calls = {}  # the time of each step
        self.events = defaultdict(dict)  # by job: the time at which each is sent
        self.moments = []  # (time, path) of all that happens, or would happen
        self.races = []  # (time, scope, winner)
        self.tasks = []

    async def run(self):
        self.result = await self.start(self.root, 0).task
        while self.tasks:
            await asyncio.wait([self.tasks.pop()])

    def start(self, path, number):
        self.tasks.append((job := _Job(self, path, number)).task)
        return job

    def is_ambiguous(self, margin_s):
        return any(
            abs(time - at) < margin_s
            and f"{path}.".startswith(f"{scope}.")
            and not f"{path}.".startswith(f"{winner}.")
            for at, scope, winner in self.races
            for time, path in self.moments
        )


def _now():
    return asyncio.get_running_loop().time()


class _Job(Interpreter):
    def __init__(self, reference, path, number):
        super().__init__(reference.jobs[number], path)
        self.reference, self.follow_ups, self.losers = reference, [], []
        self.task = asyncio.create_task(self.perform())

    async def perform(self):
        self.note_moment(self.path)
        try:
            result = await self.run()
            if self.job.has_shortcut:
                await self.do_sleep(self.path, SHORTCUT_S)
        except (Reject, TimeoutError, ExceptionGroup) as error:
            result = error
        self.note_moment(self.path)
        self.reference.states.setdefault(
            self.path, "failed" if isinstance(result, Exception) else "done"
        )
        self.reference.races += [(_now(), *race) for race in self.losers]  # they may still run
        for call in self.follow_ups if self.reference.states[self.path] == "done" else ():
            self.reference.start(*call)
        return result

    def note_moment(self, path, after_s=0):
        """Also stop the branches of a job that has ended."""
        if self.path in self.reference.states:
            raise asyncio.CancelledError
        if ".f." not in path.removeprefix(self.path):  # a cancellation may cause that step
            self.reference.moments += [(_now(), path), (_now() + after_s, path)]

    def note_race(self, scope, winner):
        self.reference.races.append((_now(), scope, winner))
        self.losers.append((scope, winner))

    def record(self, event, step):
        if event == "call":
            self.reference.calls[step] = _now()

    def is_unlucky(self, *_):
        return False

    def shuffled(self, calls):
        return calls

    async def pause(self, path, seconds):
        await self.do_sleep(path, seconds)

    async def parallel(self, path, kind, bodies):
        # A branch that is cancelled before its first statement cannot note its own start.
        self.reference.moments += [(_now(), f"{path}.{place}") for place in range(len(bodies))]
        return await super().parallel(path, kind, bodies)

    async def do_step(self, path, function):
        self.note_moment(path)
        return await function()

    async def do_sleep(self, path, seconds):
        self.note_moment(path, seconds)
        await asyncio.sleep(seconds)

    async def do_receive(self, path, sent_s, timeout):
        self.note_moment(path)
        if sent_s is not None:
            self.reference.events[self.path][path] = sent_s
            self.reference.moments.append((sent_s, f"{path}.sent"))
        if timeout is not None:
            self.reference.races.append((_now() + timeout, f"{path}.sent", None))
            if sent_s is None or sent_s > _now() + timeout:
                await self.do_sleep(path, timeout)
                raise TimeoutError
        await self.do_sleep(path, max(sent_s - _now(), 0))
        return {"event": path}

    async def do_gather(self, path, calls, errors, timeout):
        self.note_moment(path, timeout or 0)
        children = [self.reference.start(*call) for call in calls]
        self.reference.parents |= {child.path: self.path for child in children}
        if timeout is not None:
            self.reference.races += [(_now() + timeout, child.path, None) for child in children]
        if children and (await asyncio.wait([each.task for each in children], timeout=timeout))[1]:
            self.note_moment(path)
            for child in children:
                self.reference.states.setdefault(child.path, "cancelled")
            raise TimeoutError
        found = [child.task.result() for child in children]
        if not errors and any(isinstance(each, Exception) for each in found):
            raise Reject("a child has failed")
        return found

    def do_then(self, path, number):
        self.note_moment(path)
        self.follow_ups.append((path, number))
