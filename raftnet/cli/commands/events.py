"""The command `send`, which sends an event to a workflow.

A *workflow* is a job that stores its progress in steps, and that can wait. One kind of wait is
`receive`, which ends when a named *event* arrives. A `JobKeys` identifies a job by queue and id.
`output.say` prints a line on stderr, and `output.last` is printed there after everything else.
"""

import argparse
import contextlib
import time

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import QUEUE, Commands, Section, argument
from raftnet.cli.commands.keys import value_given
from raftnet.cli.exitstatus import DONE, REFUSED
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.client.internal.running import perform
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.timelines import excerpt
from raftnet.errors import MalformedError, NoAnswerError, RaftnetError
from raftnet.input.bounded import InputLimit
from raftnet.input.jsonbounds import VALUE_LEVELS_MAX, JsonLimitError
from raftnet.input.jsontext import read_json
from raftnet.input.quoting import queue_option
from raftnet.limits import WireConfig
from raftnet.report.jobtexts import waits_text
from raftnet.wire.reservedkeys import JobKeys
from raftnet.workers.activity.jobdetails import waits_of

COMMANDS = Commands()
_VALUE_LIMIT = InputLimit(
    WireConfig().message_bytes_max, "an event", "store the data elsewhere, and send its name"
)


@COMMANDS.add(
    "send",
    (Section.JOBS, 8, "send an event to a waiting workflow"),
    "Send an event to a workflow, whose `receive` returns the event's value. The event is stored, "
    "so you can send it before the job waits for it. Exits with status 1 if the job is not in the "
    "queue, already has an event with this name, or has stopped waiting for it. To add a message "
    "to a queue, use enqueue.",
    QUEUE,
    argument("id", metavar="ID", type=kinds.message_id, help="the job's id"),
    argument("event", metavar="EVENT", help="the name that the workflow passes to `receive`"),
    argument(
        "value",
        metavar="VALUE",
        nargs="?",
        default="null",
        help="the event's value as JSON (default: null); - reads it from stdin",
    ),
    takes_text=True,
    examples=(
        "send -q shop 17 approved",
        "send -q shop 17 payment '{\"amount\": 20}'",
        "send -q shop 17 payment - < payment.json",
    ),
)
def send(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Store an event for a job, or say on stderr why the job does not accept it."""
    job = JobKeys(arguments.queue, arguments.id)
    value = _json_given(arguments.value)
    # Check first whether the job waits for this event. Once the event is sent, the wait is over.
    warning = _warning_if_not_awaited(client, job, arguments.event)
    try:
        is_stored = client.queue(job.queue).job(job.id).send(arguments.event, value)
    except NoAnswerError as error:
        # Do not offer --resume: it would repeat only one of this command's several requests.
        error.resume = None
        output.last = "send is safe to repeat: a job accepts only the first event of each name"
        raise
    output.changed(is_stored)  # with --json, prints {"changed": true or false}
    if not is_stored:
        output.say_command(_refusal(client, job, arguments.event))
        return REFUSED
    if warning:
        output.say(warning)
    return DONE


def _json_given(text: str) -> bytes:
    """Return the event's value: `text`, or stdin if that is "-".

    Raise MalformedError if the value is not JSON, or is nested too deeply.
    """
    data = value_given(text, _VALUE_LIMIT)
    try:
        read_json(data, levels_max=VALUE_LEVELS_MAX)
    except MalformedError as error:
        if isinstance(error.__cause__, JsonLimitError):  # the advice on syntax would mislead
            raise MalformedError(f"the event {error.__cause__}") from error
        raise MalformedError(
            f"the event's value is {error} (write it as in '\"yes\"' or "
            "'{\"amount\": 20}', or omit it to send null)"
        ) from error
    return data


def _warning_if_not_awaited(client: Client, job: JobKeys, event: str) -> str:
    """Return a warning if the job does not wait for this event, whose name may be mistyped.

    Return "" if the job waits for the event, and also in case of doubt.
    """
    now = time.time()
    waits = perform(client, lambda _: waits_of(job, now))
    if waits is None:  # no steps could be read, and a job that waits has stored steps
        return f"the event {event!r} is stored, but job {job.id} does not wait for an event now"
    if not waits:  # in doubt: the job is running, or its steps are too large to check
        return ""
    awaited = [wait["name"] for wait in waits if wait["kind"] == "receive"]
    if excerpt(event) in awaited:  # long names in `waits` are shortened in the same way
        return ""
    return f"the event {event!r} is stored, but job {job.id} {waits_text(waits, now)}"


def _refusal(client: Client, job: JobKeys, event: str) -> str:
    """Return the reason why the job has not accepted the event, and the command that shows more."""
    option = queue_option(to_bytes(job.queue)) or "-q QUEUE"
    inspect = f"`inspect {option} --id {job.id}`"
    with contextlib.suppress(RaftnetError):  # a hint must not change the exit status
        # Read the job's message, with only one byte of its body.
        _, messages = client.queue(job.queue).inspect(1, id=job.id, preview=1)
        if not messages:
            return (
                f"job {job.id} is not in queue {job.queue!r}: it has ended, is a dead letter, "
                f"or is in another queue (select one with -q); check with {inspect}"
            )
        if messages[0].origin:  # only a dead letter has an original queue
            return f"job {job.id} is a dead letter: redrive it, and send the event to its own queue"
    return (
        f"job {job.id} already has the event {event!r}, or has stopped waiting for it; show "
        f"its steps with {inspect}"
    )
