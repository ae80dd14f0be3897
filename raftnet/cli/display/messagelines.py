"""The lines that `inspect` prints for one message: the message, then its history.

A message's *history* has an `Event` for each step of its life, such as a failed delivery.
`message.message` is its body. `now_ms` and all other times are by the cluster's clock.

`readable` selects the form for a terminal; otherwise the lines have the fixed form that scripts
parse. `with_sent` adds when the message was enqueued. `duration` formats milliseconds.
"""

from collections.abc import Callable

from raftnet.cli.terminal.text import one_line
from raftnet.client.values.receipts import format_receipt
from raftnet.client.values.units import seconds_text
from raftnet.report.celerycalls import celery_call
from raftnet.report.jsonforms import printable, reason_name
from raftnet.report.tasknames import task_object
from raftnet.wire.listings import Listed
from raftnet.wire.queueresults import Event, Inspected
from raftnet.wire.text.describevalues import describe_name, readable_duration

Duration = Callable[[int], str]  # formats milliseconds


def inspected_lines(
    message: Inspected, now_ms: int, with_sent: bool, readable: bool
) -> list[str | bytes]:
    """Return a message's lines for an `inspect` that does not select by state, id or text.

    Unless `readable`, the body is included byte for byte, without escapes.
    """
    cells = [
        str(message.id),
        *_attribute_cells(message, now_ms, with_sent, _format_seconds, readable),
    ]
    encoded_cells = [cell.encode() for cell in cells] + _origin_and_body(message, readable)
    history = [_event_line(event, now_ms, _format_seconds) for event in message.history]
    return [b"\t".join(encoded_cells), *history]


def listed_lines(
    message: Listed, state: str, now_ms: int, with_sent: bool, readable: bool
) -> list[str | bytes]:
    """Return a message's lines for a listing by state, id or text.

    `state` is the state to show: the message's own, or "dead".

    Control characters are escaped even in a pipe. Otherwise a line break in a body would start a
    new line, and a script could take its first word for a message id and cancel that message.
    """
    duration: Duration = _format_seconds
    if readable:
        duration = _with_units
        # A terminal shows "waiting" for a message that a consumer has released with a delay.
        is_shown_as_dead = state != message.state
        if message.waiting and not is_shown_as_dead:
            state = "waiting"
    cells = [str(message.id), state]
    cells += _attribute_cells(message, now_ms, with_sent, duration, readable)

    time_left = duration(max(message.due_ms - now_ms, 0))  # until its delay or its lease ends
    if message.state == "delayed":
        # A workflow is a task that can wait, as for an event. When its delay ends, it only checks
        # whether the wait is over. `task_object` is empty unless the body names a task.
        is_workflow = state == "waiting" and task_object(message.message)
        if is_workflow:
            cells.append(f"next check in {time_left}")
        else:
            cells.append(f"due in {time_left}")
    elif message.state == "leased":
        cells += [
            f"receipt {format_receipt(message.id, message.delivery)}",
            f"held {duration(now_ms - message.taken_ms)}",
            f"lease ends in {time_left}",
        ]
        if message.consumer:
            cells.append(f"by {_escaped(message.consumer)}")
    cells += map(_escaped, _origin_and_body(message, readable))
    history = [_escaped(_event_line(event, now_ms, duration)) for event in message.history]
    return ["\t".join(cells), *history]


def celery_lines(message: Listed) -> list[str]:
    """Return the lines that --id adds on a terminal, if the message is a Celery task's call."""
    call = celery_call(message.message)
    if call is None:
        return []
    lines = []
    if call.task_id:
        lines.append(f"Celery task id: {call.task_id}")
    lines.append(f"stored message: {_escaped(message.message)}")
    return lines


def traceback_lines(example: dict[str, str]) -> list[str]:
    """Return a stored traceback, indented below its label."""
    lines = example["text"].rstrip().expandtabs().split("\n")
    return [
        one_line(f"example traceback for {example['failure']}, possibly of another message:"),
        *(f"    {one_line(line)}".rstrip() for line in lines),
    ]


def _attribute_cells(
    message: Inspected, now_ms: int, with_sent: bool, duration: Duration, readable: bool
) -> list[str]:
    """Return the cells for the message's task, priority, deliveries, age, expiry and group."""
    cells = []
    if readable:
        task = _task_name(message)
        if task:
            cells.append(f"task {one_line(task)}")
    cells += [f"priority {message.priority}", f"deliveries {message.deliveries}"]
    if with_sent and message.sent_ms:
        cells.append(f"sent {duration(now_ms - message.sent_ms)} ago")
    if message.expires_ms:
        cells.append(f"expires in {duration(max(message.expires_ms - now_ms, 0))}")
    if message.group:
        cells.append(f"group {describe_name(message.group)}")
    return cells


def _task_name(message: Inspected) -> str | None:
    """Return the name of the Celery or raftnet task that the message calls, if it calls one."""
    call = celery_call(message.message)
    if call is not None:
        return call.task
    return task_object(message.message).get("task")


def _origin_and_body(message: Inspected, readable: bool) -> list[bytes]:
    """Return the last cells: the queue that a dead letter came from, and the body.

    A terminal shows a Celery message's call instead of its JSON.
    """
    body = message.message
    if readable:
        call = celery_call(body)
        if call is not None:
            body = call.text.encode()
    if message.origin:
        return [b"from " + message.origin, body]
    return [body]


def _event_line(event: Event, now_ms: int, duration: Duration) -> bytes:
    """Return the line for one event in a message's history, such as a failed delivery.

    `event.index` is the Raft log entry of the event. `taken_ms` is when the delivery began, or 0.
    """
    line = f"    {reason_name(event)} {duration(now_ms - event.ended_ms)} ago, entry {event.index}"
    if event.deliveries:
        line += f", delivery {event.deliveries}"
    if event.taken_ms:
        line += f", held {duration(event.ended_ms - event.taken_ms)}"
    data = line.encode()
    if event.consumer:
        data += b", by " + event.consumer
    if event.text:
        data += b": " + event.text
    return data


def _escaped(data: bytes) -> str:
    return one_line(printable(data))


def _format_seconds(ms: int) -> str:
    return f"{seconds_text(ms)} s"


def _with_units(ms: int) -> str:
    """Format a duration as 250ms or 1h30m. Above one second, it is rounded to whole seconds."""
    if ms > 1_000:
        return readable_duration(round(ms, -3))
    return readable_duration(max(ms, 0))
