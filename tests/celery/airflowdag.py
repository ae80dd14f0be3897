"""The DAG of long_airflow.py: two stages of parallel tasks without retries, which note each run."""

import os
from pathlib import Path

from airflow.sdk import DAG, task

WIDTH = 3


@task(retries=0)
def note(run_id=None, ti=None):
    with Path(os.environ["AIRFLOW_HOME"], "executions").open("a", encoding="utf-8") as executions:
        executions.write(f"{run_id} {ti.task_id}\n")


with DAG("stages"):
    first_stage = [note() for _ in range(WIDTH)]
    for _ in range(WIDTH):
        first_stage >> note()
