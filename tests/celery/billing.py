"""The application of shop.py, with tasks that end in each of the ways that Celery has."""

import os
import signal
import time
from typing import TYPE_CHECKING

from celery import shared_task
from celery.exceptions import Ignore, Reject

from tests.celery.shop import app, is_first_time

if TYPE_CHECKING:
    from celery import Task

__all__ = ["app"]

FOR_EVER_S = 3600


@shared_task(name="charge")
def charge(number: int) -> None:
    raise KeyError(f"customer {number}")


@shared_task(name="mail", autoretry_for=(OSError,), max_retries=None, default_retry_delay=0.1)
def mail():
    raise OSError("no route")


@shared_task(name="fetch", bind=True, max_retries=1)
def fetch(self: Task) -> None:
    """Retries without passing the exception to Celery, and then fails."""
    try:
        raise TimeoutError("too slow")
    except TimeoutError:
        raise self.retry(countdown=0)


@shared_task(name="skip")
def skip():
    raise Ignore


@shared_task(name="postpone", acks_late=True, bind=True)
def postpone(self: Task) -> None:
    if is_first_time(self.request.id):
        raise Reject("not now", requeue=True)


@shared_task(name="hang")
def hang():
    time.sleep(FOR_EVER_S)


@shared_task(name="crash")
def crash():
    os.kill(os.getpid(), signal.SIGKILL)


@shared_task(name="nap")
def nap(seconds: float) -> None:
    time.sleep(seconds)
