"""The lines and JSON fields of `inspect` about a job, its workflow and its record.

A *workflow* is a job that stores its progress as *steps*. A step may wait for *child* jobs, whose
*parent* the workflow is. `Details` are the facts that are stored about a job apart from its
message. A `Record` describes a finished job. `one_line` escapes control characters.
"""

import time

from raftnet.cli.terminal.text import columns, one_line
from raftnet.client.values.checks import to_bytes
from raftnet.report.finishedjobs import as_text
from raftnet.report.jobtexts import Step, status_text, step_text
from raftnet.report.jsonforms import Object
from raftnet.report.statusview import duration
from raftnet.report.words import counted, shown_name
from raftnet.wire.listings import Listed
from raftnet.workers.activity.history.records import MESSAGE_BYTES, Record
from raftnet.workers.activity.jobdetails import Details


def job_fields(details: Details) -> Object:
    """Return the JSON fields for a job's details, without those that are empty."""
    fields = {
        "steps": details.steps,
        "steps_omitted": details.omitted,
        "held": details.is_held,  # the job waits for the commit of a database transaction
        "parent": details.parent and details.parent._asdict(),
        "progress": details.progress,
    }
    return {name: value for name, value in fields.items() if value}


def job_lines(message: Listed, now_ms: int, details: Details) -> list[str]:
    """Return the lines about a job's parent, progress and steps. An ordinary message has none.

    `now_ms` is by the cluster's clock, like the times of the message.
    """
    unix_now = time.time()  # the times in a workflow's steps are Unix times
    lines = []
    if details.parent:
        lines.append(f"parent: {_job_text(*details.parent)}")
    if details.progress:
        lines.append(f"progress: {details.progress}")
    # A status line is added for a workflow, for a job that is held until a database transaction
    # commits, and for one that no worker could start.
    if details.steps or details.is_held or details.unstarted:
        lines.append(f"job {message.id} {status_text(message, now_ms, details, unix_now)}")
    omitted_step_count = details.omitted
    return [*map(one_line, lines), *step_lines(details.steps, omitted_step_count)]


def record_lines(record: Record, with_sent: bool) -> list[str]:
    """Return a line of tab-separated cells for a finished job, and one for a failure's reason.

    `with_sent` adds when the job was enqueued.
    """
    cells = [str(record.id), record.outcome]
    if record.task:
        cells.append(f"task {record.task}")
    cells.append(f"attempts {record.attempts}")
    if with_sent and record.sent_ms:
        cells.append(f"sent {_local_time(record.sent_ms / 1000)}")
    cells.append(f"ended {_local_time(record.ended_ms / 1000)}")
    cells.append(f"took {duration(round(record.duration_us / 1000))}")
    cells.append(f"by {record.pool}")
    if record.group:
        cells.append(f"group {record.group}")
    if record.size > MESSAGE_BYTES:  # the record has only the start of the body
        cells.append(f"{record.message}...")
    else:
        cells.append(record.message)
    lines = ["\t".join(one_line(as_text(cell)) for cell in cells)]
    if record.reason:
        lines.append(f"    {one_line(as_text(record.reason))}")
    return lines


def step_lines(steps: list[Step], omitted: int) -> list[str]:
    """Return a workflow's steps as an indented table, with each step's children below its row.

    `omitted` is the number of earlier steps that are missing from `steps`.
    """
    now = time.time()
    lines = []
    if omitted:
        lines.append(f"    {counted(omitted, 'earlier step')} not shown")
    rows = [tuple(map(one_line, _step_cells(step, now))) for step in steps]
    if rows:
        for step, line in zip(steps, columns(rows), strict=True):
            lines.append(f"    {line}".rstrip())
            for child in step.get("children", ()):
                name = ""
                if "id" in child:
                    name = f"{child['task']}, {_job_text(child['queue'], child['id'])}"
                parts = [part for part in (name, child["state"], child["reason"]) if part]
                lines.append(8 * " " + ": ".join(parts))
    return list(map(one_line, lines))


def _job_text(queue: str, id: int) -> str:
    return f"job {id} of {shown_name(to_bytes(queue), 255)}"  # 255: the most characters to show


def _local_time(unix_time: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(unix_time))


def _step_cells(step: Step, now: float) -> tuple[str, ...]:
    """Return a step's row: its start time, kind, name, state, duration and description."""
    started = "-"
    if step["started"]:
        started = _local_time(step["started"])
    took = "-"
    if step["seconds"] is not None:
        took = duration(round(1000 * step["seconds"]))
    return started, step["kind"], step["name"], step["state"], took, step_text(step, now)
