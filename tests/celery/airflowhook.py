"""The airflow_local_settings.py of long_airflow.py, which starts a fault at the worst moment.

An election is shorter than the scheduler's pause. So the scheduler itself sends the signal that the
file `fault` asks for, just before its next publish.
"""

import os
from pathlib import Path

from celery import signals


@signals.before_task_publish.connect
def _start_fault(**_arguments):
    home = Path(os.environ["AIRFLOW_HOME"])
    try:
        fault = (home / "fault").rename(home / "started-fault")
    except FileNotFoundError:
        return  # there is none, or another process has started it
    pid, signal_number = fault.read_text("utf-8").split()
    os.kill(int(pid), int(signal_number))
