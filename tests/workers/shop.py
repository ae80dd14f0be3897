"""An app of raftnet.tasks with queues under two roots, for the tests of pools."""

import contextlib
from typing import TYPE_CHECKING

from raftnet.tasks import App, sleep

if TYPE_CHECKING:
    from collections.abc import Iterator

    from raftnet.tasks import RunningJob


@contextlib.contextmanager
def hook(job: RunningJob) -> Iterator[None]:
    yield


app = App("here/shop", around=[hook])
app.configure("there/shop", delivery_limit=7)


@app.task
def nap(seconds: int) -> None:
    sleep("nap", seconds)


@app.task(retries=0)
def fail() -> None:
    raise ValueError("plain")


@app.task
def misuse() -> None:
    app.client.queue("").size()


@app.task(retries=0)
async def fail_async() -> None:
    raise ValueError("async")
