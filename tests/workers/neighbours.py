"""Tasks that share a worker's threads or its database connection."""

import asyncio
import os
import sqlite3
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from raftnet.tasks import App
from tests.workers.runaways import tell

app = App("jobs", defaults={"attempts": 1})
_shared_threads = ThreadPoolExecutor(1)
_database = sqlite3.connect(":memory:")


def allow_two_threads():
    start = threading.Thread.start

    def start_within_limit(thread):
        if thread.name == "asyncio_2":
            raise RuntimeError("can't start new thread")
        start(thread)

    threading.Thread.start = start_within_limit


@app.task
def wait_for_go():
    tell(app.client, os.getpid())
    app.client.queue("jobs/go").dequeue(600)


@app.task
def upload():
    with ThreadPoolExecutor(1) as threads:
        threads.submit(wait_for_go)


@app.task
async def export():
    await asyncio.wrap_future(_shared_threads.submit(tell, app.client, os.getpid()))
    await asyncio.sleep(600)


@app.task
async def leave_a_thread():
    grandchild = threading.Thread(target=wait_for_go)
    threading.Thread(target=grandchild.start).start()
    await asyncio.sleep(600)


@app.task
def begin():
    _database.execute("BEGIN")
    tell(app.client, os.getpid())
    time.sleep(600)


@app.task
def is_in_transaction():
    return _database.in_transaction
