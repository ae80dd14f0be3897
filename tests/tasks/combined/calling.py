"""Makes the calls of a series, with its database transactions or without."""

import contextlib
from datetime import UTC, datetime, timedelta

from django.db import transaction

from raftnet.tasks.integrations import resultids
from tests.tasks.combined.application import TASKS, app

ROLLED_BACK = "rolled back"  # the path of such calls


def call_all(series, uses_transactions):
    """Return the path and the job's id of each call that is not rolled back, in order."""
    queue = app.client.queue(series.queue)

    def atomic_if(mode):
        if uses_transactions and series.transaction == mode:
            return transaction.atomic()
        return contextlib.nullcontext()

    calls = []
    rolled_back_id = None
    with atomic_if("one for all"), _paused_if("unique" in series.call_options, queue):
        if uses_transactions and series.has_rollback:
            with transaction.atomic():
                rolled_back_id = _call(series, ROLLED_BACK)
                transaction.set_rollback(True)
        for path in series.paths:
            with atomic_if("one for each"):
                calls.append((path, _call(series, path)))
            if series.call_options.keys() & {"dedup", "unique"}:
                calls.append((path, _call(series, path)))
    if rolled_back_id:
        _, left = queue.inspect(1, id=rolled_back_id)
        assert not left, f"a rollback has left its call in the queue: {series}"
        state = queue.job(rolled_back_id).state()
        assert state == "unknown", f"a rollback has left the state {state}: {series}"
    return calls


@contextlib.contextmanager
def _paused_if(condition, queue):
    """A unique call merges only into a job that has not started."""
    if condition:
        queue.configure(paused=True)
    yield
    if condition:
        queue.configure(paused=False)


def _call(series, path):
    options = dict(series.call_options)
    for name in options.keys() & {"at", "run_after"}:
        options[name] = datetime.now(UTC) + timedelta(seconds=options[name])
    if "dedup" in options:  # the other tasks use the same ids
        options["dedup"] = f"order {series.paths.index(path)}"
    for name in options.keys() & {"group", "unique"}:
        options[name] = series.name
    job = TASKS[series.name].using(**options).enqueue(path, "a newer argument")
    if series.is_django:
        return resultids.parse(job.id, [series.queue]).job_id
    return job.id
