"""A program that uses a client. The environment names the cluster.

    producer.py blocking | asyncio | uvloop | celery
    producer.py new-blocking | new-asyncio TIMEOUT          a new client for each call

It makes a call for each mark in a line of its input, all at once, and then prints `failed:` with a
list of the errors.
"""

import asyncio
import json
import sys
from concurrent.futures import ThreadPoolExecutor

import raftnet
from tests.cluster.silent.jobs import EMPTY, MARKS

OVERLAP_S = 0.2  # the calls of a burst wait this long, so that each needs a connection


def report(outcomes):
    errors = [repr(each) for each in outcomes if each is not None]
    print("failed:", json.dumps(errors), flush=True)


def serve_in_threads(call):
    for line in sys.stdin:
        marks = line.split()
        with ThreadPoolExecutor(len(marks)) as threads:
            futures = [threads.submit(call, mark, len(marks) > 1) for mark in marks]
        report(future.exception() for future in futures)


async def serve_in_tasks(call):
    while line := await asyncio.to_thread(sys.stdin.readline):
        report(await asyncio.gather(*map(call, line.split()), return_exceptions=True))


def blocking():
    client = raftnet.Client()

    def call(mark, is_burst):
        if is_burst:
            client.queue(EMPTY).dequeue(wait_s=OVERLAP_S)
        client.queue(MARKS).enqueue(mark)

    serve_in_threads(call)


def on_asyncio(run=asyncio.run):
    client = raftnet.AsyncClient()

    async def call(mark):
        await client.queue(MARKS).enqueue(mark)

    run(serve_in_tasks(call))


def on_uvloop():
    import uvloop

    on_asyncio(uvloop.run)


def celery():
    from tests.cluster.silent.celeryapp import note

    def call(mark, _):
        assert note.delay(mark).get() == mark

    serve_in_threads(call)


def new_blocking(timeout):
    def call(mark, _):
        with raftnet.Client(timeout_s=float(timeout)) as client:
            client.queue(MARKS).enqueue(mark)

    serve_in_threads(call)


def new_asyncio(timeout):
    async def call(mark):
        async with raftnet.AsyncClient(timeout_s=float(timeout)) as client:
            await client.queue(MARKS).enqueue(mark)

    asyncio.run(serve_in_tasks(call))


KINDS = {
    "blocking": blocking,
    "asyncio": on_asyncio,
    "uvloop": on_uvloop,
    "celery": celery,
    "new-blocking": new_blocking,
    "new-asyncio": new_asyncio,
}

if __name__ == "__main__":
    KINDS[sys.argv[1]](*sys.argv[2:])
