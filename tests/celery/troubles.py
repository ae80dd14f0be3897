"""The application of shop.py, with more tasks for the tests of outages and of large messages."""

import base64
import os
import random
import time

from celery import shared_task
from celery.exceptions import Reject

import raftnet
from tests.celery.shop import POLL_S, app, note  # noqa: F401  # `celery -A` looks for `app`


def noise(characters, seed=0):
    """Return a text that compression and base64 together make no shorter."""
    return base64.b64encode(random.Random(seed).randbytes(characters * 3 // 4)).decode()


@shared_task(name="finish", bind=True)
def finish(self, how, gate):
    """Record the id of this process, wait for the gate, and then end in this way."""
    if self.request.retries:
        return "retried"
    note(os.getpid(), gate)
    if how == "raise":
        raise ValueError("the task's own error")
    if how == "retry":
        raise self.retry(countdown=0)
    if how == "hang":
        self.AsyncResult("another task").ready()
        note("hanging", "never")
    return "finished"


@shared_task(name="report_for_ever", bind=True)
def report_for_ever(self):
    while True:
        self.update_state(state="PROGRESS")
        time.sleep(POLL_S)


@shared_task(name="requeue", acks_late=True)
def requeue(gate):
    note("requeuing", gate)
    raise Reject("not now", requeue=True)


@shared_task(name="crash", acks_late=True, reject_on_worker_lost=True)
def crash():
    os._exit(1)


@shared_task(name="measure", bind=True)
def measure(self, text, retry_with=None):
    """Return the length of the text, or of the retry's text."""
    if retry_with is not None:
        raise self.retry(args=[retry_with], kwargs={}, countdown=0)
    return len(text)


@shared_task(name="source")
def source():
    return raftnet.__file__
