"""The table of the keys that raftnet itself writes."""

from typing import NamedTuple

from raftnet.wire import reservedkeys as keys
from tools.lookup import markdown


class _Row(NamedTuple):
    """How the manual shows a family of keys."""

    owner: str
    name: str
    contents: str


_ROWS = {
    keys.RESULT: _Row("QUEUE", "ID", "a job's state and result"),
    keys.DJANGO_RECORD: _Row("QUEUE", "ID", "the record of a Django task"),
    keys.PROGRESS: _Row("QUEUE", "ID", "the progress that a job has reported"),
    keys.STEPS: _Row(
        "QUEUE", "ID", "a workflow's stored steps, or a job's count of `Retry` exceptions"
    ),
    keys.EVENTS: _Row("QUEUE", "ID", "a workflow's events"),
    keys.AWAITED: _Row("QUEUE", "ID", "the parent that this job must wake"),
    keys.STOP: _Row("QUEUE", "ID", "a request to cancel a running job"),
    keys.STOPPED: _Row("QUEUE", "ID", "marks a job that was cancelled in the last hour"),
    keys.UNSTARTED: _Row("QUEUE", "ID", "the number of times that no worker could start a job"),
    keys.HELD: _Row("QUEUE", "RANDOM", "marks calls that wait for a database commit"),
    keys.UNIQUE: _Row("QUEUE", "DIGEST", "the newest job of a unique call"),
    keys.TICKS: _Row("QUEUE", "DIGEST", "the tick up to which a schedule skips"),
    keys.TRACEBACKS: _Row("QUEUE", "HASH", "a traceback"),
    keys.POOL_FIGURES: _Row("QUEUE", "RANDOM", "a worker pool's figures"),
    keys.HISTORY: _Row("QUEUE", "OFFSET", "records of finished jobs"),
    keys.IMPORT_POSITION: _Row("QUEUE", "DIGEST", "the position of an import"),
    keys.SQS_QUEUE: _Row("QUEUE", "", "the attributes and tags of an SQS queue"),
    keys.SQS_MOVES: _Row("QUEUE", "", "SQS's moves of dead letters"),
    keys.DECLARED_SCHEDULES: _Row("APP", "", "the queues that have the app's declared schedules"),
    keys.RUNTIME_SCHEDULE: _Row("APP", "DIGEST", "the queue of a schedule of `app.set_schedule`"),
    keys.CELERY_RESULT: _Row("celery", "NAME", "the result of a Celery task, by its id"),
    keys.CELERY_GROUP: _Row("celery", "NAME", "a saved group of Celery"),
    keys.CELERY_CHORD: _Row("celery", "NAME", "the members of a Celery chord that have ended"),
    keys.CELERY_REVOKED: _Row(
        "celery", "NAME", "marks a Celery task that was revoked in the last 31 days"
    ),
    keys.CELERY_BINDING: _Row("celery", "NAME", "Celery's bindings of queues to an exchange"),
}
_KEPT = {
    keys.Protection.NEVER: "no",
    keys.Protection.ALWAYS: "always",
    keys.Protection.WHILE_NEEDED: "while needed",
}


def part(_name: str, _previous: str) -> str:
    """Return a table with a row for each family. A new family needs an entry in `_ROWS`."""
    rows = []
    for family in keys.FAMILIES:
        row = _ROWS[family]
        key = family.key(row.owner, row.name)
        rows.append((f"`{key}`", row.contents, _KEPT[family.protection]))
    rows.append((f"`{keys.ZATT_PREFIX.decode()}NAME`", "an item of zatt's dictionary", "no"))
    return markdown.table(("key", "contents", "kept"), rows)
