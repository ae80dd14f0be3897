"""Jobs that use `multiprocessing`. They report to the queue `jobs/seen`.

A message is "KIND METHOD": the name of a function of this module, and a start method.
"""

import asyncio
import contextlib
import multiprocessing
import os
import subprocess
import time
from concurrent.futures import ProcessPoolExecutor

FOREVER_S = 600


def own_pid():
    return os.getpid()


def render(connection):
    """Start a grandchild, and send both ids."""
    with subprocess.Popen(["sleep", str(FOREVER_S)]) as grandchild:
        connection.send([os.getpid(), grandchild.pid])


def wait_for_end(connection):
    connection.send([os.getpid()])
    connection.recv()


# --- the kinds; each is a context manager that gives the ids of the busy processes


@contextlib.contextmanager
def process(context):
    ours, theirs = context.Pipe()
    context.Process(target=render, args=[theirs]).start()
    yield ours.recv()


@contextlib.contextmanager
def pool(context):
    ours, theirs = context.Pipe()
    kept.append(context.Pool(1))
    kept[-1].apply_async(render, [theirs])
    yield ours.recv()


@contextlib.contextmanager
def executor(context):
    ours, theirs = context.Pipe()
    kept.append(ProcessPoolExecutor(1, context))
    kept[-1].submit(render, theirs)
    yield ours.recv()


@contextlib.contextmanager
def shared(_):
    """Use the executor that `share` has created."""
    ours, theirs = multiprocessing.Pipe()
    kept[0].submit(render, theirs)
    yield ours.recv()


@contextlib.contextmanager
def tidy(context):
    """End the child with the job."""
    ours, theirs = context.Pipe()
    child = context.Process(target=wait_for_end, args=[theirs])
    child.start()
    try:
        yield ours.recv()
    finally:
        ours.send("end")
        child.join()


@contextlib.contextmanager
def careless(context):
    """End the child with the job, but not the grandchild."""
    ours, theirs = context.Pipe()
    child = context.Process(target=render, args=[theirs])
    child.start()
    try:
        yield ours.recv()
    finally:
        child.kill()
        child.join()


@contextlib.contextmanager
def leftovers(context):
    """Give the paths of a semaphore and of the fork server's folder instead."""
    lock = context.Lock()
    with process(context):
        yield [f"/dev/shm/sem.{lock._semlock.name[1:]}", multiprocessing.util.get_temp_dir()]


kept = []


def share():
    """Create an executor and start its process, as the imports of a program may."""
    kept.append(ProcessPoolExecutor(1))
    kept[0].submit(own_pid).result()


@contextlib.contextmanager
def _rendering(message):
    kind, _, method = message.text.partition(" ")
    with globals()[kind](multiprocessing.get_context(method or None)) as busy:
        message.client.queue("jobs/seen").enqueue(json=busy)
        yield


def run(message):
    if message.text == "sessions":
        return [os.getpid(), os.getsid(kept[0].submit(own_pid).result())]
    with _rendering(message):
        time.sleep(FOREVER_S)
    return None


async def arun(message):
    if message.text == "pid":
        return os.getpid()
    with _rendering(message):
        await asyncio.sleep(FOREVER_S)
    return None
