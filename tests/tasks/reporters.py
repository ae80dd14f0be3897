"""The app of test_leftovers.py. A job's first attempt reports its process id, and hangs."""

import os
import threading

from raftnet.tasks import App, current, report

app = App("jobs")


@app.task
def killed_once():
    if current().attempt == 1:
        report(os.getpid())
        threading.Event().wait()
