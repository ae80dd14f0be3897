"""Django tasks. They and their signals leave notes in the queue shop/notes."""

import asyncio
import contextlib
import functools
import os
import signal
import sys
from typing import TYPE_CHECKING

import django
from django.db import connection, transaction
from django.utils.safestring import mark_safe

from raftnet.tasks import Reject, Retry, asleep, astep, sleep, step
from raftnet.tasks.django import app, signals

if django.VERSION >= (6,):
    from django.tasks import task as _task
else:
    from django_tasks import task as _task

if TYPE_CHECKING:
    from django.tasks import TaskContext, TaskResult

type Time = float | str

task = functools.partial(_task, queue_name="shop")


def note(text):
    app.client.queue("shop/notes").enqueue(text)
    return text


def note_signal(name: str, task_result: TaskResult, **_: object) -> None:
    stored = ""
    if name == "finished" and task_result.backend != "forgetful":
        stored = f", stored as {task_result.task.get_result(task_result.id).status}"
    note(f"{name} {task_result.status}{stored}")


for _name in ("enqueued", "started", "finished"):
    getattr(signals, f"task_{_name}").connect(functools.partial(note_signal, _name), weak=False)


@task
def echo(*args, **kwargs):
    note(f"echo {args}")
    return mark_safe("<b>"), args, kwargs


@task
async def double[Number: (int, float)](number: Number) -> Number:
    await asyncio.sleep(0)
    return 2 * number


@task(takes_context=True)
def flaky(context: TaskContext, failures: int) -> str:
    if context.attempt <= failures:
        raise KeyError(context.attempt)
    return context.task_result.task.get_result(context.task_result.id).status


@task
async def broken():
    raise KeyError("broken")


@task(takes_context=True)
def end(context: TaskContext, how: str) -> object:
    if context.attempt > 1:
        return "again"
    if how == "kill":
        os.kill(os.getpid(), signal.SIGKILL)
    if how == "exit":
        sys.exit(0)
    if how in ("retry", "reject"):
        raise Retry(0) if how == "retry" else Reject("no")
    return object() if how == "object" else "a" * 2**21


@task
def crash():
    os.kill(os.getpid(), signal.SIGKILL)


@task
def nap(time: Time) -> str:
    first = step("first", note, "step")
    sleep("nap", time)
    return first


@task
async def async_nap(time: Time) -> str:
    first = await astep("first", note, "step")
    await asleep("nap", time)
    return first


@task
def query():
    """Return whether a connection was open already, and leave one open."""
    was_open = connection.connection is not None
    connection.ensure_connection()
    return was_open


@task
def is_imported(module):
    return module in sys.modules


def sql(text):
    with connection.cursor() as cursor:
        return cursor.execute(text).fetchall()


@task(takes_context=True)
def atomic(context: TaskContext, text: str, how: str) -> None:
    with contextlib.suppress(ZeroDivisionError), transaction.atomic():
        if how == "callback fails":
            transaction.on_commit(lambda: 1 / 0)
        step("save", sql, text)
        if how == "sleeps":
            sleep("inside", 0.01)
        if how in ("fails", "catches") and context.attempt == 1:
            raise OSError if how == "fails" else ZeroDivisionError
    sleep("after", 0.01)


@task(takes_context=True)
async def pay_and_mail(context: TaskContext) -> None:
    has_failed = asyncio.Event()

    async def pay():
        note("paid")
        await has_failed.wait()
        await asyncio.sleep(0.01)

    async def mail():
        has_failed.set()
        return 1 / (context.attempt - 1)

    async with asyncio.TaskGroup() as group:
        group.create_task(astep("pay", pay))
        group.create_task(astep("mail", mail))


@task
def mail_and_nap(is_held):
    with transaction.atomic() if is_held else contextlib.nullcontext():
        echo.enqueue()
    sleep("nap", 1)


@task
def delegate():
    result = step("ask", double.enqueue, 4)
    sleep("nap", 0.01)
    return result.id
