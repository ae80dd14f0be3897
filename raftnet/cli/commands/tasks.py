"""The commands `tasks` and `groups`, which show what runs in queues and what fills them.

The *figures* are the statistics that worker pools publish about their tasks and running jobs. A row
of a table is a dict, keyed by column.

`perform(client, lambda ...)` runs the requests of an operation, and returns its result. The flag
`readable` is true if stdout is a terminal and --json is not given.
"""

import argparse

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import QUEUE, Commands, Section, argument, one_of
from raftnet.cli.exitstatus import DONE, NOTHING_THERE
from raftnet.cli.output import Output
from raftnet.cli.terminal.text import one_line
from raftnet.client.client import Client
from raftnet.client.internal.running import perform
from raftnet.client.values.checks import queue_name, to_bytes
from raftnet.report import taskviews
from raftnet.report.jsonforms import Object, printable, text_object
from raftnet.report.statusview import duration
from raftnet.wire.surveys import GROUPS_MAX
from raftnet.workers.activity.figures import surveys

COMMANDS = Commands()
# The column that each value of --sort stands for.
_ORDERS = {
    "rate": "per_minute",
    "done": "done",
    "failed": "failed",
    "median": "median_s",
    "p95": "p95_s",
}
# The columns of `tasks`, `tasks --running` and `tasks --pools`.
_TASKS = ("queue", "task", "per_minute", "running", "done", "failed", "median_s", "p95_s", "reason")
_RUNNING = ("queue", "id", "task", "attempt", "pool", "seconds", "state", "progress")
_POOLS = ("name", "state", "processes", "concurrency", "busy", "queues")
_TIMES = {"median_s": "MEDIAN", "p95_s": "P95", "seconds": "TIME"}
_TITLES = _TIMES | {"per_minute": "PER MIN", "task_id": "CELERY ID"}


@COMMANDS.add(
    "tasks",
    (Section.JOBS, 0, "show slow and failing tasks, or the running jobs"),
    "Show the figures of each task, summed over the worker pools of the last hour: the attempts of "
    "the last minute, the running, done and failed attempts, the median and 95th percentile of "
    "their durations, and the commonest recent reason for a failure. Pools that run an app, and "
    "Celery workers, publish these figures every few seconds. Anything that is missing is reported "
    "on stderr. Exits with status 3 if there is nothing to show.",
    argument(
        "-q",
        "--queue",
        metavar="QUEUE",
        type=kinds.queue,
        help="show only this queue (default: all queues)",
    ),
    one_of(
        argument(
            "--sort",
            metavar="COLUMN",
            type=str.lower,
            choices=tuple(_ORDERS),
            help=f"sort by one of {', '.join(_ORDERS)}, the largest first (default: by "
            "queue and name)",
        ),
        argument(
            "--running",
            action="store_true",
            help="list the running jobs, each with its "
            "pool, time, reported progress and, unless piped, arguments; "
            "`cancel --running` stops one, unless it is Celery's",
        ),
        argument("--pools", action="store_true", help="list the worker pools"),
    ),
    stray_word="queue",  # the error for an unexpected argument suggests -q
    examples=("tasks", "tasks --sort p95", "tasks -q jobs --running"),
)
def tasks(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print a table of the tasks, or of the running jobs (--running) or the pools (--pools).

    An *app* is a set of tasks, which `work MODULE:APP` runs in a pool. Only the column PER MIN is
    about the last minute. A running job's TIME is how long it has been running.
    """
    queues = []  # an empty list selects all queues
    if arguments.queue:
        queues = [queue_name(arguments.queue)]
    figures = perform(client, lambda caller: surveys.figures(caller, queues, client.timeout_s))

    columns: tuple[str, ...] = _TASKS
    if arguments.running:
        columns = _RUNNING
        rows = taskviews.running_rows(figures)
        perform(client, lambda _: taskviews.add_progress(rows))
        if output.readable or output.as_json:  # scripts rely on the columns of piped output
            columns += ("arguments",)
            perform(client, lambda _: taskviews.add_arguments(rows))
            if any(row["celery"] for row in rows):
                columns += ("task_id",)
    elif arguments.pools:
        columns = _POOLS
        rows = []
        for pool in figures.pools():
            pool_queues = list(map(_printable_name, pool.queues))
            running_ids = [job.id for job in pool.running]
            rows.append(vars(pool) | {"queues": pool_queues, "running": running_ids})
    else:
        rows = taskviews.task_rows(figures)
        if arguments.sort:
            sort_column = _ORDERS[arguments.sort]
            rows.sort(key=lambda row: -(row[sort_column] or 0))  # the largest first
    for index, row in enumerate(rows):
        if "queue" in row:
            rows[index] = row | {"queue": _printable_name(row["queue"])}

    if figures.records:  # there is one record for each pool and queue
        empty_text = "no pool has reported a job"
    else:
        empty_text = "no pool has run an app in the last hour: start one with `work MODULE:APP`"
    status = _print_rows(rows, columns, output, empty_text)
    for warning in taskviews.missing(figures):  # the reasons why the figures may be incomplete
        output.say(warning)
    return status


@COMMANDS.add(
    "groups",
    (Section.QUEUES, 12, "list a queue's largest groups"),
    f"List the {GROUPS_MAX} largest groups of a queue, each with its number of messages in all "
    "states. `inspect --group` lists the messages of a group, and `cancel --group` removes them. "
    "Exits with status 3 if no message has a group.",
    QUEUE,
    stray_word="queue",  # the error for an unexpected argument suggests -q
    examples=("groups -q jobs",),
)
def groups(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print the message groups of a queue that have the most messages, with their counts."""
    name = queue_name(arguments.queue)
    leader = perform(client, lambda caller: surveys.leader_of(caller, name))
    largest = perform(client, lambda _: surveys.largest_groups(leader, name))
    rows = [text_object("group", group) | {"messages": count} for group, count in largest]
    empty_text = f"no message in queue {arguments.queue!r} has a group"
    return _print_rows(rows, ("group", "messages"), output, empty_text)


def _printable_name(queue: str) -> str:
    return printable(to_bytes(queue))


def _print_rows(
    rows: list[Object], columns: tuple[str, ...], output: Output, empty_text: str
) -> int:
    """Print the rows as JSON, or as a table with these columns. Return the exit status.

    If there are no rows, say `empty_text` on stderr, unless a script may be reading.
    """
    if output.as_json:
        output.document(rows)
    else:
        titles = tuple(_TITLES.get(column, column.upper()) for column in columns)
        table = []
        for row in rows:
            table.append(tuple(_cell(column, row[column], output.readable) for column in columns))
        output.table(titles, table)
    if rows:
        return DONE
    if output.for_people:  # like `readable`, but stderr must be a terminal too
        output.say(empty_text)
    return NOTHING_THERE


def _cell(column: str, value: object, readable: bool) -> str:
    """Format one value of a table. If `readable`, a time in seconds gets a suitable unit."""
    if readable and column in _TIMES and isinstance(value, float):
        if value < 1:
            return f"{1000 * value:.3g} ms"
        if value < 60:
            return f"{value:.3g} s"
        return duration(round(1000 * value))
    if value is None:
        return "-"
    if isinstance(value, list):
        value = ",".join(value)
    return one_line(str(value)) or "-"
