"""The commands that change messages by their ids: cancel and promote.

To *promote* a message is to end its delay. Each id gets an *outcome*, which is a word such as
"cancelled", "leased" or "unknown". The messages of a *group* are delivered in order; one that waits
for its turn is in the state "behind".

After an interruption, a command prints a token for its last request. With --resume TOKEN, the
command continues at that request.
"""

import argparse
import contextlib
import functools
import time
from collections.abc import Callable

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import QUEUE, Commands, Section, argument, resume_option
from raftnet.cli.display.hints import dead_letter_queue
from raftnet.cli.exitstatus import DONE, NOTHING_THERE, REFUSED
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.client.core.resume import is_of
from raftnet.client.internal.running import perform
from raftnet.client.queue import Queue
from raftnet.client.values.checks import queue_name, to_bytes
from raftnet.client.values.messages import IdOutcomes
from raftnet.client.values.newdelays import new_delay
from raftnet.errors import MalformedError, NoAnswerError, RaftnetError, RefusedError
from raftnet.input.quoting import queue_option
from raftnet.limits import MachineConfig
from raftnet.report.jobtexts import waits_text
from raftnet.report.jsonforms import id_outcome_objects, printable
from raftnet.wire.messagecommands import encode_cancel_messages, encode_promote
from raftnet.wire.reservedkeys import JobKeys
from raftnet.workers.activity.figures import surveys
from raftnet.workers.activity.jobdetails import waits_of

COMMANDS = Commands()
REQUEST_IDS_MAX = MachineConfig().ids_per_command_max
_LOOKUPS_MAX = 20  # unknown ids to look up in the dead-letter queue, with one read each
_ids_argument = functools.partial(
    argument,
    "ids",
    metavar="ID",
    type=kinds.message_id,
    help="a message id, as printed by enqueue and inspect, a receipt, or an SQS MessageId",
)
# The explanation of each outcome that is a failure, except for "unknown".
_MEANINGS = {
    "leased": "in flight (`leases` shows the consumer); `cancel --running` stops the job of a "
    "worker pool",
    "ready": "only delayed messages can be promoted",
    "behind": "waiting for an earlier message of the same group, which must finish or be cancelled "
    "first",
}


@COMMANDS.add(
    "cancel",
    (Section.MESSAGES, 7, "remove messages by id"),
    "Remove messages from a queue, unless they are leased. Prints each id with its outcome: "
    "cancelled, leased or unknown. Exits with status 1 unless all messages were cancelled. A job "
    'with a stored result fails with the reason "cancelled". The group of a cancelled message '
    "continues. To delete dead letters, select the dead-letter queue with -q.",
    QUEUE,
    _ids_argument(nargs="*"),
    resume_option(),
    argument(
        "--group",
        metavar="GROUP",
        type=kinds.group,
        help="cancel the messages that this "
        "group has now, instead of ids; exits with status 3 if it has none",
    ),
    argument(
        "--running",
        action="store_true",
        help="also stop jobs that are running in a worker "
        "pool, which have the outcome stopping, and cancel the children of workflows",
    ),
    examples=(
        "cancel -q jobs 4 7",
        "cancel -q jobs --running 9",
        "cancel -q jobs.dead 12",
        "cancel -q jobs --group ada",
    ),
)
def cancel(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Remove the messages with the given ids or group, and return the exit status.

    With --running, a worker pool that is processing one of the messages is asked to stop that job.
    """
    queue = client.queue(arguments.queue)
    if bool(arguments.ids) == bool(arguments.group):
        raise MalformedError("cancel needs either message ids or --group, as in: cancel -q jobs 4")
    if (arguments.running or arguments.group) and arguments.resume is not None:
        option = "--group"
        if arguments.running:
            option = "--running"
        raise MalformedError(f"cancel {option} is safe to repeat: run it again without --resume")
    if arguments.group:
        arguments.ids = _ids_of_group(queue, arguments.group)
        if not arguments.ids:
            output.say(
                f"queue {arguments.queue!r} has no message of the group "
                f"{arguments.group!r}: `groups` lists the largest groups"
            )
    status = _change_messages(  # even for an empty group, so that --json prints an empty list
        client,
        arguments,
        output,
        lambda ids: queue.cancel(ids, running=arguments.running),
        encode_cancel_messages,
    )
    if not arguments.ids:
        return NOTHING_THERE
    if arguments.running:
        with contextlib.suppress(RaftnetError):  # an error here must not change the exit status
            _warn_if_not_in_a_pool(client, queue, arguments.ids[:_LOOKUPS_MAX], output)
    return status


def _warn_if_not_in_a_pool(client: Client, queue: Queue, ids: list[int], output: Output) -> None:
    """Name the messages whose consumers may never read the request to stop."""
    pages = [queue.inspect(state="leased", id=message_id, preview=1)[1] for message_id in ids]
    leased = [message for page in pages for message in page]
    if not leased:
        return
    names = [queue_name(queue.name)]
    figures = perform(client, lambda caller: surveys.figures(caller, names, client.timeout_s))
    pools = {to_bytes(pool.name) for pool in figures.pools() if not pool.celery}
    for message in leased:
        if message.consumer not in pools:
            output.say(
                f"message {message.id} may keep running: only a worker pool stops a job, and "
                f"the consumer {printable(message.consumer)!r} has not reported as one"
            )


def _ids_of_group(queue: Queue, group: str) -> list[int]:
    """Return the ids of the group's messages, newest first.

    Cancelling the oldest message first would make the next one ready, and a consumer could take it.
    Cancelling the newest first avoids that.
    """
    ids: set[int] = set()
    # A message may change its state meanwhile. So that it is not missed, the states are read in the
    # order in which a message passes through them. After a failure, it is delayed again.
    for state in "delayed", "behind", "ready", "leased", "delayed":
        after = None
        while True:
            _, page = queue.inspect(  # `preview=1` reads only one byte of each body
                REQUEST_IDS_MAX, state=state, group=group, after=after, preview=1
            )
            ids.update(message.id for message in page)
            after = page.after
            if after is None:
                break
    return sorted(ids, reverse=True)


@COMMANDS.add(
    "promote",
    (Section.MESSAGES, 8, "make delayed messages ready now"),
    "End the delay of scheduled or retrying messages now. Prints each id with its outcome: "
    "promoted, ready, leased, behind or unknown. Exits with status 1 unless all messages were "
    "promoted. To retry dead letters, use redrive.",
    QUEUE,
    _ids_argument(nargs="+"),
    resume_option(),
    argument(
        "--delay",
        metavar="TIME",
        type=kinds.delay,
        default=0.0,
        help="make the messages "
        "ready this long from now instead, which may be later than before; a retrying message "
        "still expires at the end of its time to live",
    ),
    examples=("promote -q jobs 4 7", "promote -q jobs --delay 10m 4"),
)
def promote(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Make delayed messages ready, now or after --delay, and return the exit status."""
    send = functools.partial(client.queue(arguments.queue).promote, delay=arguments.delay)
    # `encode` builds the same request without sending it, to compare it with the token of --resume.
    delay_on_wire = new_delay(arguments.delay)
    encode = functools.partial(encode_promote, delay=delay_on_wire)
    status = _change_messages(client, arguments, output, send, encode)
    # A message may belong to a workflow that sleeps, or awaits an event or other jobs. `promote`
    # does not end such a wait, so warn the user. An error here must not change the exit status.
    with contextlib.suppress(RaftnetError):
        for message_id in arguments.ids[:_LOOKUPS_MAX]:
            job = JobKeys(arguments.queue, message_id)
            _warn_if_workflow_waits(client, job, output)
    return status


def _warn_if_workflow_waits(client: Client, job: JobKeys, output: Output) -> None:
    """If the job is a workflow that still waits, say that `promote` does not end its wait.

    A workflow can wait for a time, for child jobs, or with `receive` for an event.
    """
    waits = perform(client, lambda _: waits_of(job, time.time()))
    if not waits:
        return
    output.say(
        f"job {job.id} still {waits_text(waits, time.time())}: promote does not end the "
        "wait of a workflow"
    )
    if any(wait["kind"] == "receive" for wait in waits):
        option = queue_option(to_bytes(job.queue)) or "-q QUEUE"
        output.say_command(f"to send the event, run `send {option} {job.id} EVENT VALUE`")


def _change_messages(
    client: Client,
    arguments: argparse.Namespace,
    output: Output,
    send: Callable[[list[int]], IdOutcomes],
    encode: Callable[[bytes, list[int]], bytes],
) -> int:
    """Cancel or promote the messages in batches, print each outcome, and return the exit status.

    `send` sends the request for one batch of ids. Its outcomes are printed before the next batch is
    sent, so an interruption leaves only one batch in doubt.

    The token of --resume has a checksum of that batch's request. To find the batch again, `encode`
    builds each batch's request without sending it.
    """
    ids = list(dict.fromkeys(arguments.ids))  # without duplicates
    batches = [
        ids[start : start + REQUEST_IDS_MAX] for start in range(0, len(ids), REQUEST_IDS_MAX)
    ]
    first_batch = 0
    if arguments.resume is not None:  # if no batch matches, the client refuses the token
        name = queue_name(arguments.queue)
        _, _, checksum = arguments.resume
        for index, batch in enumerate(batches):
            matches_checksum = is_of(checksum, encode(name, batch))
            if matches_checksum:
                first_batch = index
                break

    json_list = output.json_list()
    outcomes = IdOutcomes()
    try:
        for batch in batches[first_batch:]:
            batch_outcomes = send(batch)
            if output.as_json:
                json_list.add(id_outcome_objects(batch_outcomes))
            else:
                output.lines(
                    [f"{message_id} {outcome}" for message_id, outcome in batch_outcomes.items()]
                )
            outcomes.update(batch_outcomes)
    except NoAnswerError, RefusedError, KeyboardInterrupt:
        if outcomes and output.as_json:
            json_list.end()  # the outcomes so far must be readable
        raise
    if output.as_json:
        json_list.end()
    # Mark the last request's outcomes as printed, so that a Ctrl-C no longer advises --resume.
    output.printed_token = client.resume_token

    _explain_failures(client, arguments.queue, outcomes, output)
    stops_running_jobs = vars(arguments).get("running")  # only `cancel` has --running
    if stops_running_jobs and "unknown" in outcomes.values():
        # This follows the line about unknown messages. Such a message has left the queue, but its
        # job may still be running.
        output.say("if a pool still runs the job of such a message, it stops that job now")
    if outcomes.failed:
        return REFUSED
    return DONE


def _explain_failures(client: Client, queue: str, outcomes: IdOutcomes, output: Output) -> None:
    """Print one line on stderr for each kind of failure."""

    def say(outcome: str, count: int, meaning: str) -> None:
        if count == 1:
            output.say(f"{count} of {len(outcomes)} messages is {outcome}: {meaning}")
        elif count > 1:
            output.say(f"{count} of {len(outcomes)} messages are {outcome}: {meaning}")

    for outcome, meaning in _MEANINGS.items():
        say(outcome, list(outcomes.values()).count(outcome), meaning)

    # An unknown message may have become a dead letter. Only the first few are looked up.
    unknown_ids = [message_id for message_id, outcome in outcomes.items() if outcome == "unknown"]
    looked_up = unknown_ids[:_LOOKUPS_MAX]
    dead_queue, dead_ids = _find_dead_letters(client, queue, looked_up)
    # Skip this line if only dead letters were found. Its count includes the dead letters.
    if len(dead_ids) < len(looked_up):
        say(
            "unknown",
            len(unknown_ids),
            f"not in queue {queue!r} (already completed or removed, or in "
            "another queue; select one with -q)",
        )
    if not dead_ids:
        return

    # `queue_option` returns "" for a name with a NUL byte, which cannot be typed in a shell.
    option = queue_option(to_bytes(dead_queue)) or "-q QUEUE"
    ids_text = " ".join(map(str, dead_ids))
    summary = f"{len(dead_ids)} of {len(outcomes)} messages "
    if len(dead_ids) == 1:
        summary += "is a dead letter"
    else:
        summary += "are dead letters"
    if len(unknown_ids) > _LOOKUPS_MAX:
        summary = f"at least {summary}"
        ids_text = "ID..."
    output.say_command(
        f"{summary}: retry with `redrive {option} --id {ids_text}`, delete with "
        f"`cancel {option} {ids_text}`"
    )


def _find_dead_letters(client: Client, queue: str, ids: list[int]) -> tuple[str, list[int]]:
    """Return the name of the queue's dead-letter queue, and which of the ids have moved there.

    The name is "" if there is no such queue, or no id to look up. An error ends the search early.
    """
    dead_queue = ""
    dead_ids = []
    with contextlib.suppress(RaftnetError):  # the result is only for advice, so it may be partial
        if ids:
            dead_queue = dead_letter_queue(client, queue, local=None)  # None: ask the leader
        if dead_queue:
            for message_id in ids:
                # The body is not needed, so `preview` cuts it to 1 byte.
                _, page = client.queue(dead_queue).inspect(id=message_id, preview=1)
                # Queues can share a dead-letter queue. `origin` is the queue that a message left.
                dead_ids += [message.id for message in page if message.origin == queue_name(queue)]
    return dead_queue, dead_ids
