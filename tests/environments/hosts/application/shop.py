"""A WSGI application that uses a Client, an App, Django's task backend and a Celery producer.

`GET /ACTION/MARK` runs one action. The mark is a unique word, which the action stores. The answer
is a JSON object with the action's result or error, and with facts about the process.
"""

import json
import os
import time
import uuid
from typing import TYPE_CHECKING

import django
from celery import Celery
from django.conf import settings

import raftnet
import raftnet.celery

if TYPE_CHECKING:
    from wsgiref.types import StartResponse, WSGIEnvironment

type Mark = str

assert not raftnet.IS_CHECKOUT, "the test must use raftnet as pip installs it"

TTL_S = 30
HOLD_S = 0.005

settings.configure(
    TASKS={"default": {"BACKEND": "raftnet.tasks.django.Backend", "QUEUES": ["shop.django"]}},
)
django.setup()

from django.tasks import task  # it reads the settings

client = raftnet.Client()
app = raftnet.App("shop.app")
celery = Celery("shop", broker="raftnet://", backend="raftnet://")
celery.conf.broker_transport_options = {"global_keyprefix": "shop.celery/"}


@app.task
def app_task(mark: Mark) -> None:
    pass


@task(queue_name="shop.django")
def django_task(mark: Mark) -> None:
    pass


@celery.task
def celery_task(mark: Mark) -> None:
    pass


def send_by_client(mark):
    client.queue("shop.client").enqueue(mark)


def send_by_app(mark):
    app_task.enqueue(mark)


def send_by_django(mark):
    django_task.enqueue(mark)


def send_by_celery(mark):
    celery_task.delay(mark)


def read(mark):
    client.kv_put(f"shop.{mark}", mark)
    return client.kv_get(f"shop.{mark}").text


def read_by_consume(mark):
    queue = client.queue(f"shop.{mark}")
    queue.enqueue(mark)
    texts = [message.text for message in queue.consume(wait_s=0, auto_ack=True)]
    queue.delete()
    return " ".join(texts)


def lock(_mark):
    """Return when the lock was held, by a clock that all processes share."""
    with client.lock("shop.lock", ttl_s=TTL_S) as held:
        start = time.monotonic()
        time.sleep(HOLD_S)
        return {"start": start, "end": time.monotonic(), "number": held.number}


def keep(mark):
    """Take a lock, and keep it after the request."""
    client.leadership(f"shop.{mark}", ttl_s=TTL_S).acquire()


def hang(_mark):
    """Wait in a call until uWSGI kills this worker."""
    import uwsgi

    uwsgi.set_user_harakiri(1)
    client.queue("shop.empty").dequeue(wait_s=300)


SENDERS = (send_by_client, send_by_app, send_by_django, send_by_celery)
ACTIONS = {
    action.__name__: action for action in (*SENDERS, read, read_by_consume, lock, keep, hang)
}


def answer(result=None, error=None):
    """Return the body of a response."""
    return json.dumps(
        {
            "result": result,
            "error": error,
            "pid": os.getpid(),
            "import_mark": IMPORT_MARK,
            "holds_inherited_lock": import_lock.held and os.getpid() != IMPORT_PID,
        }
    ).encode()


def wsgi(environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
    _, action, mark = environ["PATH_INFO"].split("/")
    try:
        body = answer(result=ACTIONS[action](mark))
    except Exception as error:  # noqa: BLE001  # the test judges it
        body = answer(error=repr(error))
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]


# A server that forks after the import copies these connections, sessions and the lock.
IMPORT_PID = os.getpid()
IMPORT_MARK = f"mark-import-{uuid.uuid4().hex}"
for send in SENDERS:
    send(f"{IMPORT_MARK}-{send.__name__}")
import_lock = client.leadership(f"shop.{IMPORT_MARK}", ttl_s=TTL_S)
import_lock.acquire()
if "NO_IMPORT_LOCK" in os.environ:
    import_lock.release()
