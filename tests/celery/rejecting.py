"""The application of shop.py, with a task whose first run ends in its queue's Retrying or Dead."""

from celery import shared_task
from celery.exceptions import Reject

from tests.celery.shop import app, is_first_time, write_note

__all__ = ["app"]


@shared_task(name="reject_once", acks_late=True)
def reject_once(text: str, requeue: bool) -> str:
    if is_first_time(text):
        raise Reject("not now", requeue=requeue)
    write_note(text)
    return text
