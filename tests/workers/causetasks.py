"""The app of test_causes.py. A task that waits for a shutdown first reports to the queue `seen`."""

import asyncio
import contextlib
import threading

from raftnet.tasks import App, Retry, current, sleep, step
from raftnet.workers.attempts import Cause, ending_of
from tools.processes import wait_until

app = App("jobs")
SHUTDOWN_REASON = ending_of(Cause.SHUTDOWN).reason


@app.task(name="imitates_unknown")
def imitates_unknown():
    raise LookupError("this worker has no task 'missing'")


@app.task(name="sleeps")
def sleeps():
    sleep("nap", "1h")


@app.task(name="overruns", time_limit=0.2)
async def overruns():
    await asyncio.Event().wait()


@app.task(name="returns_late", time_limit=0.2)
async def returns_late():
    """It leaves no traceback, so only the cause tells it from a requested retry."""
    with contextlib.suppress(asyncio.CancelledError):
        await asyncio.Event().wait()


@app.task(name="retries")
def retries(reason):
    raise Retry("1h", reason=reason)


@app.task(name="hangs")
def hangs():
    app.client.queue("seen").enqueue("{}")
    threading.Event().wait()


@app.task(name="two_steps", attempts=3)
def two_steps():
    step("first", _await_shutdown)
    step("second", lambda: None)


def _await_shutdown():
    app.client.queue("seen").enqueue("{}")
    causes = current()._message._control.causes
    wait_until(lambda: Cause.SHUTDOWN in causes, 60, "the worker learns of the shutdown")
