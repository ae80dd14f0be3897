"""The command `inspect`.

A listing prints each reply before it sends the next request, so its length does not affect memory.
"""

import argparse
import contextlib
import time

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import (
    QUEUE,
    Commands,
    Section,
    argument,
    local_option,
    one_of,
)
from raftnet.cli.commands.finishedjobs import FINISHED, FinishedJobs
from raftnet.cli.display import deadletterhint
from raftnet.cli.display.joblines import job_fields, job_lines
from raftnet.cli.display.messagelines import (
    celery_lines,
    inspected_lines,
    listed_lines,
    traceback_lines,
)
from raftnet.cli.exitstatus import DONE, INTERRUPTED, NOTHING_THERE
from raftnet.cli.nextcommand import command_again
from raftnet.cli.output import Output
from raftnet.client.calls.jobdetails import Details, details
from raftnet.client.calls.messages import STATES, cursor_of
from raftnet.client.client import Client
from raftnet.client.running import perform
from raftnet.client.values.checks import COUNT_MAX, to_bytes
from raftnet.client.values.history import MESSAGE_BYTES
from raftnet.client.values.timelines import excerpt
from raftnet.client.values.tracebacks import candidates
from raftnet.config import MachineConfig
from raftnet.errors import (
    ErrorCode,
    MalformedError,
    NoAnswerError,
    RaftnetError,
    RefusedError,
)
from raftnet.report.jsonforms import inspected_object, printable
from raftnet.wire.listings import Listed
from raftnet.wire.reservedkeys import JobKeys

COMMANDS = Commands()
_SHOWN_MAX = MachineConfig().shown_count_max
_DEAD, _ALL = "dead", "all"
_DEAD_SHOWN = 10
_ENDED = {"done": "is done", "failed": "has failed"}
_OPTIONS = (
    argument(
        "--state",
        metavar="STATE",
        type=str.lower,
        choices=(*STATES, _DEAD, FINISHED),
        help="list the messages in this state (default: ready; with --id, --find or --group, all)",
    ),
    argument(
        "--group", metavar="GROUP", type=kinds.group, help="list only the messages of this group"
    ),
    argument(
        "--find",
        metavar="TEXT",
        type=kinds.search_text,
        help="list only messages with this text in their body or in a failure reason; the "
        "case of ASCII letters is ignored; for finished jobs, only the first "
        f"{MESSAGE_BYTES} bytes of the body are searched",
    ),
    one_of(
        argument(
            "--id",
            metavar="ID",
            type=kinds.message_id,
            help="show only this message, even if it has become a dead letter; also show "
            "a workflow's steps, an example traceback, or the result and record of a "
            "finished job (on stderr, if stdout is piped)",
        ),
        argument(
            "--after",
            metavar="CURSOR",
            type=str.strip,
            help="continue after this cursor or message id; if more messages follow, "
            "stderr shows the command for the next page, and with --json each message "
            'has a "cursor"',
        ),
    ),
)
_EPILOG = """\
states:
  ready      can be delivered now
  delayed    waits for its due time; scheduled, retrying or waiting
  scheduled  delayed, and has never been delivered
  retrying   delayed after a failed delivery
  waiting    released with a delay, such as a task in sleep or gather
  leased     in flight
  behind     waits for its turn in a group
  all        any of the states above
  dead       is in the queue's dead-letter queue
  finished   is in the history of `work --history`; the newest comes first"""


@COMMANDS.add(
    "inspect",
    (Section.QUEUES, 6, "list or search messages, with their delivery history"),
    "Show the first ready messages of a queue in detail, or the messages selected with --state, "
    "--id, --find or --group. Each message is printed with its id, priority, delivery count, group "
    "and original queue, followed by its delivery history. Selected messages also show their "
    "state, and their due time or lease. Exits with status 3 if no message is found.",
    QUEUE,
    argument(
        "-n",
        dest="count",
        metavar="COUNT",
        type=kinds.listed_count,
        default=10,
        help=f'maximum number of messages (default: 10); more than {_SHOWN_MAX}, or "all", '
        "needs --state, --find or --group",
    ),
    *_OPTIONS,
    argument("--sent", action="store_true", help="also show when each message was enqueued"),
    local_option(more="; times may be relative to that log entry"),
    stray_word="queue",
    epilog=_EPILOG,
    examples=(
        "inspect -q jobs.dead",
        "inspect -q jobs --state delayed -n 100",
        "inspect -q jobs --state dead --find KeyError",
        "inspect -q jobs --id 17",
        "inspect -q jobs --state finished --find 4711",
    ),
)
def inspect(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print messages, each followed by its history."""
    if arguments.state == FINISHED:
        return FinishedJobs(client, arguments, output).print_listing()
    if is_wanted(arguments):
        return Listing(client, arguments, output).run()
    if arguments.count > _SHOWN_MAX:
        raise MalformedError(
            f"-n must be from 1 to {_SHOWN_MAX}; to list more messages, add --state ready"
        )
    now_ms, found = client.queue(arguments.queue).inspect(arguments.count, arguments.local)
    output.read_at(arguments.local, client.read_index)
    if output.as_json:
        output.document([inspected_object(message, now_ms) for message in found])
    else:
        for message in found:
            output.lines(inspected_lines(message, now_ms, arguments.sent, output.readable))
    deadletterhint.say_dead_letters(client, arguments, output)
    return DONE if found else NOTHING_THERE


def is_wanted(arguments: argparse.Namespace) -> bool:
    """Return whether any of _OPTIONS was given."""
    return any(
        value is not None
        for value in (
            arguments.state,
            arguments.find,
            arguments.id,
            arguments.after,
            arguments.group,
        )
    )


class Listing:
    """One run of the command."""

    def __init__(self, client: Client, arguments: argparse.Namespace, output: Output) -> None:
        self._client = client
        self._arguments = arguments
        self._output = output
        self._json = output.json_list()
        self._shown = 0
        self._has_shown_ended_job = False  # as a dead letter, or by its result
        self._after: str | None = arguments.after  # where to continue; None at the end
        self._counts: dict[str, int] = {}
        self._searched: list[str] = []  # the names of the queues

    def run(self) -> int:
        """Print the messages and any advice, and return the exit status."""
        arguments, output = self._arguments, self._output
        try:
            self._list()
        except KeyboardInterrupt:
            output.interrupted()
            self._stop("interrupted; to continue, run")
            return INTERRUPTED
        except NoAnswerError:
            self._stop("to continue, run")
            raise
        if output.as_json:
            self._json.end()
        output.read_at(arguments.local, self._client.read_index)
        if not self._shown:
            self._say_why_empty()
        if arguments.find and arguments.state in (None, _ALL) and arguments.id is None:
            again = command_again(arguments, {"--state": _DEAD, "--after": None})
            self._show_dead_matches()
            deadletterhint.say_dead_letters(
                self._client, arguments, output, f"search it with `{again}`"
            )
        self._show_finished_jobs()
        self._advise("more messages follow; for the next page, run")
        return DONE if self._shown else NOTHING_THERE

    def _list(self) -> None:
        arguments = self._arguments
        if arguments.state == _DEAD:
            self._list_dead()
            return
        self._list_queue(arguments.queue, arguments.state)
        if arguments.id is not None and not self._shown and arguments.state in (None, _ALL):
            try:
                self._list_dead()
            except RefusedError as error:  # the token's prefix may exclude that queue
                if error.code != ErrorCode.FORBIDDEN:
                    raise

    def _list_dead(self) -> None:
        arguments = self._arguments
        if name := deadletterhint.dead_letter_queue(self._client, arguments.queue, arguments.local):
            self._list_queue(name, _ALL, is_dead=True)
        else:
            self._after = None

    def _list_queue(self, name: str, state: str | None, is_dead: bool = False) -> None:
        arguments, queue = self._arguments, self._client.queue(name)
        while True:
            left = arguments.count - self._shown
            # Ask for one more message, so that the advised next page is not empty.
            now_ms, page = queue.inspect(
                min(left + 1, COUNT_MAX),
                arguments.local,
                state=state,
                id=arguments.id,
                find=arguments.find,
                group=arguments.group,
                after=self._after,
                requests_max=1,
            )
            for message in page[:left]:
                self._print(message, _DEAD if is_dead else message.state, name, now_ms)
            if len(page) > left:
                break
            self._after, self._counts = page.after, page.by_state
            if page.after is None:
                break
        self._searched.append(name)

    def _print(self, message: Listed, state: str, queue: str, now_ms: int) -> None:
        output, cursor = self._output, cursor_of(message.position)
        details = self._details(message, queue)
        if output.as_json:
            example = self._traceback(message, queue)
            self._json.add(
                [
                    inspected_object(message, now_ms)
                    | {"state": state, "queue": printable(to_bytes(queue)), "cursor": cursor}
                    | ({"traceback": example} if example else {})
                    | (job_fields(details) if details else {})
                ]
            )
        else:
            output.lines(
                listed_lines(message, state, now_ms, self._arguments.sent, output.readable)
            )
            if output.readable and self._arguments.id is not None:
                self._add(celery_lines(message))
            self._add(job_lines(message, now_ms, details) if details else [])
            if example := self._traceback(message, queue):
                self._add(traceback_lines(example))
        self._shown, self._after = self._shown + 1, cursor

    def _add(self, lines: list[str]) -> None:
        """Print lines that are not part of the listing that scripts parse."""
        for line in lines:
            (self._output.line if self._output.readable else self._output.say)(line)

    def _details(self, message: Listed | None, queue: str) -> Details | None:
        """Return the details of the job of --id, if they can be read."""
        arguments, client, index = self._arguments, self._client, self._client.read_index
        if arguments.id is None:
            return None
        try:
            found: Details = perform(
                client,
                lambda _: details(
                    JobKeys(queue, arguments.id), message, time.time(), arguments.local
                ),
            )
        except RaftnetError as error:
            if getattr(error, "code", None) != ErrorCode.FORBIDDEN:
                self._output.say(f"the job's steps and result cannot be read: {error}")
            return None
        finally:
            client.read_index = index
        for text in found.gaps:
            self._output.say(text)
        return found

    def _show_finished_jobs(self) -> None:
        """Add the records that --find or --id selects. They do not change the exit status."""
        arguments = self._arguments
        if arguments.state not in (None, _ALL) or arguments.after or self._output.as_json:
            return
        is_missing_id = arguments.id is not None and not self._shown
        if arguments.find or is_missing_id:
            finished = FinishedJobs(self._client, arguments, self._output)
            explains_absence = not (self._shown or self._has_shown_ended_job)
            finished.print_after_messages(self._add, explains_absence)

    def _show_dead_matches(self) -> None:
        """Add the first dead letters that a search finds. They do not change the exit status."""
        arguments, client = self._arguments, self._client
        if arguments.after is not None or self._output.as_json:
            return
        with contextlib.suppress(RaftnetError):
            if name := deadletterhint.dead_letter_queue(client, arguments.queue, arguments.local):
                now_ms, page = client.queue(name).inspect(
                    min(arguments.count, _DEAD_SHOWN),
                    arguments.local,
                    find=arguments.find,
                    group=arguments.group,
                )
                self._has_shown_ended_job |= bool(page)
                self._add(
                    [
                        str(line).expandtabs()
                        for each in page
                        for line in listed_lines(each, _DEAD, now_ms, arguments.sent, True)
                    ]
                )

    def _traceback(self, message: Listed, queue: str) -> dict[str, str] | None:
        """Return the example traceback for the message of --id, if it can be read."""
        if self._arguments.id is None:
            return None
        client, index, example = self._client, self._client.read_index, None
        for stored in candidates(to_bytes(queue), message):
            with contextlib.suppress(RaftnetError):
                if item := client.kv_get(stored.key, self._arguments.local):
                    example = stored.document(item.value)
                    break
        client.read_index = index  # --local reports the index of the listing
        return example

    def _stop(self, text: str) -> None:
        """End an incomplete listing so that the messages printed so far can be read."""
        if self._shown and self._output.as_json:
            self._json.end()
        self._advise(text)

    def _advise(self, text: str) -> None:
        """End the output with the command that continues the listing, unless it is complete."""
        if self._after is not None and self._arguments.id is None:
            again = command_again(self._arguments, {"--after": self._after})
            self._output.last = f"{text}: {again}"

    def _say_why_empty(self) -> None:
        arguments, output = self._arguments, self._output
        where = " or ".join(map(repr, self._searched))
        state = "" if arguments.state in (None, _ALL, _DEAD) else f"{arguments.state} "
        if not where:
            output.say(
                f"queue {arguments.queue!r} has no dead-letter queue; use --state all to "
                "list its own messages"
            )
        elif arguments.id is not None and (
            arguments.find or arguments.group or arguments.state not in (None, _ALL)
        ):
            output.say(
                f"no {state}message {arguments.id} in queue {where} matches; use --id alone "
                "to find it in any state"
            )
        elif (job := self._details(None, arguments.queue)) and job.outcome.state in _ENDED:
            self._has_shown_ended_job = True
            text = excerpt(printable(job.outcome.data), 1000)
            output.say(
                f"job {arguments.id} of queue {arguments.queue!r} "
                f"{_ENDED[job.outcome.state]}{text and ': '}{text}"
            )
        elif arguments.id is not None:
            output.say(
                f"no message {arguments.id} in queue {where}: it has been completed or "
                "removed, or is in another queue (select one with -q)"
            )
        elif output.for_people:
            held = ", ".join(f"{count} {name}" for name, count in self._counts.items() if count)
            which = "further " * (arguments.after is not None) + "matching " * bool(
                arguments.find or arguments.group
            )
            output.say(
                f"no {which}{state}messages in queue {where}" + (f"; it has {held}" if held else "")
            )
