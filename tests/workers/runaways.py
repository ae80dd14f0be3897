"""Jobs that are stopped. They report to the queue `jobs/seen`. A message of `run` or `arun` is the
name of a function, and `app` has the tasks."""

import asyncio
import itertools
import os
import signal
import socket
import subprocess
import sys
import threading
import time

from raftnet.tasks import (
    App,
    Cancelled,
    Retry,
    SoftTimeLimit,
    astep,
    gather,
    report,
    sleep,
    step,
)
from raftnet.tasks.steps import running
from raftnet.workers.job.interrupting import SIGNAL

app = App("jobs")
SLEEPER = [sys.executable, "-c", "import time; time.sleep(600)"]
_meeting = threading.Barrier(3)


def tell(client, value):
    client.queue("jobs/seen").enqueue(json=value)


def run(message):
    try:
        return globals()[message.text](message, lambda value=None: tell(message.client, value))
    except Cancelled:
        tell(message.client, "Cancelled")
        raise


async def arun(message):
    try:
        tell(message.client, subprocess.Popen(SLEEPER).pid)  # noqa: ASYNC220
        await asyncio.sleep(600)
    except asyncio.CancelledError:
        tell(message.client, "Cancelled")
        raise


def pid(_, __):
    signal.raise_signal(SIGNAL)  # as if it came late, for an earlier job
    return os.getpid()


def sleeping(_, started):
    started()
    time.sleep(600)


def reading(_, started):
    ours, theirs = socket.socketpair()
    with ours, theirs:
        started()
        ours.recv(1)


def spinning(_, started):
    started()
    while True:
        pass


def locking(message, started):
    started()
    while True:
        with message.client.lock("jobs/lock"):
            message.client.kv_get("jobs/key")


def requesting(message, started):
    message.client.queue("jobs/go").dequeue(600)
    time.sleep(600)


def forking(_, started):
    started(subprocess.Popen(SLEEPER).pid)
    time.sleep(600)


def in_c(message, _):
    os.write(os.open(os.environ["STARTED"], os.O_CREAT | os.O_WRONLY), b"x")
    sum(itertools.repeat(0))


def cleaning(message, started):
    try:
        sleeping(message, started)
    except Cancelled:
        started("cleaning")
        if message.client.queue("jobs/go").dequeue(600).text == "fail":
            raise OSError("while cleaning") from None
        return "partial"


def polling(message, started):
    started()
    while not message.cancelled:
        time.sleep(0.01)
    started(message.lost)
    raise Cancelled


def meeting(_, __):
    _meeting.wait()
    raise KeyError(threading.current_thread() is threading.main_thread())


def debugging(_, __):
    breakpoint()  # noqa: T100


def wrapping(_, __):
    try:
        raise ConnectionError("no mail")
    except OSError as error:
        raise Retry(60) from error


def crashing(message, _):
    if message.deliveries == 1:
        _meeting.wait()
    os._exit(3)


def healthy(message, _):
    if message.deliveries == 1:
        _meeting.wait()
    time.sleep(600 if message.deliveries == 1 else 0.2)


def racing(message):
    """A victim cancels itself and ends at about the time at which its pool stops it."""
    is_victim, seconds = message.json()
    if is_victim:
        message.client.queue(message.queue).cancel(message.id, running=True)
    time.sleep(seconds)


async def aracing(message):
    is_victim, seconds = message.json()
    if is_victim:
        message.client.queue(message.queue).cancel(message.id, running=True)
    await asyncio.sleep(seconds)


@app.task(time_limit="10m")
def hang():
    report({"rows": 1})
    tell(app.client, None)
    step("hang", time.sleep, 600)


@app.task(time_limit=0.1)
def brief():
    time.sleep(600)


@app.task(soft_limit=0.05)
def soft():
    try:
        time.sleep(600)
    except SoftTimeLimit:
        return "partial"


@app.task
def nap():
    sleep("nap", "1d")


@app.task
def family(depth: int):
    gather("all", [family.bind(depth - 1)] if depth else [nap.bind(), hang.bind(), hang.bind()])


def until_shutdown():
    tell(app.client, "first")
    while not running().control.causes:
        time.sleep(0.01)


@app.task
def two_steps():
    step("first", until_shutdown)
    step("second", tell, app.client, "second")


@app.task
async def two_async_steps():
    await astep("first", asyncio.to_thread, until_shutdown)
    await asyncio.gather(astep("second", tell, app.client, "second"), astep("third", int))


for _count in (1, 2):
    app.task(name=f"{_count} attempts", attempts=_count)(two_steps.function)


@app.task
def counting():
    for number in range(10_000):
        report(number)
    app.client.queue("jobs/go").dequeue(600)
