"""The command `inspect`.

A listing prints each reply before it sends the next request, so its length does not affect memory.
A *cursor* is a text that names the position of a message, after which --after continues.

The option -n is `arguments.count`. With --local ADDRESS, that node is read instead of the leader,
and `output.read_at` reports `client.read_index`, the log index that the last read reflects.

`output.readable` is true if stdout is a terminal and --json is not given. `output.say` prints a
line on stderr, and `output.last` is printed there after everything else.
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
from raftnet.cli.display import hints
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
from raftnet.client.calls.messages import STATES, cursor_of
from raftnet.client.client import Client
from raftnet.client.internal.running import perform
from raftnet.client.values.checks import COUNT_MAX, to_bytes
from raftnet.client.values.timelines import excerpt
from raftnet.errors import (
    ErrorCode,
    MalformedError,
    NoAnswerError,
    RaftnetError,
    RefusedError,
)
from raftnet.limits import MachineConfig
from raftnet.report.finishedjobs import STATUS_TEXTS
from raftnet.report.jobtexts import shown_state
from raftnet.report.jsonforms import inspected_object, printable
from raftnet.report.messagesearch import MessageSearch, list_messages
from raftnet.wire.listings import Listed
from raftnet.wire.reservedkeys import JobKeys
from raftnet.workers.activity.history.records import MESSAGE_BYTES
from raftnet.workers.activity.jobdetails import Details, details
from raftnet.workers.activity.tracebacks import candidates

COMMANDS = Commands()
_SHOWN_MAX = MachineConfig().shown_count_max
# The values of --state, in addition to a message's own states and FINISHED.
_DEAD = "dead"
_ALL = "all"
_DEAD_SHOWN = 10  # the most dead letters that a search among a queue's messages also shows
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
        help="list only messages with this text in their body or in a failure reason; "
        "case and JSON escapes are ignored; for finished jobs, only the first "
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
    # The section of `help all`, the position in that section, and the summary.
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
    # The option --local. Its help ends with the log index that the read reflects, and then `more`.
    local_option(more="; times may be relative to that log entry"),
    stray_word="queue",  # the error for an unexpected argument suggests -q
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
    """Print the selected messages with their delivery history, and return the exit status.

    Without an option that selects messages, one request reads the first ready ones.
    """
    if arguments.state == FINISHED:
        return FinishedJobs(client, arguments, output).print_listing()
    has_selecting_option = is_wanted(arguments)
    if has_selecting_option:
        return Listing(client, arguments, output).run()
    if arguments.count > _SHOWN_MAX:
        raise MalformedError(
            f"-n must be from 1 to {_SHOWN_MAX}; to list more messages, add --state ready"
        )
    now_ms, messages = client.queue(arguments.queue).inspect(arguments.count, arguments.local)
    output.read_at(arguments.local, client.read_index)
    if output.as_json:
        output.document([inspected_object(message, now_ms) for message in messages])
    else:
        for message in messages:
            output.lines(inspected_lines(message, now_ms, arguments.sent, output.readable))
    hints.say_dead_letters(client, arguments, output)
    if not messages:
        return NOTHING_THERE
    return DONE


def is_wanted(arguments: argparse.Namespace) -> bool:
    """Return whether an option selects messages, so that `inspect` needs a `Listing`."""
    values = (arguments.state, arguments.find, arguments.id, arguments.after, arguments.group)
    return any(value is not None for value in values)


class Listing:
    """One run of `inspect` with --state, --find, --id, --after or --group."""

    def __init__(self, client: Client, arguments: argparse.Namespace, output: Output) -> None:
        self._client = client
        self._arguments = arguments
        self._output = output
        self._json = output.json_list()
        self._search = MessageSearch(arguments.find) if arguments.find else None
        self._printed_count = 0
        # These are shown in addition: dead letters for --find, and a job's stored result for --id.
        self._has_shown_dead_letter_or_result = False
        # The cursor to continue from. None before the first message and after the last one.
        self._after: str | None = arguments.after
        self._searched_queues: list[str] = []  # the queue, its dead-letter queue, or both
        self._counts_by_state: dict[str, int] = {}  # how many messages the last of those queues has

    def run(self) -> int:
        """Print the messages and any advice, and return the exit status."""
        arguments = self._arguments
        output = self._output
        try:
            self._list()
        except KeyboardInterrupt:
            output.interrupted()
            self._end_early("interrupted; to continue, run")
            return INTERRUPTED
        except NoAnswerError:
            self._end_early("to continue, run")
            raise
        if output.as_json:
            self._json.end()
        output.read_at(arguments.local, self._client.read_index)

        if not self._printed_count:
            self._say_why_empty()
        # A search by text in all states also shows a few dead letters, and how to find the others.
        if arguments.find and arguments.state in (None, _ALL) and arguments.id is None:
            dead_search = command_again(arguments, {"--state": _DEAD, "--after": None})
            self._show_dead_matches()
            hints.say_dead_letters(
                self._client, arguments, output, f"search it with `{dead_search}`"
            )
        self._show_finished_jobs()
        self._advise_next_page("more messages follow; for the next page, run")
        if not self._printed_count:
            return NOTHING_THERE
        return DONE

    def _list(self) -> None:
        """Print the selected messages. If --id finds none, also look among the dead letters."""
        arguments = self._arguments
        if arguments.state == _DEAD:
            self._list_dead()
            return
        self._list_queue(arguments.queue, arguments.state)
        id_was_not_found = arguments.id is not None and not self._printed_count
        if id_was_not_found and arguments.state in (None, _ALL):
            try:
                self._list_dead()
            except RefusedError as error:  # the access token may not cover the dead-letter queue
                if error.code != ErrorCode.FORBIDDEN:
                    raise

    def _list_dead(self) -> None:
        """Print the dead letters that match --id, --find and --group, in whatever state."""
        arguments = self._arguments
        name = hints.dead_letter_queue(self._client, arguments.queue, arguments.local)
        if name:
            self._list_queue(name, state=_ALL, is_dead=True)
        else:
            self._after = None  # the queue has no dead-letter queue, so there is no next page

    def _list_queue(self, name: str, state: str | None, is_dead: bool = False) -> None:
        """Print the selected messages of one queue, page by page, up to the limit of -n.

        With `is_dead`, the messages are shown with the state "dead" instead of their own.
        """
        arguments = self._arguments
        queue = self._client.queue(name)
        while True:
            remaining = arguments.count - self._printed_count
            # Ask for one extra message. It is not printed, and only shows whether more follow.
            now_ms, page = list_messages(
                queue,
                min(remaining + 1, COUNT_MAX),
                arguments.local,
                state=state,
                id=arguments.id,
                find=self._search,
                group=arguments.group,
                after=self._after,
                requests_max=1,
            )
            for message in page[:remaining]:
                if is_dead:
                    self._print(message, _DEAD, name, now_ms)
                else:
                    self._print(message, message.state, name, now_ms)
            if len(page) > remaining:  # -n is reached, and `_print` has advanced `self._after`
                break
            self._after = page.after
            self._counts_by_state = page.by_state
            if page.after is None:
                break
        self._searched_queues.append(name)

    def _print(self, message: Listed, state: str, queue: str, now_ms: int) -> None:
        """Print one message and advance the cursor. With --id, add the details of its job."""
        output = self._output
        cursor = cursor_of(message.position)
        details = self._read_details(message, queue)
        if output.as_json:
            traceback = self._read_traceback(message, queue)
            fields = inspected_object(message, now_ms)
            fields |= {"state": state, "queue": printable(to_bytes(queue)), "cursor": cursor}
            if traceback:
                fields["traceback"] = traceback
            if details:
                fields |= job_fields(details)
            self._json.add([fields])
        else:
            output.lines(
                listed_lines(message, state, now_ms, self._arguments.sent, output.readable)
            )
            if output.readable and self._arguments.id is not None:
                self._print_extra(celery_lines(message))
            if details:
                self._print_extra(job_lines(message, now_ms, details))
            traceback = self._read_traceback(message, queue)
            if traceback:
                self._print_extra(traceback_lines(traceback))
        self._printed_count += 1
        self._after = cursor

    def _print_extra(self, lines: list[str]) -> None:
        """Print lines that are not part of the listing that scripts parse.

        They go to stdout on a terminal, and otherwise to stderr.
        """
        for line in lines:
            if self._output.readable:
                self._output.line(line)
            else:
                self._output.say(line)

    def _read_details(self, message: Listed | None, queue: str) -> Details | None:
        """Return the steps, progress and result of the job that --id names.

        Return None without --id, or if they cannot be read. `message` is None if the job's message
        was not found.
        """
        arguments = self._arguments
        client = self._client
        listing_index = client.read_index
        if arguments.id is None:
            return None
        job = JobKeys(queue, arguments.id)
        try:
            job_details: Details = perform(
                client, lambda _: details(job, message, time.time(), arguments.local)
            )
        except RaftnetError as error:
            if getattr(error, "code", None) != ErrorCode.FORBIDDEN:
                self._output.say(f"the job's steps and result cannot be read: {error}")
            return None
        finally:
            client.read_index = listing_index  # --local reports the index of the listing
        for text in job_details.gaps:  # each describes a part that could not be read
            self._output.say(text)
        return job_details

    def _show_finished_jobs(self) -> None:
        """Print the finished jobs that match --find or --id. They do not affect the exit status."""
        arguments = self._arguments
        # They are shown only on the first page of a text listing that covers all states.
        if arguments.state not in (None, _ALL) or arguments.after or self._output.as_json:
            return
        id_was_not_found = arguments.id is not None and not self._printed_count
        if arguments.find or id_was_not_found:
            finished = FinishedJobs(self._client, arguments, self._output)
            has_shown_anything = self._printed_count or self._has_shown_dead_letter_or_result
            # With `explains_absence`, a note is printed if no finished job matches either.
            finished.print_after_messages(
                self._print_extra, explains_absence=not has_shown_anything
            )

    def _show_dead_matches(self) -> None:
        """Print the first dead letters that match --find. They do not affect the exit status."""
        arguments = self._arguments
        client = self._client
        # They are an addition to the first page of a text listing only.
        if arguments.after is not None or self._output.as_json:
            return
        with contextlib.suppress(RaftnetError):
            name = hints.dead_letter_queue(client, arguments.queue, arguments.local)
            if not name:
                return
            now_ms, page = list_messages(
                client.queue(name),
                min(arguments.count, _DEAD_SHOWN),
                arguments.local,
                find=self._search,
                group=arguments.group,
            )
            if page:
                self._has_shown_dead_letter_or_result = True
            shows_enqueue_time = arguments.sent
            lines = []
            for message in page:
                lines += listed_lines(message, _DEAD, now_ms, shows_enqueue_time, readable=True)
            self._print_extra([str(line).expandtabs() for line in lines])

    def _read_traceback(self, message: Listed, queue: str) -> dict[str, str] | None:
        """Return an example of a traceback for the message's last exception.

        Worker pools store one example for each kind of failure under a key, so the example may come
        from another message. Return None without --id, or if no example can be read.
        """
        if self._arguments.id is None:
            return None
        client = self._client
        listing_index = client.read_index
        example = None
        for candidate in candidates(to_bytes(queue), message):  # the keys that may hold it
            with contextlib.suppress(RaftnetError):
                item = client.kv_get(candidate.key, self._arguments.local)
                if item:
                    example = candidate.document(item.value)
                    break
        client.read_index = listing_index  # --local reports the index of the listing
        return example

    def _end_early(self, advice: str) -> None:
        """End an incomplete listing: close the JSON list, and say how to continue.

        `advice` is the text before the suggested command.
        """
        if self._printed_count and self._output.as_json:
            self._json.end()
        self._advise_next_page(advice)

    def _advise_next_page(self, advice: str) -> None:
        """End the output with `advice` and the command that continues an incomplete listing."""
        if self._after is not None and self._arguments.id is None:
            command = command_again(self._arguments, {"--after": self._after})
            self._output.last = f"{advice}: {command}"

    def _say_why_empty(self) -> None:
        """Explain on stderr why no message was listed."""
        arguments = self._arguments
        output = self._output
        queues = " or ".join(map(repr, self._searched_queues))
        if not queues:  # only --state dead can end without searching a queue
            output.say(
                f"queue {arguments.queue!r} has no dead-letter queue; use --state all to "
                "list its own messages"
            )
            return
        state = ""
        if arguments.state not in (None, _ALL, _DEAD):
            state = f"{arguments.state} "

        if arguments.id is not None:
            self._say_why_id_is_missing(queues, state)
        elif output.for_people:  # stdout and stderr are terminals; a script gets no explanation
            adjectives = ""
            if arguments.after is not None:
                adjectives += "further "
            if arguments.find or arguments.group:
                adjectives += "matching "
            text = f"no {adjectives}{state}messages in queue {queues}"
            counts = [f"{count} {name}" for name, count in self._counts_by_state.items() if count]
            if counts:
                text += f"; it has {', '.join(counts)}"
            output.say(text)

    def _say_why_id_is_missing(self, queues: str, state: str) -> None:
        """Explain why --id found no message, and show the job's result if it has one.

        `queues` names the searched queues. `state` is the selected state and a space, or "".
        """
        arguments = self._arguments
        output = self._output
        has_filter = arguments.find or arguments.group or arguments.state not in (None, _ALL)
        if has_filter:
            output.say(
                f"no {state}message {arguments.id} in queue {queues} matches; use --id alone "
                "to find it in any state"
            )
            return
        job = self._read_details(message=None, queue=arguments.queue)
        if job and job.outcome.state in ("done", "failed"):
            self._has_shown_dead_letter_or_result = True
            ending = shown_state(job.outcome)
            text = f"job {arguments.id} of queue {arguments.queue!r} {STATUS_TEXTS[ending]}"
            result = excerpt(printable(job.outcome.data), 1000)  # at most 1000 characters
            if result and ending != "cancelled":
                text += f": {result}"
            output.say(text)
        else:
            output.say(
                f"no message {arguments.id} in queue {queues}: it has been completed or "
                "removed, or is in another queue (select one with -q)"
            )
