"""The files and variables that the test shares with its workers.

This module is also the `world` of generated workflows (../generated/durable.py).
"""

import contextlib
import functools
import json
import math
import os
import random
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raftnet import VERSION
from raftnet.tasks.steps import running
from tests.tasks.generated import programs, reference

PLAN, FOLDER, OLDER_CODE = "COMBINED_PLAN", "COMBINED_FOLDER", "COMBINED_OLDER_CODE"
CHILD = " child "  # is in the path of each child of a drawn action
wait_scale = 0.0002
# The reference knows no limit on retries, and a shortcut needs memory that all workers share.
_FEATURES = programs.FEATURES - {"flaky", "shortcuts"}


def file(name):
    return Path(os.environ[FOLDER], name)


def record(event, **fields):
    """Append a line about the running job to the journal."""
    run = running()
    job = run.job
    line = {
        "event": event,
        "path": job.args[0],
        "id": job.id,
        "queue": job.queue,
        "delivery": run.message.delivery,
        "attempt": job.attempt,
        "version": VERSION,
        **fields,
    }
    with file("journal").open("a") as journal:
        journal.write(json.dumps(line) + "\n")


def is_unlucky(step, failures):
    """Return True for the first calls with this step."""
    for number in range(failures):
        with contextlib.suppress(FileExistsError):
            file(f"{step} fails {number}").touch(exist_ok=False)
            return True
    return False


def root_of(path):
    """Return the path of the generated workflow to which a job belongs, or None."""
    start, suffix, _ = path.partition(".g")
    return start + suffix if suffix else None


@functools.cache
def expected(root):
    with ThreadPoolExecutor(1) as thread:  # the caller may be in an event loop
        return thread.submit(
            reference.expected, f"{os.environ[PLAN]} {root}", root, _FEATURES, math.inf
        ).result()


def jobs_of(path):
    return expected(root_of(path)).jobs


def shuffled(calls):
    return random.Random(running().message.delivery).sample(calls, len(calls))
