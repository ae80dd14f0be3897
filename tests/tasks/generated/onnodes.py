"""Generated workflows in the crash test on real nodes (../long_crash.py).

Faults there take seconds, so these workflows have no race that time decides, and their waits are
short. Their paths begin with "N.g".
"""

import contextlib
import functools
import math
import os
from concurrent.futures import ThreadPoolExecutor

from raftnet.client import JobError
from raftnet.tasks.steps import running
from tests.tasks import crashtasks
from tests.tasks.crashtasks import app
from tests.tasks.generated import programs, reference, verdict
from tests.tasks.generated.durable import Tasks

# A pool that is killed just after a shortcut may leave that job's keys to expire.
_FEATURES = programs.FEATURES - {"shortcuts"}


def root_of(path):
    """Return the path of the generated workflow to which a job belongs, or None."""
    return path.partition(".g")[0] + ".g" if ".g" in path else None


@functools.cache
def _expected(root):
    with ThreadPoolExecutor(1) as thread:  # the caller may be in an event loop
        return thread.submit(
            reference.expected, f"{os.environ[crashtasks.SEED]} {root}", root, _FEATURES, math.inf
        ).result()


class _World:
    wait_scale = 0.0005

    def jobs_of(self, path):
        return _expected(root_of(path)).jobs

    def record(self, event, **fields):
        crashtasks.record(event, running().message, **fields)

    def shuffled(self, calls):
        return crashtasks.chance(running().message.delivery).sample(calls, len(calls))

    def is_unlucky(self, step, failures):
        for number in range(failures):
            with contextlib.suppress(FileExistsError):
                (crashtasks.folder() / "faults" / f"{step} fails {number}").touch(exist_ok=False)
                return True
        return False


_tasks = Tasks(app, _World())


class Generated:
    """Starts the workflows, sends their events, and judges them."""

    def __init__(self):
        self._jobs, self._journals, self._started = {}, {}, set()

    def start(self, number):
        root = f"{number}.g"
        self._journals[root] = []
        (self._jobs[root],) = app.enqueue([_tasks.call(root, 0)])

    def note(self, line):
        """Take a line of the journal, and send the events of a job that has started."""
        root, path = root_of(line["path"]), line["path"]
        self._journals[root].append(line)
        if line["event"] == "run" and path not in self._started:
            self._started.add(path)
            for name in _expected(root).events[path]:
                app.client.queue(line["queue"]).job(line["id"]).send(name, {"event": name})

    def has_unstarted_jobs(self):
        return not all(self._started.issuperset(_expected(root).states) for root in self._jobs)

    def problems(self):
        for root, job in self._jobs.items():
            try:
                result = job.result(0)
            except JobError as error:
                result = error
            yield from verdict.of_effects(_expected(root), self._journals[root], result)

    def may_be_left(self):
        """Return verdict.may_be_left for all workflows."""
        found = [
            verdict.may_be_left(_expected(root), journal)
            for root, journal in self._journals.items()
        ]
        return [set().union(*(each[place] for each in found)) for place in (0, 1)]
