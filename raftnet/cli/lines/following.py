"""dequeue --follow: prints messages as they arrive, one per line, until Ctrl-C.

An interruption neither loses nor repeats a message. Each batch is printed in full before the next
request confirms it, and Ctrl-C waits for that. An interrupted request is sent again; if it gets no
answer, the last line shows the command that fetches its messages.
"""

import argparse
from collections.abc import Callable
from typing import TypeVar

from raftnet.cli import arguments as kinds
from raftnet.cli.exitstatus import DONE, INTERRUPTED, NOTHING_THERE
from raftnet.cli.nextcommand import command_again
from raftnet.cli.output import Output
from raftnet.cli.terminal.interrupts import Interrupts
from raftnet.cli.terminal.results import body_lines, json_text
from raftnet.client.client import Client
from raftnet.client.core.unreachable import stay_silent
from raftnet.client.values.messages import Message
from raftnet.config import MachineConfig
from raftnet.errors import NoAnswerError, RefusedError
from raftnet.report.jsonforms import message_object

MOMENT_S = 0.001  # a wait too short to notice
_SETTLE_S = 2.0  # time to learn the outcome of an interrupted request
_WAIT_S = 3600.0  # per request; the next request continues the wait
_PIECE = MachineConfig().dequeue_count_max

T = TypeVar("T")


class Unsaid(int):
    """A default value, as opposed to a number that the user typed."""


def ask_again(client: Client, question: Callable[[Client], T]) -> T | None:
    """Return the outcome of the client's last request, which Ctrl-C interrupted, or None if it is
    not learned in time. `question` repeats the call on a client that resumes the request."""
    if client.resume_token is None:
        return None
    token = kinds.resumed(client.resume_token)
    try:
        with Client(client.store_endpoint, _SETTLE_S, resume=token, nobody=stay_silent) as own:
            return question(own)
    except (NoAnswerError, RefusedError):
        return None


class Following:
    """One run of `dequeue --follow`."""

    def __init__(self, client: Client, arguments: argparse.Namespace, output: Output):
        self._client = client
        self._arguments = arguments
        self._output = output
        self._queue = arguments.queue
        self._left: int | None = None if isinstance(arguments.count, Unsaid) else arguments.count
        self._taken = 0
        self._has_asked = False  # until then, the token of --resume is still needed
        self._interrupts = Interrupts()

    def run(self) -> int:
        """Run until Ctrl-C, the count of -n, or an empty --wait. Return the exit status."""
        self._output.count("messages dequeued", lambda: self._taken)
        with self._interrupts:
            while self._left != 0 and not self._interrupts.count:
                messages = self._take(_PIECE if self._left is None else min(self._left, _PIECE))
                if messages is None:
                    self._output.interrupted()
                    self._say_how_to_go_on(True)
                    self._output.say(
                        f"interrupted: {self._told}; the last request may have dequeued more"
                    )
                    return INTERRUPTED
                if not messages and self._arguments.wait and not self._interrupts.count:
                    return DONE if self._taken else NOTHING_THERE
                self._write(messages)
        if not self._interrupts.count or self._left == 0:
            return DONE
        self._output.interrupted()
        self._say_how_to_go_on(False)
        self._output.say(f"interrupted: {self._told}")
        return INTERRUPTED

    @property
    def _told(self) -> str:
        return f"{self._taken or 'no'} message{' was' if self._taken < 2 else 's were'} dequeued"

    def _take(self, count: int) -> list[Message] | None:
        """Return the next messages, or None if the outcome is unknown after Ctrl-C."""
        wait_s = self._arguments.wait or _WAIT_S
        # Ctrl-C must not ask again for the previous request, whose messages are printed.
        self._has_asked |= self._client.resume_token is not None
        self._client.forget_token()
        try:
            try:
                self._interrupts.allowed = True
                if self._interrupts.count:
                    return []
                return self._client.queue(self._queue).dequeue_many(count, wait_s)
            except KeyboardInterrupt:
                self._interrupts.count += 1  # in case our handler did not count it
                if self._client.resume_token is None:
                    return []  # nothing was sent
                return ask_again(
                    self._client, lambda own: own.queue(self._queue).dequeue_many(count, MOMENT_S)
                )
            finally:
                self._interrupts.allowed = False
        except KeyboardInterrupt:
            return None
        except NoAnswerError as error:
            self._say_how_to_go_on(error.resume is not None)
            raise NoAnswerError(
                f"{self._told}, then the next request failed: {error}", error.known
            ) from error.__cause__ or error
        except RefusedError:
            self._say_how_to_go_on(False)
            raise

    def _write(self, messages: list[Message]) -> None:
        if self._output.as_json:
            self._output.lines(
                [json_text(message_object(message), self._output.stdout) for message in messages]
            )
        elif messages:
            self._output.write(body_lines(message.data for message in messages))
        self._taken += len(messages)
        if self._left is not None:
            self._left -= len(messages)
            self._output.resumed_with = f"-n {self._left} "  # for the next request

    def _say_how_to_go_on(self, is_open: bool) -> None:
        """Set the closing hint. `is_open`: the last request may have taken unprinted messages."""
        options: dict[str, str | None] = {}
        if self._left is not None:
            options["-n"] = str(self._left)
        if self._has_asked or self._client.resume_token is not None:
            # An earlier token is now obsolete.
            options["--resume"] = self._client.resume_token if is_open else None
        self._output.last = (
            f"to continue, run{' within 5 minutes' if is_open else ''}: "
            f"{command_again(self._arguments, options)}"
        )
