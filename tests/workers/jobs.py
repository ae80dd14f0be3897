"""The functions that the pools of these tests run. A message is a function's name and arguments."""

import asyncio
import contextlib
import dataclasses
import functools
import logging
import multiprocessing
import os
import signal
import subprocess
import sys
import threading
import time
from typing import TYPE_CHECKING

from raftnet.client import ErrorCode, RefusedError, Reject, Retry

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from raftnet import LeasedMessage

FOREVER_S = 600
setups = []
shared = {}


@dataclasses.dataclass(frozen=True)
class FrozenError(Exception):
    pass


def run(message: LeasedMessage) -> object:
    name, *arguments = message.text.split(" ")
    return globals()[name](message, *arguments)


async def run_async(message: LeasedMessage) -> None:
    await run(message)


async def return_async(message: LeasedMessage) -> object:
    return run(message)


@functools.wraps(run_async)
def wrapped(message: LeasedMessage) -> Awaitable[None]:
    return run_async(message)


def report(message, value):
    message.client.queue("seen").enqueue(json=value)


def set_up():
    setups.append("tests.workers.needs_setup" in sys.modules)


def set_up_by_variable():
    globals()[os.environ["JOB"]](None)


def create_loop():
    asyncio.set_event_loop(shared.setdefault("loop", asyncio.new_event_loop()))


# --- plain jobs


def nothing(message: LeasedMessage) -> None:
    pass


def evaluate(message, expression):
    return eval(expression)


def pid(message):
    report(message, os.getpid())


def queue(message):
    report(message, message.queue)


def fail(message, text="no route"):
    raise ValueError(text)


def fail_with_body(message: LeasedMessage) -> None:
    raise ValueError(message.text)


def fail_at(message, line, kind="ValueError"):
    """Raise an exception in this line of a file that does not exist."""
    source = "\n" * (int(line) - 1) + f"raise {kind}({message.id})"
    eval(compile(source, "far.py", "exec"))


def reject(message):
    raise Reject("no such user")


def retry(message):
    raise Retry(delay_s=60)


def leave(message, status="0"):
    sys.exit(eval(status))


def leave_on_signal(message):
    signal.signal(signal.SIGUSR1, lambda *_: None)
    os.kill(os.getpid(), signal.SIGUSR1)
    leave(message)


def leave_after_child(message):
    """Only a forked child gets a signal."""
    if not (child := os.fork()):
        with contextlib.suppress(SystemExit):
            leave_on_signal(message)
        os._exit(0)
    os.waitpid(child, 0)
    leave(message)


def leave_later(message):
    wait(message)
    leave(message)


def log_lines(message, count, size):
    for _ in range(int(count)):
        logging.getLogger("flood").warning("x" * int(size))


def in_block(message, name):
    with message:
        globals()[name](message)


def ack_and_die(message):
    message.client.ack(message.receipt)
    os._exit(3)


def full_once(message):
    if "was full" not in shared:
        shared["was full"] = True
        raise RefusedError(ErrorCode.FULL, "the memory is full")
    report(message, message.deliveries)


def follow_up(message, name):
    message.client.queue(name).enqueue("queue")


def wait(message):
    """Report the pid, and wait until the test enqueues something to `go`."""
    pid(message)
    message.client.queue("go").dequeue(wait_s=FOREVER_S)


def hold_the_gil(message):
    pid(message)
    sum(range(1 << 60))


def sleep_in_helper(*_):
    time.sleep(FOREVER_S)


def start_helper():
    return subprocess.Popen(["sleep", str(FOREVER_S)])


def helpers(message, then):
    """Start helpers in several ways, report their pids, and continue with another job."""
    started = [
        start_helper().pid,
        int(subprocess.check_output(f"sleep {FOREVER_S} >&- & echo $!", shell=True)),
    ]
    if then != "hold_the_gil":  # only a pool that is still alive finds other groups
        started.append(subprocess.Popen(["sleep", str(FOREVER_S)], process_group=0).pid)
    if then != "nothing":
        started.append(os.fork() or sleep_in_helper())
    report(message, started)
    globals()[then](message)


def die(message):
    os.kill(os.getpid(), signal.SIGKILL)


def hang(message):
    time.sleep(FOREVER_S)


def children(message):
    """Report how the children of a job end."""
    ends = {"method": multiprocessing.get_start_method()}
    for method in multiprocessing.get_all_start_methods():
        child = multiprocessing.get_context(method).Process(target=time.sleep, args=[FOREVER_S])
        child.start()
        child.terminate()
        child.join()
        ends[method] = child.exitcode
    if not (forked := os.fork()):
        sys.exit(7)
    ends["exited"] = os.waitstatus_to_exitcode(os.waitpid(forked, 0)[1])
    os.kill(os.getpid(), signal.SIGTERM)  # as systemd sends it to every process
    report(message, ends)


# --- async jobs


async def count_ticks(message):
    """Keep a task on the loop, which is told by the cluster when to tick."""

    async def tick():
        await asyncio.to_thread(message.client.queue("go").dequeue, FOREVER_S)
        report(message, "tick")

    shared["task"] = asyncio.create_task(tick())


async def loop_id(message):
    report(
        message, shared.setdefault("loop", asyncio.get_running_loop()) is asyncio.get_running_loop()
    )


async def meet(message, count):
    """Return only when so many jobs are running, and report the most that ever were."""
    shared["running"] = shared.get("running", 0) + 1
    shared["most"] = max(shared.get("most", 0), shared["running"])
    await shared.setdefault("barrier", asyncio.Barrier(int(count))).wait()
    shared["running"] -= 1
    report(message, shared["most"])


async def async_pid(message):
    pid(message)


async def raise_frozen(message):
    raise FrozenError


async def bad_retry(message):
    raise type("Later", (Retry,), {"delay_s": -1})


async def exit_in_task(message):
    async def leave():
        sys.exit(5)

    await asyncio.create_task(leave())


async def leave_on_loop_signal(message):
    heard = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, heard.set)
    os.kill(os.getpid(), signal.SIGTERM)
    await heard.wait()
    leave(message)


async def await_forever(message):
    await asyncio.sleep(FOREVER_S)


async def await_in_block(message):
    with message:
        await asyncio.sleep(FOREVER_S)


async def clean_up_helper(message):
    with start_helper() as helper:
        try:
            await asyncio.sleep(FOREVER_S)
        finally:
            helper.kill()


async def ignore_cancel(message):
    while True:
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(FOREVER_S)


async def leave_task(message):
    await asyncio.wait([asyncio.create_task(asyncio.sleep(FOREVER_S))])


async def leave_call(message):
    await asyncio.to_thread(time.sleep, FOREVER_S)


async def leave_thread(message):
    threading.Thread(target=sleep_in_helper).start()
    await asyncio.sleep(FOREVER_S)


async def leave_process(message):
    shared["helper"] = start_helper()
    await asyncio.sleep(FOREVER_S)


async def block_loop(message):
    pid(message)
    hang(message)


async def bystander(message, key):
    """Run until the process is killed. The second time, report the attempt."""
    if key in message.client.kv:
        report(message, message.deliveries)
        return
    message.client.kv[key] = ""
    await asyncio.sleep(FOREVER_S)
