"""Executes the body of a generated job, as a user's function would.

Each statement has a path, such as "7.2.0", which is the name of its step or wait, and the prefix of
its children's paths. A subclass provides the methods `do_...`, with raftnet or without. In a plain
task, they never suspend the coroutine.
"""

import asyncio

from raftnet.client import Reject
from tests.tasks.generated.programs import ALWAYS

SHORTCUT_S = 100


class Returning(Exception):
    """An early `return`."""


class Interpreter:
    """One run of the job with this path."""

    def __init__(self, job, path):
        self.job, self.path = job, path

    async def run(self):
        try:
            return await self.block(self.path, self.job.body)
        except Returning as early:
            return early.args[0]

    async def block(self, path, statements):
        return [
            await getattr(self, name)(f"{path}.{place}", *arguments)
            for place, (name, *arguments) in enumerate(statements)
        ]

    def note_race(self, scope, winner):
        """The branch `winner` ends the other statements under the path `scope`."""

    async def step(self, path, seconds, size, failures):
        async def function():
            self.record("call", step=path)
            if fails := failures == ALWAYS or self.is_unlucky(path, failures):
                self.record("raise", step=path)
            if seconds:
                await self.pause(path, seconds)
            if fails:
                raise Reject(path) if failures == ALWAYS else OSError("flaky")
            return [path, "é" * (size // 2)]

        name, padding = await self.do_step(path, function)
        self.record("result", step=path)
        return [name, len(padding)]

    async def outer_step(self, path, body):
        return await self.do_step(path, lambda: self.block(path, body))

    async def pause(self, _, seconds):
        await asyncio.sleep(seconds)

    async def sleep(self, path, seconds):
        await self.do_sleep(path, seconds)

    async def receive(self, path, sent_s, timeout):
        return await self.do_receive(path, sent_s, timeout)

    async def gather(self, path, numbers, errors, timeout, reorders):
        calls = [(f"{path}.{place}", number) for place, number in enumerate(numbers)]
        calls = self.shuffled(calls) if reorders else calls
        found = await self.do_gather(path, calls, errors, timeout)
        return {
            child: "failed" if isinstance(result, Exception) else result
            for (child, _), result in zip(calls, found, strict=True)
        }

    async def then(self, path, number):
        self.do_then(path, number)

    async def leave(self, path):
        raise Returning(path)

    async def loop(self, path, count, body):
        return [await self.block(f"{path}.{turn}", body) for turn in range(count)]

    async def catch(self, path, body, handler):
        try:
            return await self.block(f"{path}.t", body)
        except (Reject, TimeoutError, ExceptionGroup) as error:
            return [_kind(error), await self.block(f"{path}.e", handler)]

    async def clean_up(self, path, body, final):
        try:
            return await self.block(f"{path}.t", body)
        finally:
            await self.block(f"{path}.f", final)

    async def parallel(self, path, kind, bodies):
        async def branch(own, body):
            try:
                found = await self.block(own, body)
            except Exception:
                if kind != "settle":
                    self.note_race(path, own)
                raise
            if kind == "race":
                self.note_race(path, own)
            return found

        branches = [branch(f"{path}.{place}", body) for place, body in enumerate(bodies)]
        if kind == "group":
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(each) for each in branches]
            return [task.result() for task in tasks]
        if kind == "race":
            return await _first([asyncio.create_task(each) for each in branches])
        found = await asyncio.gather(*branches, return_exceptions=kind == "settle")
        if any(not isinstance(each, list | Exception) for each in found):
            self.record("leak", step=path)
        return [_kind(each) if isinstance(each, Exception) else each for each in found]


async def _first(tasks):
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    return next(task for task in tasks if task in done).result()


def _kind(error):
    while isinstance(error, ExceptionGroup):
        error = error.exceptions[0]
    return "late" if isinstance(error, TimeoutError) else "failed"
