"""Tasks that enqueue from threads which all jobs share. They report to the queue `seen`."""

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor

from raftnet.tasks import App, current

app = App("jobs")
executor = ThreadPoolExecutor(1)
has_enqueued = {"acme": asyncio.Event(), "globex": asyncio.Event()}


@app.task
def notify(customer: str) -> None:
    assert sys.flags.thread_inherit_context
    app.client.queue("seen").enqueue(json=[customer, current().headers.get("tenant")])


@app.task
def export(customer: str) -> None:
    executor.submit(notify.enqueue, customer).result()


@app.task
async def export_beside_another(customer: str) -> None:
    """Enqueue from the loop's executor, while the job of the other customer is running."""
    if customer == "globex":
        await has_enqueued["acme"].wait()
    await asyncio.get_running_loop().run_in_executor(None, notify.enqueue, customer)
    has_enqueued[customer].set()
    await has_enqueued["globex"].wait()
