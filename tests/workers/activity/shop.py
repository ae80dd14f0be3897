"""An app with a task for each kind of incident."""

import time

from raftnet.tasks import App, Reject, Retry, gather, receive, report, sleep, step

MARKUP = '<img src=x onerror=alert(1)>"\\'
HOSTILE = MARKUP + "\x1b[31m\n"
app = App("shop")
app.configure(backoff="10m")
app.configure("shop/slow")


@app.task
def invoice(order: int) -> None:
    raise KeyError("vat") if order else OSError("rare")


@app.task
def poll(with_cause: bool) -> None:
    raise Retry(3600) from (OSError("busy") if with_cause else None)


@app.task
def resize(seconds: float) -> str:
    time.sleep(seconds)
    return "resized"


@app.task(name=HOSTILE)
def hostile(text: str) -> None:
    raise Reject(text)


@app.task(queue="shop/slow")
def export(progress: str) -> None:
    report(progress)
    time.sleep(3600)


@app.task
def take(item: str) -> None:
    if item == "owl":
        raise TimeoutError("the warehouse does not answer")


@app.task
def fulfil(items: list[str]) -> None:
    step("charge", str, HOSTILE)
    gather("reserve-stock", [take.bind(item) for item in items])


@app.task
def remind(_: str) -> None:
    sleep("grace period", "3d")


@app.task
def approve() -> object:
    return receive("approval", timeout="2d")


def plain(message):
    return int(message.text)
