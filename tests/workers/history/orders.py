"""An app whose jobs end in each way."""

import time
from typing import TYPE_CHECKING

from raftnet.tasks import App, Reject, astep, current, gather, report, sleep, step

if TYPE_CHECKING:
    from raftnet.tasks import RunningJob

type Order = int | str

app = App("shop")
app.configure(backoff=0)


@app.task(keep=0)
def mail(order: Order) -> None:
    pass


def note_failure(job: RunningJob, reason: str) -> None:
    pass


@app.task(on_failure=note_failure)
def refuse(text: str) -> None:
    raise Reject(text)


@app.task
def succeed_at(attempt: int) -> None:
    if current().attempt < attempt:
        raise OSError("not yet")


@app.task(keep=0)
def ship(order: Order) -> None:
    step("charge", str, "the card's number")
    sleep("cool down", 0)
    gather("mails", [mail.bind("ada"), mail.bind("bob")])
    step("pack", str)


@app.task
async def give_up(step_count: int) -> None:
    for number in range(step_count):
        await astep(f"step {number}", str)
    raise Reject("given up")


@app.task
def hang() -> None:
    step("begin", str)
    report("hanging")
    time.sleep(3600)


@app.task(keep=0)
def pay(order: str) -> None:
    for name in ("reserve", "charge", "confirm"):
        step(name, str, order)
