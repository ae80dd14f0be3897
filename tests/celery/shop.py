"""The Celery application of these tests. SHOP_SETTINGS has a worker's settings, as JSON.

Tasks record their runs in the file that the setting `shop_notes` names, so that the records do not
depend on the cluster.
"""

import json
import os
import signal
import time
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from celery import Celery, chord, current_app, current_task, shared_task, signals, signature
from celery.exceptions import Reject
from kombu import Exchange, Queue
from kombu.common import Broadcast

import raftnet.celery  # noqa: F401

if TYPE_CHECKING:
    from celery.app.task import Task
    from celery.canvas import Signature

type Gate = str | None  # the name of a file that a task waits for

POLL_S = 0.02
QUEUES = [
    Queue("celery", routing_key="celery"),
    Queue("other", Exchange("work"), routing_key="work.other"),
    Queue("mail", Exchange("news", "topic"), routing_key="*.mail"),
    Queue("audit", Exchange("news", "topic"), routing_key="#"),
    Queue("left", Exchange("both", "fanout")),
    Queue("right", Exchange("both", "fanout")),
    Broadcast("everyone"),
]


def make_app(settings):
    new_app = Celery("shop")
    new_app.conf.update(task_queues=QUEUES, broker_connection_retry_on_startup=True)
    new_app.conf.update(settings)
    return new_app


app = make_app(json.loads(os.environ.get("SHOP_SETTINGS", "{}")))


def write_note(text):
    with open(current_app.conf.shop_notes, "a", encoding="utf-8") as notes:
        notes.write(f"{text}\n")


def file_beside_notes(name):
    return Path(current_app.conf.shop_notes).with_name(name)


def wait_for_gate(gate):
    while gate and not file_beside_notes(gate).exists():
        time.sleep(POLL_S)


def is_first_time(name):
    try:
        file_beside_notes(name).touch(exist_ok=False)
    except FileExistsError:
        return False
    return True


@shared_task(name="add")
def add(x: int, y: int) -> int:
    return x + y


@shared_task(name="echo")
def echo[T](value: T) -> T:
    return value


@shared_task(name="now")
def now():
    return time.time()


@shared_task(name="fail")
def fail(*_arguments, size=1):
    raise ValueError("x" * size)


@shared_task(name="large")
def large(size):
    return "x" * size


@shared_task(name="note")
def note[T](text: T, gate: Gate = None) -> T:
    """Record a run. With `gate`, then wait until a file of that name exists."""
    write_note(text)
    wait_for_gate(gate)
    return text


@shared_task(name="late_note", acks_late=True)
def late_note[T](text: T, gate: Gate = None) -> T:
    return note(text, gate)


class Run(NamedTuple):
    name: str
    is_redelivered: bool


def _record_run(name):
    is_redelivered = current_task.request.delivery_info["redelivered"]
    write_note(json.dumps(Run(name, is_redelivered)._asdict()))
    time.sleep(POLL_S)  # so that a kill is likely to interrupt a task


@shared_task(name="record")
def record(name: str, gate: Gate) -> str:
    _record_run(name)
    wait_for_gate(gate)
    return name


@shared_task(name="record_body")
def record_body(values, name):
    _record_run(name)
    return values


@shared_task(name="collect")
def collect[T](values: list[T], text: str) -> list[T]:
    write_note(text)
    return values


@shared_task(name="third_time_lucky", bind=True)
def third_time_lucky(self: Task) -> int:
    if self.request.retries < 2:
        raise self.retry(countdown=0.1)
    return self.request.retries


@shared_task(name="note_and_retry", bind=True)
def note_and_retry(self: Task, text: str, countdown: float, revoke: bool = False) -> None:
    """Record two attempts. With `revoke`, the task is revoked during the first one."""
    write_note(f"{text} {self.request.retries}")
    if revoke:
        current_app.control.revoke(self.request.id)
    if not self.request.retries:
        raise self.retry(countdown=countdown)


@shared_task(name="send")
def send(task: Signature) -> None:
    signature(task).delay()


@shared_task(name="become", bind=True)
def become(self: Task, task: Signature) -> object:
    return self.replace(signature(task))


@shared_task(name="progress", bind=True)
def progress(self: Task, gate: Gate) -> str:
    self.update_state(state="PROGRESS", meta={"done": 1})
    return note("started", gate)


@shared_task(name="refuse", acks_late=True, bind=True)
def refuse(self: Task, requeue: bool) -> str:
    if self.request.delivery_info["redelivered"]:
        return "redelivered"
    raise Reject("not now", requeue=requeue)


@shared_task(name="fan_out", bind=True)
def fan_out(self: Task, count: int) -> object:
    return self.replace(chord([echo.s(number) for number in range(count)], echo.s()))


@shared_task(name="recruit", bind=True)
def recruit(self: Task) -> str:
    self.add_to_chord(echo.s("recruit"))
    return "recruiter"


@shared_task(name="states_of")
def states_of(task_ids):
    return [current_app.AsyncResult(task_id).state for task_id in task_ids]


def _die_once(moment, body):
    """kill -9 this process when it first publishes a chord's body that asks for that."""
    arguments = body[0]
    if arguments and arguments[-1] == moment and is_first_time(moment):
        os.kill(os.getpid(), signal.SIGKILL)


@signals.before_task_publish.connect
def _before_publish(body, **_arguments):
    _die_once("die before the publish", body)


@signals.after_task_publish.connect
def _after_publish(body, **_arguments):
    _die_once("die after the publish", body)
