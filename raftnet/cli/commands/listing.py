"""`inspect` with --state, --id, --find or --after. The command is declared in queues.py.

A listing prints each reply before it sends the next request, so its length does not affect memory.
"""

import argparse
import contextlib

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import argument, one_of
from raftnet.cli.display import deadletterhint
from raftnet.cli.display.messagelines import listed_lines, traceback_lines
from raftnet.cli.exitstatus import DONE, INTERRUPTED, NOTHING_THERE
from raftnet.cli.nextcommand import command_again
from raftnet.cli.output import Output
from raftnet.client.calls.messages import STATES, cursor_of
from raftnet.client.client import Client
from raftnet.client.values.checks import COUNT_MAX, to_bytes
from raftnet.client.values.tracebacks import candidates
from raftnet.errors import ErrorCode, NoAnswerError, RaftnetError, RefusedError
from raftnet.report.jsonforms import inspected_object, printable
from raftnet.wire.listings import Listed

_DEAD, _ALL = "dead", "all"
OPTIONS = (
    argument("--state", metavar="STATE", type=str.lower, choices=(*STATES, _DEAD),
             help="list the messages in this state (default: ready; with --id or --find, all)"),
    argument("--find", metavar="TEXT", type=kinds.search_text,
             help="list only messages with this text in their body or in a failure reason; the "
             "case of ASCII letters is ignored"),
    one_of(argument("--id", metavar="ID", type=kinds.message_id,
                    help="show only this message, even if it has become a dead letter, and an "
                    "example traceback of its failure (on stderr, if stdout is piped)"),
           argument("--after", metavar="CURSOR", type=str.strip,
                    help="continue after this cursor or message id; if more messages follow, "
                    "stderr shows the command for the next page, and with --json each message "
                    'has a "cursor"')))
EPILOG = """\
states:
  ready      can be delivered now
  delayed    waits for its due time; scheduled, retrying or waiting
  scheduled  delayed, and has never been delivered
  retrying   delayed after a failed delivery
  waiting    released with a delay, such as a task in sleep or gather
  leased     in flight
  behind     waits for its turn in a group
  all        any of the states above
  dead       is in the queue's dead-letter queue"""


def is_wanted(arguments: argparse.Namespace) -> bool:
    """Return whether any of OPTIONS was given."""
    return any(value is not None for value in (arguments.state, arguments.find, arguments.id,
                                               arguments.after))


class Listing:
    """One run of the command."""

    def __init__(self, client: Client, arguments: argparse.Namespace, output: Output) -> None:
        self._client = client
        self._arguments = arguments
        self._output = output
        self._json = output.json_list()
        self._shown = 0
        self._after: str | None = arguments.after   # where to continue; None at the end
        self._counts: dict[str, int] = {}
        self._searched: list[str] = []              # the names of the queues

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
            deadletterhint.say_dead_letters(self._client, arguments, output,
                                            f"search it with `{again}`")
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
            except RefusedError as error:       # the token's prefix may exclude that queue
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
                min(left + 1, COUNT_MAX), arguments.local, state=state, id=arguments.id,
                find=arguments.find, after=self._after, requests_max=1)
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
        if output.as_json:
            example = self._traceback(message, queue)
            self._json.add([inspected_object(message, now_ms) | {
                "state": state, "queue": printable(to_bytes(queue)), "cursor": cursor}
                | ({"traceback": example} if example else {})])
        else:
            output.lines(listed_lines(message, state, now_ms, self._arguments.sent,
                                      output.readable))
            if example := self._traceback(message, queue):
                # Scripts take each indented line of a piped listing for an event.
                for line in traceback_lines(example):
                    (output.line if output.readable else output.say)(line)
        self._shown, self._after = self._shown + 1, cursor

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
        client.read_index = index       # --local reports the index of the listing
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
            output.say(f"queue {arguments.queue!r} has no dead-letter queue; use --state all to "
                       "list its own messages")
        elif arguments.id is not None and (arguments.find or arguments.state not in (None, _ALL)):
            output.say(f"no {state}message {arguments.id} in queue {where} matches; use --id alone "
                       "to find it in any state")
        elif arguments.id is not None:
            output.say(f"no message {arguments.id} in queue {where}: it has been completed or "
                       "removed, or is in another queue (select one with -q)")
        elif output.for_people:
            held = ", ".join(f"{count} {name}" for name, count in self._counts.items() if count)
            which = "further " * (arguments.after is not None) + "matching " * bool(arguments.find)
            output.say(f"no {which}{state}messages in queue {where}"
                       + (f"; it has {held}" if held else ""))
