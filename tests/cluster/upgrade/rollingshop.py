"""A user's application for long_rolling.py, which runs it with the last release and with today's
raftnet. As a program, it is the producer. Needs Celery.

Each job leaves a note in the queue `notes`, with its kind, its number and raftnet's version.
"""

import itertools
import select
import sys
import threading

from celery import Celery

import raftnet.celery
from raftnet.tasks import App, step

REST_S = 0.01

app = App("shop")
celery = Celery("shop", broker="raftnet://", backend="raftnet://")
celery.conf.task_acks_late = True
client = raftnet.Client()


def note(kind, number):
    client.queue("notes").enqueue(f"{kind} {number} {raftnet.VERSION}")


@app.task
def order(number: int) -> int:
    step("note", note, "task", number)
    return number


@celery.task(name="mail")
def mail(number):
    note("celery", number)
    return number


def consume(queue):
    for message in client.queue(queue).consume():
        note(queue, message.text)
        message.ack()


def produce():
    """Send one job of each kind for each number, until stdin ends. Print how many numbers were
    sent, after checking every result."""
    for queue in ("plain", "http"):
        threading.Thread(target=consume, args=(queue,), daemon=True).start()
    jobs = []
    for number in itertools.count():
        if select.select([sys.stdin], [], [], REST_S)[0]:
            break
        client.queue("plain").enqueue(str(number))
        jobs.append((order.enqueue(number), mail.delay(number)))
    for number, (job, celery_result) in enumerate(jobs):
        assert job.result(120) == number
        assert celery_result.get(120) == number
    print(len(jobs), flush=True)
    threading.Event().wait()  # the consumers continue until the test ends


if __name__ == "__main__":
    produce()
