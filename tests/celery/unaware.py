"""The application of long_url.py. It has no settings, and never imports raftnet.

A worker writes reports into its current directory. They show what raftnet's modules know of it.
"""

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from celery import Celery, signals

app = Celery("unaware")


def workerprocess():
    return sys.modules["raftnet.celery.workerprocess"]


def write_report(name, report):
    draft = Path(f"{name}.draft")
    draft.write_text(json.dumps(report), "utf-8")
    draft.rename(name)


@app.task(name="outlasts_outages")
def outlasts_outages():
    """Ask in another thread, which is in no task."""
    with ThreadPoolExecutor(1) as threads:
        return threads.submit(workerprocess().must_outlast_outages).result()


def report_on_main_process(sender, **_arguments):
    backend_url = None
    if app.conf.result_backend:
        backend_url = "raftnet://" + ",".join(app.backend._client.servers)
    write_report(
        "main.json",
        {
            "is_main_process": workerprocess().is_main_process(),
            "mingles": any(step.alias == "Mingle" for step in sender.steps),
            "backend": backend_url,
        },
    )


def report_on_pool_process(**_arguments):
    write_report("pool.json", workerprocess().must_outlast_outages())


class Worker(app.Worker):
    def on_start(self):
        """Connect the reports last, so that they follow raftnet's receivers of the same signals."""
        super().on_start()
        signals.worker_ready.connect(report_on_main_process)
        signals.worker_process_init.connect(report_on_pool_process)


app.Worker = Worker
