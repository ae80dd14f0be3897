"""The lines and JSON fields that `inspect --id` adds about a job and its workflow."""

import time

from raftnet.cli.terminal.text import columns, one_line
from raftnet.client.calls.jobdetails import Details
from raftnet.client.values.checks import to_bytes
from raftnet.report.jobtexts import Step, status_text, step_text
from raftnet.report.jsonforms import Object
from raftnet.report.queuefindings import counted, shown_name
from raftnet.report.statusview import duration
from raftnet.wire.listings import Listed


def job_fields(details: Details) -> Object:
    """Return the fields that apply to this job."""
    fields = {"steps": details.steps, "steps_omitted": details.omitted, "held": details.is_held,
              "parent": details.parent and details.parent._asdict(), "progress": details.progress}
    return {name: value for name, value in fields.items() if value}


def job_lines(message: Listed, now_ms: int, details: Details) -> list[str]:
    """Return nothing for an ordinary message."""
    now, lines = time.time(), []
    if details.parent:
        lines.append(f"parent: {_job(*details.parent)}")
    if details.progress:
        lines.append(f"progress: {details.progress}")
    if details.steps or details.is_held or details.unstarted:
        lines.append(f"job {message.id} {status_text(message, now_ms, details, now)}")
    if details.omitted:
        lines.append(f"    {counted(details.omitted, 'earlier step')} not shown")
    rows = [tuple(map(one_line, _cells(step, now))) for step in details.steps]
    for step, line in zip(details.steps, columns(rows) if rows else (), strict=True):
        lines.append(f"    {line}".rstrip())
        for child in step.get("children", ()):
            which = f"{child['task']}, {_job(child['queue'], child['id'])}" if "id" in child else ""
            lines.append(8 * " " + ": ".join(filter(None, (which, child["state"],
                                                           child["reason"]))))
    return list(map(one_line, lines))


def _job(queue: str, id: int) -> str:
    return f"job {id} of {shown_name(to_bytes(queue), 255)}"


def _cells(step: Step, now: float) -> tuple[str, ...]:
    started, seconds = step["started"], step["seconds"]
    return (time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(started)) if started else "-",
            step["kind"], step["name"], step["state"],
            "-" if seconds is None else duration(round(1000 * seconds)), step_text(step, now))
