"""The commands that change messages by their ids: cancel and promote."""

import argparse
import contextlib
import functools
import time
from collections.abc import Callable

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import QUEUE, Commands, Section, argument, resume_option
from raftnet.cli.display.deadletterhint import dead_letter_queue
from raftnet.cli.exitstatus import DONE, NOTHING_THERE, REFUSED
from raftnet.cli.output import Output
from raftnet.client.calls.jobdetails import waits_of
from raftnet.client.client import Client
from raftnet.client.core.resume import is_of
from raftnet.client.queue import Queue
from raftnet.client.running import perform
from raftnet.client.values.checks import queue_name, to_bytes
from raftnet.client.values.messages import IdOutcomes
from raftnet.client.values.newdelays import new_delay
from raftnet.config import MachineConfig
from raftnet.errors import MalformedError, NoAnswerError, RaftnetError, RefusedError
from raftnet.input.shellwords import queue_option
from raftnet.report.jobtexts import waits_text
from raftnet.report.jsonforms import id_outcome_objects
from raftnet.wire.messagecommands import encode_cancel_messages, encode_promote
from raftnet.wire.reservedkeys import JobKeys

COMMANDS = Commands()
REQUEST_IDS_MAX = MachineConfig().ids_per_command_max
_LOOKUPS_MAX = 20  # unknown ids to look up in the dead-letter queue, with one read each
_ids = functools.partial(
    argument,
    "ids",
    metavar="ID",
    type=kinds.message_id,
    help="a message id, as printed by enqueue and inspect, a receipt, or an SQS MessageId",
)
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
    _ids(nargs="*"),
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
    """Remove messages, or ask their pools to stop them."""
    queue = client.queue(arguments.queue)
    if bool(arguments.ids) == bool(arguments.group):
        raise MalformedError("cancel needs either message ids or --group, as in: cancel -q jobs 4")
    if (arguments.running or arguments.group) and arguments.resume is not None:
        raise MalformedError(
            f"cancel --{'running' if arguments.running else 'group'} is safe to "
            "repeat: run it again without --resume"
        )
    if arguments.group:
        arguments.ids = _ids_of_group(queue, arguments.group)
        if not arguments.ids:
            output.say(
                f"queue {arguments.queue!r} has no message of the group "
                f"{arguments.group!r}: `groups` lists the largest groups"
            )
    status = _change(
        client,
        arguments,
        output,
        lambda ids: queue.cancel(ids, running=arguments.running),
        encode_cancel_messages,
    )
    return status if arguments.ids else NOTHING_THERE


def _ids_of_group(queue: Queue, group: str) -> list[int]:
    """Return the newest id first, so that cancelling gives no further message its turn. The states
    are read in the order in which a message passes them."""
    ids: set[int] = set()
    for state in "delayed", "behind", "ready", "leased", "delayed":
        after = None
        while True:
            _, page = queue.inspect(
                REQUEST_IDS_MAX, state=state, group=group, after=after, preview=1
            )
            ids.update(each.id for each in page)
            if (after := page.after) is None:
                break
    return sorted(ids, reverse=True)


@COMMANDS.add(
    "promote",
    (Section.MESSAGES, 8, "make delayed messages ready now"),
    "End the delay of scheduled or retrying messages now. Prints each id with its outcome: "
    "promoted, ready, leased, behind or unknown. Exits with status 1 unless all messages were "
    "promoted. To retry dead letters, use redrive.",
    QUEUE,
    _ids(nargs="+"),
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
    """Make delayed messages ready."""
    send = functools.partial(client.queue(arguments.queue).promote, delay=arguments.delay)
    encode = functools.partial(encode_promote, delay=new_delay(arguments.delay))
    status = _change(client, arguments, output, send, encode)
    with contextlib.suppress(RaftnetError):  # a hint must not change the exit status
        for number in arguments.ids[:_LOOKUPS_MAX]:
            _say_if_waiting(client, JobKeys(arguments.queue, number), output)
    return status


def _say_if_waiting(client: Client, job: JobKeys, output: Output) -> None:
    if waits := perform(client, lambda _: waits_of(job, time.time())):
        output.say(
            f"job {job.id} still {waits_text(waits, time.time())}: promote does not end the "
            "wait of a workflow"
        )
        if any(wait["kind"] == "receive" for wait in waits):
            option = queue_option(to_bytes(job.queue)) or "-q QUEUE"
            output.say_command(f"to send the event, run `send {option} {job.id} EVENT VALUE`")


def _change(
    client: Client,
    arguments: argparse.Namespace,
    output: Output,
    send: Callable[[list[int]], IdOutcomes],
    encode: Callable[[bytes, list[int]], bytes],
) -> int:
    """Print the outcomes of each request before sending the next, so that any can be resumed."""
    ids = list(dict.fromkeys(arguments.ids))
    requests = [ids[at : at + REQUEST_IDS_MAX] for at in range(0, len(ids), REQUEST_IDS_MAX)]
    first = 0
    if arguments.resume is not None:  # if no request matches, the client refuses the token
        name = queue_name(arguments.queue)
        first = next(
            (
                place
                for place, some in enumerate(requests)
                if is_of(arguments.resume[2], encode(name, some))
            ),
            0,
        )
    listed, outcomes = output.json_list(), IdOutcomes()
    try:
        for some in requests[first:]:
            found = send(some)
            if output.as_json:
                listed.add(id_outcome_objects(found))
            else:
                output.lines([f"{number} {word}" for number, word in found.items()])
            outcomes.update(found)
    except (NoAnswerError, RefusedError, KeyboardInterrupt):
        if outcomes and output.as_json:
            listed.end()  # the outcomes so far must be readable
        raise
    if output.as_json:
        listed.end()
    output.printed_token = client.resume_token
    _explain(client, arguments.queue, outcomes, output)
    if vars(arguments).get("running") and "unknown" in outcomes.values():
        output.say("if a pool still runs the job of such a message, it stops that job now")
    return REFUSED if outcomes.failed else DONE


def _explain(client: Client, queue: str, outcomes: IdOutcomes, output: Output) -> None:
    """Print one line on stderr for each kind of failure."""

    def say(word: str, count: int, meaning: str) -> None:
        if count:
            output.say(
                f"{count} of {len(outcomes)} messages {'is' if count == 1 else 'are'} "
                f"{word}: {meaning}"
            )

    for word, meaning in _MEANINGS.items():
        say(word, list(outcomes.values()).count(word), meaning)
    unknown = [number for number, word in outcomes.items() if word == "unknown"]
    name, dead = _dead_letters(client, queue, unknown[:_LOOKUPS_MAX])
    if len(dead) < min(len(unknown), _LOOKUPS_MAX):
        say(
            "unknown",
            len(unknown),
            f"not in queue {queue!r} (already completed or removed, or in "
            "another queue; select one with -q)",
        )
    if dead:
        option, ids = queue_option(to_bytes(name)) or "-q QUEUE", " ".join(map(str, dead))
        which = f"{len(dead)} of {len(outcomes)} messages " + (
            "is a dead letter" if len(dead) == 1 else "are dead letters"
        )
        if len(unknown) > _LOOKUPS_MAX:
            which, ids = f"at least {which}", "ID..."
        output.say_command(
            f"{which}: retry with `redrive {option} --id {ids}`, delete with "
            f"`cancel {option} {ids}`"
        )


def _dead_letters(client: Client, queue: str, ids: list[int]) -> tuple[str, list[int]]:
    """Return the queue's dead-letter queue, and those ids that have moved there from the queue."""
    name, found = "", []
    with contextlib.suppress(RaftnetError):  # a hint must not change the exit status
        name = dead_letter_queue(client, queue, None) if ids else ""
        for number in ids if name else ():
            _, page = client.queue(name).inspect(id=number, preview=1)
            found += [each.id for each in page if each.origin == queue_name(queue)]
    return name, found
