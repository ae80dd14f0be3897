"""enqueue -: a message per line of stdin, pipelined, and what became of each line.

Rules: each line is enqueued or refused by itself. The ids of those that are enqueued are printed in
their order, those that are refused are named on stderr, and make the exit status 1. Wherever it
ends early, the line says up to where the outcome is known, and what is known of the rest; and the
last line is the command that goes on there, with the same input (lineplace.py). Without --raw, a
blank line is skipped, but has its number.
"""

import argparse
import sys
from collections import deque
from collections.abc import Iterator
from dataclasses import replace
from itertools import chain, islice
from zlib import crc32

from raftnet.cli.exitstatus import DONE, INTERRUPTED, REFUSED
from raftnet.cli.lines.lineinput import chosen_encoding, read_lines, stdin_descriptor
from raftnet.cli.lines.lineplace import LinePlace
from raftnet.cli.nextcommand import command_again
from raftnet.cli.output import Output
from raftnet.cli.terminal.interrupts import Interrupts
from raftnet.client.blocking.stream import OUTCOME_LOST, Stream, resume_stream
from raftnet.client.calls.enqueues import stream_encoder
from raftnet.client.client import Client
from raftnet.client.core.clocks import clock
from raftnet.client.core.session import FRAME_COMMAND_BYTES_MAX, FRAME_COMMANDS_MAX
from raftnet.client.values.checks import queue_name
from raftnet.errors import MalformedError, NoAnswerError, RefusedError
from raftnet.input.plaintext import is_blank
from raftnet.limits import WireConfig

IDS_HELD_MAX = 1_000            # until they are printed
_END = object()
_GRACE_S = 3.0                  # after Ctrl-C, for the answers to what was sent
_DIFFERS = ("--resume: the input or the options differ from those of the earlier command; nothing "
            "was sent")

Outcome = int | RefusedError    # of a line: the id of its message, or why there is none


def enqueue_lines(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Gives the exit status; raises OSError where the ids could not be written."""
    return _Lines(client, arguments, output).run()


class _Lines:
    def __init__(self, client: Client, arguments: argparse.Namespace, output: Output):
        self._client = client
        self._arguments = arguments
        self._output = output
        self._encode = stream_encoder(queue_name(arguments.queue), arguments.priority,
                                      arguments.delay, arguments.ttl, group=arguments.group,
                                      keep_s=arguments.keep)
        place = arguments.resume or LinePlace()
        self._begin = place.line            # the first line that this command deals with
        self._earlier = place               # lines whose outcome another command left open
        self._nobody_knows = False          # it stays open
        self._is_same_input = False         # the lines before `_begin` were read and compared
        self._read = 0                      # lines that stdin gave
        self._skips_blank = not arguments.raw
        self._ended = False                 # it gave all
        self._known = place.line - 1        # up to this line the outcome is known
        self._enqueued = self._refused = 0  # lines among these, from `_begin` on
        self._untold: tuple[int, int, str] | None = None    # refused: first, last, why
        self._too_long: deque[int] = deque()    # numbers of lines behind that were not sent
        self._ids: list[str] = []           # not printed yet
        self._unread: MalformedError | None = None
        # Checksums of the options and of the lines: of all that were read, of those before
        # `_begin`, and up to the last with an outcome.
        self._check = self._begin_check = crc32(self._encode(b""))
        self._known_check = place.check if place.line > 1 else self._check
        self._open: deque[tuple[int, int]] = deque()    # number, checksum: lines without an outcome
        self._interrupts = Interrupts()
        self._stream: Stream | None = None

    def run(self) -> int:
        """Until stdin ends, cannot be read, or nobody takes the ids."""
        lines = read_lines(stdin_descriptor(), self._pass_over, chosen_encoding(self._arguments))
        if not sys.stdin.isatty():          # else somebody types there
            self._output.count("lines enqueued", lambda: self._enqueued)
        error = None
        try:
            with self._interrupts:
                self._perform(lines)
        except KeyboardInterrupt:
            self._interrupts.count += 1
        except (NoAnswerError, RefusedError) as raised:
            error = raised
        place = self._place()
        told = self._told_so_far(place)
        self._tell_all()
        interrupted = self._interrupts.count and not (self._ended and self._known >= self._read)
        if error or interrupted or self._output.failed or self._unread:
            self._say_how_to_go_on(place)
        if error is not None:
            error.args = (f"{error}; {told}",)
            if isinstance(error, NoAnswerError):
                error.resume = None         # our last line says more
            raise error
        if interrupted:
            self._output.interrupted()
            self._output.say(f"interrupted: {told}")
            return INTERRUPTED
        if self._output.failed is not None:
            self._output.say(f"{told}; stopped reading because the ids could not all be written: "
                             f"{self._output.failed.strerror}")
            raise self._output.failed
        if self._unread is not None:
            raise MalformedError(f"{self._unread}; {told}")
        return REFUSED if self._refused else DONE

    def _perform(self, lines: Iterator[bytes | None]) -> None:
        given = self._pass_known(self._lines(lines))
        self._ask_for_earlier(given)
        if self._interrupts.count:
            return
        self._stream = Stream(self._client, queue_name(self._arguments.queue), self._encode, True,
                              self._check_interrupts)
        for outcome in self._stream.ids(self._printing_between(given)):
            self._take(outcome)

    def _printing_between(self, given: Iterator[bytes | None]) -> Iterator[bytes | None]:
        """Pass the lines on, and print the ids so far when many are held or input is awaited."""
        ids, output = self._ids, self._output
        for line in given:
            yield line
            if line is None or len(ids) >= IDS_HELD_MAX:
                self._tell_all()
            if output.failed is not None:
                return

    def _check_interrupts(self) -> None:
        interrupts = self._interrupts
        if interrupts.count > 1 or interrupts.count and clock() - interrupts.since > _GRACE_S:
            raise KeyboardInterrupt

    def _lines(self, lines: Iterator[bytes | None]) -> Iterator[bytes | None]:
        """Stdin's lines, up to its end or Ctrl-C; a None each time when nothing has come yet."""
        interrupts = self._interrupts
        while True:
            try:
                interrupts.allowed = True
                if interrupts.count:
                    return
                line = next(lines, _END)
            except KeyboardInterrupt:
                return
            except MalformedError as error:
                self._unread = error        # what was read before is enqueued all the same
                return
            finally:
                interrupts.allowed = False
            if line is _END:
                self._ended = True
                return
            if line is not None:
                number = self._read + 1
                self._check = crc32(line, self._check ^ 1)
                if number < self._begin:
                    self._begin_check = self._check
                elif self._skips_blank and is_blank(line):
                    self._read = number
                    continue
                else:
                    self._open.append((number, self._check))
                self._read = number
            yield line

    def _pass_over(self, number: int) -> None:
        self._read = number
        if number < self._begin:
            return
        self._too_long.append(number)       # told at once: its place among the answers may be far
        self._output.say(f"line {number} was not enqueued: it exceeds the maximum message size of "
                         f"{WireConfig().message_bytes_max} bytes")

    # --- what an earlier command did

    def _pass_known(self, given: Iterator[bytes | None]) -> Iterator[bytes | None]:
        """Read the lines that it dealt with, and return the rest. Nothing is sent if that was
        another input."""
        last = self._begin - 1
        while self._read < last and (line := next(given, _END)) is not _END:
            if self._open:      # the last of them was too long, so this is the first of the rest
                given = chain([line], given)
        if self._interrupts.count or self._unread is not None:
            return given
        if self._read < last:
            raise MalformedError(f"--resume: this input has {self._read} lines, but the earlier "
                                 f"command processed {last}; pass the same input")
        if self._earlier.check not in (None, self._begin_check):
            raise MalformedError(_DIFFERS)
        self._known_check = self._begin_check
        self._is_same_input = True
        return given

    def _read_open(self, given: Iterator[bytes | None]) -> list[bytes]:
        """Read the lines whose outcome it left open, and check that they are the same: a stored
        reply would confirm any others too. The list is short if the input ends early."""
        place = self._earlier
        lines = list(islice((line for line in given if line is not None), place.count))
        if len(lines) == place.count and self._check != place.open_check:
            raise MalformedError(_DIFFERS)
        return lines

    def _ask_for_earlier(self, given: Iterator[bytes | None]) -> None:
        """Learn what became of the lines whose outcome it left open, and enqueue those that were
        not: a request at a time, as each says how many lines the next one is behind."""
        if not self._earlier.session:
            return
        waiting = deque(self._read_open(given))
        if len(waiting) < self._earlier.count:
            self._check_more_came()
            return
        while self._earlier.session:
            place = self._earlier
            commands = []
            size = 0
            for line in islice(waiting, FRAME_COMMANDS_MAX):
                commands.append(self._encode(line))
                size += len(line)
                if size >= FRAME_COMMAND_BYTES_MAX:
                    break
            outcomes = self._outcomes(place, commands)
            for outcome in outcomes:
                waiting.popleft()
                self._take(outcome)
            self._tell_all()
            left = place.count - len(outcomes)
            self._earlier = LinePlace(
                self._known + 1, self._known_check, place.session, place.sequence + len(outcomes),
                left, open_check=place.open_check).sent_now() if left > 0 else LinePlace()

    def _check_more_came(self) -> None:
        if not self._interrupts.count and self._unread is None:
            raise MalformedError(f"--resume: this input ends at line {self._read}, but the earlier "
                                 "command enqueued more lines; pass the same input")

    def _outcomes(self, place: LinePlace, commands: list[bytes]) -> list[Outcome]:
        try:
            return resume_stream(self._client, place.session, place.sequence, place.late, commands)
        except RefusedError as error:
            if error.code not in OUTCOME_LOST:
                raise
            self._nobody_knows = True
            last, _ = self._open[place.count - 1]
            raise RefusedError(
                error.code, f"{error}: it is no longer known whether lines {place.line} to {last} "
                f"were enqueued. Check the queue, then use --resume {last + 1} to skip these "
                f"lines, or --resume {place.line} to send them again", error.leader) from error

    # --- outcomes

    def _take(self, result: Outcome) -> None:
        """That of the next line that was sent."""
        number, check = self._open[0]
        follows_too_long = self._too_long and self._pass_too_long(before=number)
        self._known, self._known_check = number, check
        self._open.popleft()
        if isinstance(result, RefusedError):
            self._refused += 1
            first, _, why = self._untold or (0, 0, "")
            if follows_too_long or why != str(result):
                self._tell_all()
                first = self._known
            self._untold = first, self._known, str(result)
            return
        if self._untold is not None:        # a terminal shows all in the order of the lines
            self._tell_all()
        self._enqueued += 1
        self._ids.append(str(result))

    def _pass_too_long(self, before: int) -> bool:
        """Count the too long lines before that line as refused. Return whether there were any."""
        refused = self._refused
        while self._too_long and self._too_long[0] < before:
            self._too_long.popleft()
            self._refused += 1
        return self._refused > refused

    def _place(self) -> LinePlace:
        """Where the next command goes on. Takes the last answers."""
        open_lines = None
        if self._stream is not None:
            for outcome in self._stream.take_ids():
                self._take(outcome)
            open_lines = self._stream.in_flight()
        if self._earlier.session:
            return self._earlier
        if self._is_same_input and not self._open:      # any further lines were blank or too long
            self._pass_too_long(before=self._read + 1)
            self._known, self._known_check = self._read, self._check
        place = LinePlace(self._known + 1, self._known_check)
        if open_lines is None:
            return place
        return replace(place, session=open_lines.session, sequence=open_lines.sequence,
                       count=open_lines.messages,
                       open_check=self._open[open_lines.messages - 1][1]).sent_now()

    def _say_how_to_go_on(self, place: LinePlace) -> None:
        """In the last line, unless that cannot be, or is to begin anew, or somebody types."""
        if (place.line > 1 or place.session) and not self._nobody_knows and not sys.stdin.isatty():
            limit = " within 4 minutes" if place.session else ""
            self._output.last = (f"to continue, pass the same input{limit} to: "
                                 f"{command_again(self._arguments, {'--resume': str(place)})}")

    def _told_so_far(self, place: LinePlace) -> str:
        """What became of the lines."""
        known, refused = self._known, self._refused
        last = max(known, self._read, place.line + place.count - 1)
        if refused:
            lines = f"lines {self._begin} to {known}" if known > self._begin else f"line {known}"
            text = f"{lines}: {self._enqueued} enqueued, {refused} refused"
        elif self._enqueued:
            text = f"{_lines(self._begin, known)} enqueued"
        else:
            text = ""
        if last == known or self._nobody_knows:
            return text or f"no {'' if self._begin == 1 else 'further '}lines were enqueued"
        rest = f"{_lines(known + 1, last)} {'possibly' if place.session else 'not'} enqueued"
        return f"{text}; {rest}" if text else rest

    def _tell_all(self) -> None:
        """The ids, and the refusals behind them."""
        ids, untold = self._ids, self._untold
        if ids and self._output.failed is None:
            try:
                self._output.lines(ids)
            except OSError:
                if self._output.failed is None:
                    raise
                # remembered there: the answers that are on their way are taken first
        ids.clear()
        if untold is not None:
            self._untold = None
            self._output.say(f"{_lines(*untold[:2])} not enqueued: {untold[2]}")


def _lines(first: int, last: int) -> str:
    return f"line {first} was" if first == last else f"lines {first} to {last} were"
