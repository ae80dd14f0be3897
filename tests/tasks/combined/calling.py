"""Makes the calls of a series, with its database transactions or without."""

import contextlib
from datetime import UTC, datetime, timedelta

from django.db import transaction

from tests.tasks.combined.application import TASKS, app

ROLLED_BACK = "rolled back"  # the path of such calls


def call_all(series, uses_transactions):
    """Return the id of each call's job, by its path."""

    def atomic_if(mode):
        if uses_transactions and series.transaction == mode:
            return transaction.atomic()
        return contextlib.nullcontext()

    if uses_transactions and series.has_rollback:
        with transaction.atomic():
            id = _call(series, ROLLED_BACK)
            transaction.set_rollback(True)
        app.client.queue(series.queue).promote(id)
    ids = {}
    with atomic_if("one for all"):
        for path in series.paths:
            with atomic_if("one for each"):
                ids[path] = _call(series, path)
            if "dedup" in series.call_options:
                _call(series, path)
    return ids


def _call(series, path):
    options = dict(series.call_options)
    for name in options.keys() & {"at", "run_after"}:
        options[name] = datetime.now(UTC) + timedelta(seconds=options[name])
    for name in options.keys() & {"dedup", "unique"}:
        options[name] = path
    if "group" in options:
        options["group"] = series.name
    job = TASKS[series.name].using(**options).enqueue(path, "a newer argument")
    return int(str(job.id).rpartition(":")[2])
