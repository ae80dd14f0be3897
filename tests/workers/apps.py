"""An Application whose behaviour a test controls. A message is `[name, time limit, job]`, where the
job is a function of this module. The variables CLUSTER and DEPLOY set its cluster and how `deploy`
fails. It reports to the queue `seen`."""

import asyncio
import enum
import logging
import os
import threading
import time
from typing import TYPE_CHECKING

from raftnet import App
from raftnet.client import ErrorCode, RefusedError
from raftnet.client.core.endpoint import endpoint_of
from raftnet.workers.application import Application, Servable
from raftnet.workers.attempts import Policy

if TYPE_CHECKING:
    from raftnet import LeasedMessage

MEETING = 40  # more than asyncio's default executor has threads
_meeting = threading.Barrier(MEETING)


class Queues(enum.StrEnum):
    SHOP = "shop"
    JOBS = "jobs"


class Shop(Application, Servable):
    queues = tuple(Queues)
    client = None

    def __reduce__(self):
        return "app"

    def _as_application(self):
        return self

    @property
    def endpoint(self):
        return endpoint_of(os.environ["CLUSTER"]) if "CLUSTER" in os.environ else None

    def attach(self, client):
        self.client = client

    def deploy(self):
        if os.environ.get("DEPLOY") == "refused":
            raise RefusedError(ErrorCode.FORBIDDEN, "no right to configure")
        if os.environ.get("DEPLOY") == "busy" and not self.client.queue("go").dequeue():
            raise RefusedError(ErrorCode.BUSY, "try later")
        self.client.queue("deployed").enqueue("")

    def describe(self, message: LeasedMessage) -> tuple[str, Policy]:
        name, limit_s, _ = message.json()
        return name, Policy(time_limit_s=limit_s)

    def __call__(self, message: LeasedMessage) -> object:
        return globals()[message.json()[2]](message)

    async def run_async(self, message: LeasedMessage) -> object:
        if message.json()[2].startswith("await_"):
            return await self(message)
        return await asyncio.to_thread(self, message)


app = Shop()


def __getattr__(name):
    """Return a real App as `unnamed`. No variable refers to it."""
    if name != "unnamed":
        raise AttributeError(name)
    unnamed = App("jobs")
    unnamed.task(name="nothing")(lambda: None)
    return unnamed


def report(message: LeasedMessage) -> None:
    app.client.queue("seen").enqueue(json=message.queue)


report.app = app


def log(_):
    logging.getLogger("raftnet").info("from the task")


def crash(_):
    os._exit(3)


def hang(_):
    time.sleep(600)


async def await_forever(_):
    await asyncio.Event().wait()


def outlast(_):
    time.sleep(0.3)


async def await_outlast(_):
    await asyncio.sleep(0.3)


def meet(_):
    _meeting.wait()


def wait(message: LeasedMessage) -> None:
    message.client.release(message, 3600)
