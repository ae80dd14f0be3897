"""A Celery application. SILENT_QUEUE names its queue, and SILENT_NOTES the file of its task."""

import os

from celery import Celery

import raftnet.celery  # noqa: F401
from tests.cluster.silent.jobs import PREFIX

app = Celery("silent", broker="raftnet://", backend="raftnet://")
app.conf.update(
    task_default_queue=os.environ["SILENT_QUEUE"],
    task_acks_late=True,
    broker_transport_options={"global_keyprefix": PREFIX},
    broker_connection_retry_on_startup=True,
)


@app.task
def note(mark):
    with open(os.environ["SILENT_NOTES"], "a", encoding="utf-8") as notes:
        notes.write(f"{mark}\n")
    return mark
