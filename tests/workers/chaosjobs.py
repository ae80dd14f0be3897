"""The jobs of long_chaos.py. A message is a JSON object with the fields of a Plan.

Each job appends a record to a shared file when it starts, and another if it reaches its end.
"""

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import time
from pathlib import Path
from typing import NamedTuple

from raftnet.client import Reject, Retry

VARIABLE = "RAFTNET_CHAOS_FOLDER"  # also marks every process that descends from a pool
RETRY_S = 0.02
EXIT_STATUS = 3
_HANG_S = 900


class Plan(NamedTuple):
    """The behaviour of one job."""

    number: int
    action: str
    only_first: bool  # later attempts succeed
    helper: str  # how it starts a process that it never waits for; "" for none

    def action_of(self, attempt):
        return "succeed" if self.only_first and attempt > 1 else self.action


def is_running(pid, folder):
    """Return whether a process has the marker and can still run. On a busy machine, a process can
    exist for a while after SIGKILL."""
    try:
        status = dict(
            line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines()
        )
        return (
            not int(status["ShdPnd"], 16) & 1 << signal.SIGKILL - 1
            and f"{VARIABLE}={folder}\0".encode() in Path(f"/proc/{pid}/environ").read_bytes()
        )
    except OSError:
        return False


def plain(message):
    """Run a job as a plain function."""
    plan, action = _start(message)
    if action == "hang":
        time.sleep(_HANG_S)
    _end(plan, action)


async def concurrent(message):
    """Run a job as an async function."""
    plan, action = _start(message)
    try:
        await asyncio.sleep(_HANG_S if action == "hang" else 0.005)
    except asyncio.CancelledError:
        _record("cancelled", plan)
        raise
    if action == "block":
        time.sleep(_HANG_S)  # noqa: ASYNC251  # blocking the loop is the point
    while action == "ignore cancellation":
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(_HANG_S)
    _end(plan, action)


def _start(message):
    plan, folder = Plan(**message.json()), os.environ[VARIABLE]
    helpers = Path(folder, f"helpers-{plan.number}")
    earlier = helpers.read_text().split() if plan.helper and helpers.exists() else []
    _record(
        "start",
        plan,
        queue=message.queue,
        attempt=message.deliveries,
        helpers=len(earlier),
        survivors=[pid for pid in earlier if is_running(pid, folder)],
    )
    if plan.helper:
        _start_helper(plan.helper, helpers)
    return plan, plan.action_of(message.deliveries)


def _start_helper(way, path):
    if way == "system":
        os.system(f"sleep {_HANG_S} & echo $! >>'{path}'")
        return
    pid = subprocess.Popen(["sleep", str(_HANG_S)]).pid if way == "subprocess" else os.fork()
    if not pid:
        time.sleep(_HANG_S)
        os._exit(0)
    _append(path, pid)


def _end(plan, action):
    _record("end", plan)
    if action == "exit":
        os._exit(EXIT_STATUS)
    if action == "kill":
        os.kill(os.getpid(), signal.SIGKILL)
    if action == "raise":
        raise ValueError(f"job {plan.number} failed")
    if action == "reject":
        raise Reject(f"job {plan.number} is invalid")
    if action == "retry":
        raise Retry(RETRY_S, f"job {plan.number} is early")


def _record(event, plan, **fields):
    _append(
        Path(os.environ[VARIABLE], "records"),
        json.dumps(
            {"event": event, "job": plan.number, "process": _PROCESS, "time": time.time(), **fields}
        ),
    )


def _append(path, line):
    with open(path, "ab", buffering=0) as file:
        file.write(f"{line}\n".encode())


_PROCESS = os.getpid(), time.time()  # a pid alone may be reused
