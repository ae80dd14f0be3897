"""dequeue --follow: prints messages as they arrive, one per line, until Ctrl-C.

An interruption neither loses nor repeats a message. The cluster remembers its reply to a request
until the client's next request confirms it. `client.resume_token` identifies the last request, and
to *resume* that request is to send it again and get the remembered reply.

So each batch is printed in full before the next request, and Ctrl-C waits for the printing. A
request that Ctrl-C interrupts is resumed at once. If that gets no answer, the last line of the
output shows a command with --resume, which fetches the request's messages later.

If stdout is a pipe, its reader sets the size of the batches (outputpipe.py). A reader that has gone
interrupts a request as Ctrl-C does, and so do SIGTERM and SIGHUP.

`_interrupts.count` counts the presses of Ctrl-C. A press raises KeyboardInterrupt only while
`_interrupts.allowed` is set, or if it is the third.
"""

import argparse
import contextlib
from collections.abc import Callable

from raftnet.cli import arguments as kinds
from raftnet.cli.exitstatus import DONE, INTERRUPTED, NOTHING_THERE
from raftnet.cli.lines.outputpipe import output_pipe
from raftnet.cli.lines.plainlines import PlainLines
from raftnet.cli.nextcommand import command_again
from raftnet.cli.output import Output
from raftnet.cli.terminal.interrupts import Interrupts
from raftnet.cli.terminal.results import json_text
from raftnet.client.client import Client
from raftnet.client.core.unreachable import stay_silent
from raftnet.client.internal import pacing
from raftnet.client.values.messages import Message
from raftnet.errors import NoAnswerError, RefusedError
from raftnet.limits import MachineConfig
from raftnet.report.jsonforms import message_object

MOMENT_S = 0.001  # a wait too short to notice
_RESUME_TIMEOUT_S = 2.0  # time to learn the outcome of an interrupted request
_WAIT_S = 3600.0  # per request; the next request continues the wait
_PIECE = MachineConfig().dequeue_count_max  # the most messages that one request dequeues


def ask_again[T](client: Client, question: Callable[[Client], T]) -> T | None:
    """Resume the client's last request, which Ctrl-C interrupted, and return its outcome.

    `question` is a function that repeats the interrupted call, such as a dequeue, on a new client.
    Return None if there is no request to resume, or if its outcome cannot be learned in time.
    """
    if client.resume_token is None:
        return None
    parsed_token = kinds.resumed(client.resume_token)
    try:
        # `nobody` is the callback for when no node is reachable.
        with Client(
            client.store_endpoint, _RESUME_TIMEOUT_S, resume=parsed_token, nobody=stay_silent
        ) as resuming:
            return question(resuming)
    except NoAnswerError, RefusedError:
        return None


class Following:
    """One run of `dequeue --follow`."""

    def __init__(self, client: Client, arguments: argparse.Namespace, output: Output):
        self._client = client
        self._arguments = arguments
        self._output = output
        self._lines = PlainLines(output)
        self._queue = arguments.queue
        self._remaining: int | None = None  # the messages still to dequeue; None without -n
        if not isinstance(arguments.count, kinds.Unsaid):  # the user has typed -n
            self._remaining = arguments.count
        self._dequeued = 0
        # Until a request has been sent, a token that was passed with --resume is still needed.
        self._has_sent_earlier_request = False
        self._interrupts = Interrupts()
        self._pipe = output_pipe(client, output)
        self._is_stopped_by_reader = False

    def run(self) -> int:
        """Print messages until Ctrl-C, until -n is reached, or until --wait passes without one.

        Return the exit status.
        """
        # A terminal shows this count on a progress line.
        self._output.count("messages dequeued", lambda: self._dequeued)
        with self._interrupts, contextlib.ExitStack() as stack:
            if self._pipe is not None:
                stack.enter_context(self._pipe.watching(self._on_reader_gone))
            while self._remaining != 0 and not self._interrupts.count:
                count = _PIECE
                if self._pipe is not None:
                    count = self._pipe.next_batch_size(lambda: self._interrupts.count)
                if self._interrupts.count:
                    break
                messages = self._dequeue(count)
                if messages is None:  # Ctrl-C has left the request's outcome unknown
                    self._output.interrupted()
                    self._advise_how_to_continue(is_outcome_unknown=True)
                    self._output.say(
                        f"interrupted: {self._summary}; the last request may have dequeued more"
                    )
                    return INTERRUPTED
                if not messages and self._arguments.wait and not self._interrupts.count:
                    # --wait has passed without a message.
                    if not self._dequeued:
                        return NOTHING_THERE
                    return DONE
                self._print(messages)
        if not self._interrupts.count or self._remaining == 0:
            return DONE
        if self._pipe is not None and self._is_stopped_by_reader:
            self._pipe.check_reader()  # raises BrokenPipeError
        self._output.interrupted()
        self._advise_how_to_continue(is_outcome_unknown=False)
        self._output.say(f"interrupted: {self._summary}")
        return INTERRUPTED

    def _on_reader_gone(self) -> None:
        """Stop as after Ctrl-C, unless Ctrl-C has ended the reader too."""
        if not self._interrupts.count:
            self._is_stopped_by_reader = True
            self._interrupts.stop()

    @property
    def _summary(self) -> str:
        """A phrase that says how many messages have been dequeued."""
        if self._dequeued < 2:
            return f"{self._dequeued or 'no'} message was dequeued"
        return f"{self._dequeued} messages were dequeued"

    def _dequeue(self, count: int) -> list[Message] | None:
        """Wait for up to `count` messages, and return them.

        After Ctrl-C, ask for the outcome of the interrupted request. Return None if it stays
        unknown, for example after a second Ctrl-C.
        """
        wanted = min(self._remaining or _PIECE, _PIECE)  # the same in a command that resumes

        def dequeue(client: Client, wait_s: float) -> list[Message]:
            return pacing.dequeue_part(
                client.queue(self._queue), min(count, wanted), wait_s, wanted
            )

        def resume(resuming: Client) -> list[Message]:
            messages = dequeue(resuming, MOMENT_S)  # almost no wait, because the user wants to stop
            if messages:  # if they cannot be printed, --resume must still find them
                resuming.keep_replies()
            return messages

        # The previous request's messages are already printed, so Ctrl-C must not resume it. Forget
        # its token, but note for `_advise_how_to_continue` that there was such a request.
        if self._client.resume_token is not None:
            self._has_sent_earlier_request = True
        self._client.forget_token()
        try:
            try:
                self._interrupts.allowed = True
                if self._interrupts.count:
                    return []
                return dequeue(self._client, self._arguments.wait or _WAIT_S)
            except KeyboardInterrupt:
                # If the program has a SIGINT handler of its own, nothing has counted this press.
                # Otherwise the press counts twice.
                self._interrupts.count += 1
                if self._client.resume_token is None:
                    return []  # nothing was sent
                return ask_again(self._client, resume)
            finally:
                self._interrupts.allowed = False
        except KeyboardInterrupt:  # a second Ctrl-C
            return None
        except NoAnswerError as error:
            # `error.resume` has a token if the request may have been executed. `error.known` is
            # true if the request was certainly not executed.
            self._advise_how_to_continue(is_outcome_unknown=error.resume is not None)
            raise NoAnswerError(
                f"{self._summary}, then the next request failed: {error}", error.known
            ) from error.__cause__ or error
        except RefusedError:
            self._advise_how_to_continue(is_outcome_unknown=False)
            raise

    def _print(self, messages: list[Message]) -> None:
        """Print the messages, one per line, and count them."""
        if self._pipe is not None:
            self._pipe.note_batch(messages)
        if self._output.as_json:
            self._output.lines(
                [json_text(message_object(message), self._output.stdout) for message in messages]
            )
        elif messages:
            self._lines.write([message.data for message in messages])
        self._dequeued += len(messages)
        if self._remaining is not None:
            self._remaining -= len(messages)
            # A hint about resuming the next request must show the new count.
            self._output.resumed_with = f"-n {self._remaining} "

    def _advise_how_to_continue(self, is_outcome_unknown: bool) -> None:
        """End the output with the command that continues this one.

        If `is_outcome_unknown`, the last request may have dequeued messages that were not printed,
        so the command resumes that request.
        """
        options: dict[str, str | None] = {}
        if self._remaining is not None:
            options["-n"] = str(self._remaining)
        has_sent_request = self._has_sent_earlier_request or self._client.resume_token is not None
        if has_sent_request:  # the first request has used up any --resume that the user typed
            options["--resume"] = None  # None removes the option from the typed command
            if is_outcome_unknown:
                options["--resume"] = self._client.resume_token
        command = command_again(self._arguments, options)
        if is_outcome_unknown:
            self._output.last = f"to continue, run within 4 minutes: {command}"
        else:
            self._output.last = f"to continue, run: {command}"
