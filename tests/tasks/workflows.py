"""The app of the workflow tests. Each job reports to the queue that its argument `log` names."""

__lazy_modules__ = ["decimal"]  # `lazy import`, in a form that Python 3.14 can parse

import asyncio
import contextlib
import logging
import os
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Literal
from uuid import UUID, uuid4

from raftnet.tasks import (
    App,
    ChildError,
    JobError,
    Reject,
    Retry,
    agather,
    asleep,
    astep,
    current,
    gather,
    receive,
    sleep,
    step,
    then,
)
from raftnet.tasks.workflows import children

type Amount = Decimal
type Numbers = list[int]
type Fate = Literal["cancelled", "crashes", "expired"]

app = App("shop")
app.configure(backoff="10ms", backoff_max="20ms", delivery_limit=4)
app.configure("shop/other", backoff="10ms", delivery_limit=1)
SHORT = "50ms"


def check_often():
    """The setup of real pools, so that a parent soon notices a child that cannot wake it."""
    children.CHECK_S_MIN = 0.2
    logging.getLogger("raftnet").disabled = True


def note(log, event):
    app.client.queue(log).enqueue(event)
    return event


def is_on(log):
    return app.client.kv_get(f"{log}/on") is not None


@dataclass
class Bill:
    id: UUID
    total: Amount


@app.task
def bill(id: UUID, amounts: list[Amount]) -> Bill:
    return Bill(id, sum(amounts, Decimal(0)))


@app.task
def report(log: str, event: str) -> None:
    note(log, event)


@app.task
def square(number: int) -> Decimal:
    return Decimal(number * number)


@app.task(queue="shop/other")
async def halve(number: int) -> float:
    await asyncio.sleep(0)
    return number / 2


@app.task(retries=2)
def failing(log: str) -> None:
    note(log, f"attempt {current().attempt}")
    raise KeyError("to")


@app.task
def fails_while_on(log: str, number: int) -> int:
    note(log, f"child {number}")
    if is_on(log):
        raise ValueError("switched on")
    return number


@app.task(retries=0)
def asks_for_retries() -> int:
    if current().attempt < 3:
        raise Retry(0.01)
    return current().attempt


@app.task
def rejecting() -> None:
    raise Reject("no such user")


@app.task(queue="shop/other")
def crashing() -> None:
    os._exit(1)


@app.task
def stepping(log: str) -> list[str]:
    """Fails once after its steps, and then sleeps."""
    id, at = step("id", uuid4), step("at", datetime.now, UTC)
    pair = step("pair", lambda: (1, note(log, "pair")))
    total = step("bill", bill, id, [Decimal("1.10")])
    note(log, f"{id!r} {at!r} {pair!r} {total!r} in attempt {current().attempt}")
    pair.append("changed by the task")
    if current().attempt == 1:
        raise OSError("try again")
    sleep("pause", SHORT)
    then(report.bind(log, "follow-up"))
    return [type(each).__name__ for each in (id, at, pair, total.total)]


@app.task
def sleeping(log: str, seconds: float, times: int = 1) -> int:
    for turn in range(times):
        with contextlib.suppress(Exception):
            try:
                sleep(f"pause {turn}", seconds)
            finally:
                note(log, "finally")
    return current().attempt


@app.task
def follows_up_and_fails(log: str) -> None:
    then(report.bind(log, "follow-up"))
    raise Reject("changed my mind")


@app.task
def squares(numbers: Numbers) -> list[Decimal]:
    return gather("squares", (square.bind(number) for number in numbers))


@app.task
async def nested(log: str, rows: list[Numbers]) -> str:
    async def announce() -> str:
        await asyncio.sleep(0.05)
        return note(log, "step")

    found, halves, _, _ = await asyncio.gather(
        agather("rows", [squares.bind(row) for row in rows]),
        agather("halves", [halve.bind(1), halve.bind(3)]),
        asleep("pause", SHORT),
        astep("announce", announce),
    )
    then(report.bind(log, "follow-up"))
    return repr((found, halves))


@app.task
def parent(log: str, errors: bool = False) -> list[str]:
    step("begin", note, log, "begin")
    found = gather("all", [square.bind(2), fails_while_on.bind(log, 1)], errors=errors)
    return [
        f"{each.state}: {each.reason}" if isinstance(each, JobError) else str(each)
        for each in found
    ]


@app.task
def watches(log: str, fate: Fate) -> str:
    child = {
        "cancelled": sleeping.bind(log, 3600),
        "crashes": crashing.bind(),
        "expired": sleeping.using(ttl="300ms").bind(log, 3600),
    }[fate]
    try:
        gather("one", [child])
    except ChildError as error:
        return str(error)
    return "no error"


@app.task
def shrinking(log: str) -> None:
    """Its list of calls is empty in later runs."""
    is_first = app.client.kv_get(f"{log}/on") is None
    app.client.kv_put(f"{log}/on", "")
    gather("left", [square.bind(3)] * is_first)
    if is_first:  # the child was so fast that the job did not have to wait
        raise Retry(0)


@app.task
def wide(log: str, count: int) -> int:
    note(log, "run")
    found = gather("wide", [square.bind(number) for number in range(count)])
    return sum(each == number * number for number, each in enumerate(found))


@app.task
def too_large(log: str, where: str) -> str:
    text = "x" * (1 << 20)
    with contextlib.suppress(Exception):
        if where == "step":
            step("large", str, text)
    note(log, "continued")
    if where == "then":
        then(*[report.bind(log, text[:1000])] * 2100)
    return text if where == "result" else ""


@app.task
def large_step(log: str) -> list[int]:
    def when_on() -> str:
        note(log, "step")
        with app.client.watch(f"{log}/on") as events:
            next(event for event in events if event.type == "put")
        note(log, "returning")
        return "x" * 500_000

    return [len(step("large", when_on)), *map(int, gather("one", [square.bind(3)]))]


@app.task
def order(timeout: float) -> Bill | None:
    with contextlib.suppress(TimeoutError):
        return receive("paid", Bill, timeout=timeout)


@app.task
def returns_early(log: str) -> str:
    if is_on(log):
        return "early"
    for name in "ab":
        step(name, str, name * 600_000)
    return receive("wake")


_loops = set()


@app.task
async def count_loops() -> int:
    _loops.add(asyncio.get_running_loop())
    return len(_loops)


decorated = app.task(name="decorated")(lambda: count_loops())
