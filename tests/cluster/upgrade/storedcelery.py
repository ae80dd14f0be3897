"""The Celery app whose results and tasks are in stored-9d3394ca-version6.zip. It stands for a
user's program, so it must keep working unchanged. Each run leaves a note in the queue `notes`."""

from celery import Celery

import raftnet.celery  # noqa: F401
from raftnet.client import Client

app = Celery("stored", broker="raftnet://", backend="raftnet://")
app.conf.task_acks_late = True
client = Client()


def note(text):
    client.queue("notes").enqueue(text)


@app.task(name="square")
def square(number):
    note(f"square {number}")
    return number * number


@app.task(name="collect")
def collect(values):
    note("collect")
    return values


@app.task(name="mail")
def mail(name):
    note(f"mail {name}")
    return name


@app.task(name="fail")
def fail():
    note("fail")
    raise KeyError("no such user")
