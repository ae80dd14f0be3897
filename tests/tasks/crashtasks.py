"""The app of long_crash.py, and the journal in which its tasks record what they do.

Each job has a path that names its place in a workflow: "7" has the children "7.0" to "7.2". The
root and its first child are flows, and the other children are leaves.
"""

import asyncio
import json
import os
import random
import time
import uuid
from pathlib import Path
from typing import TypedDict

from raftnet.tasks import App, agather, asleep, astep, gather, sleep, step, then
from raftnet.tasks.steps import running


class Tree[Token](TypedDict):
    """The result of a job, with those of its children."""

    path: str
    tokens: list[Token]
    parts: list[Tree[Token]]


type Result = Tree[str]

FOLDER, SEED = "RAFTNET_CRASH_FOLDER", "RAFTNET_CRASH_SEED"  # environment variables
SLEEP_S = 0.2

app = App("shop")
for queue in ("shop", "shop/parts", "shop/notes"):
    app.configure(queue, delivery_limit=0, backoff="50ms", backoff_max="200ms")


def folder():
    return Path(os.environ[FOLDER])


def chance(*subject):
    """Return a generator that depends only on the seed and the subject."""
    return random.Random(repr((os.environ[SEED], subject)))


def record(event, message, **fields):
    """Append a line to the journal. It is one write, so a kill cannot cut it."""
    line = {
        "event": event,
        "path": message.json()["args"][0],
        "id": message.id,
        "delivery": message.delivery,
        **fields,
    }
    with (folder() / "journal").open("ab", buffering=0) as journal:
        journal.write(json.dumps(line).encode() + b"\n")


def is_flow(path):
    return path.split(".")[1:] in ([], ["0"])


def children_of(path):
    return [f"{path}.{place}" for place in range(3 - path.count("."))] if is_flow(path) else []


def steps_of(path):
    return ["first", "last"] if is_flow(path) else ["first"] * (not path.endswith(".2"))


def call_of(path):
    """Return the call of the plain or the async task for this path."""
    tasks = (flow, async_flow) if is_flow(path) else (leaf, async_leaf)
    return chance(path).choice(tasks).bind(path)


def _draw(name: str) -> list:
    """Return a value that no other call returns, and the time."""
    token = uuid.uuid4().hex
    record("call", running().message, step=name, token=token)
    return [token, time.time()]


async def _async_draw(name: str) -> list:
    return _draw(name)


def _seen(name, value):
    record("result", running().message, step=name, token=value[0])
    return value


def _step(name):
    return _seen(name, step(name, _draw, name))


async def _async_step(name):
    return _seen(name, await astep(name, _async_draw, name))


def _begin():
    record("run", running().message)


def _end(path, first, last, parts):
    then(note.bind(f"{path}!", last[0]))
    return {"path": path, "tokens": [first[0], last[0]], "parts": parts}


@app.task
def flow(path: str) -> Result:
    _begin()
    first = _step("first")
    sleep("nap", SLEEP_S)
    record("awake", running().message, after_s=time.time() - first[1])
    parts = gather("parts", map(call_of, children_of(path)))
    return _end(path, first, _step("last"), parts)


@app.task
async def async_flow(path: str) -> Result:
    _begin()
    first = await _async_step("first")
    await asleep("nap", SLEEP_S)
    record("awake", running().message, after_s=time.time() - first[1])
    parts, last = await asyncio.gather(
        agather("parts", map(call_of, children_of(path))), _async_step("last")
    )
    return _end(path, first, last, parts)


@app.task(queue="shop/parts")
def leaf(path: str) -> Result:
    _begin()
    return {"path": path, "tokens": [_step(name)[0] for name in steps_of(path)], "parts": []}


@app.task(queue="shop/parts")
async def async_leaf(path: str) -> Result:
    _begin()
    return {
        "path": path,
        "tokens": [(await _async_step(name))[0] for name in steps_of(path)],
        "parts": [],
    }


@app.task(queue="shop/notes", keep=0)
def note(path: str, token: str) -> None:
    record("run", running().message, token=token)
