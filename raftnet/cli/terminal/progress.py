"""A status line on the terminal that shows a command's progress, or what it is waiting for.

A waiting notice appears after a pause in the output, and changes rarely. A count with its rate is
shown all the time. A separate thread writes the line. It is erased before any other output (Output
calls `hide` before writing and `show` after), and when the command ends.
"""

import os
import threading
from collections import deque
from collections.abc import Callable
from typing import Self, TextIO

from raftnet import CLIENT_NAME
from raftnet.cli.terminal.text import one_line
from raftnet.client.blocking.threads import start_thread
from raftnet.client.core.clocks import clock

FIRST_S = 2.0  # delay before the first notice, and minimum time between two
SAME_S = 5.0  # time between notices that differ only in the elapsed time
_LOOK_S = 0.25
_LOOKS = 12  # the rate is averaged over this many samples
_COLUMNS = 80  # if the terminal's width is unknown


class WaitingLine:
    """The status line, as a context manager. `awaited` returns what is awaited now, or ""."""

    def __init__(self, stderr: TextIO, awaited: Callable[[], str]):
        self._stderr = stderr
        self._awaited = awaited
        self._lock = threading.Lock()
        self._began = self._quiet_since = clock()
        self._shown = ""  # the subject of the current waiting notice
        self._shown_at = 0.0
        self._number: Callable[[], int] | None = None
        self._of = ""  # the label of the count
        self._numbers: deque[tuple[float, int]] = deque(maxlen=_LOOKS)
        self._text = ""  # the line with count and rate
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._run, name="waiting line", daemon=True)

    def __enter__(self) -> Self:
        try:
            start_thread(self._thread)
        except BaseException:  # the shell continues after Ctrl-C
            self._over.set()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self.hide()
        self._text = ""

    def count(self, what: str, number: Callable[[], int] | None) -> None:
        """Show a count and its rate from now on, or with None no count. `what` is a label such as
        "lines enqueued"."""
        with self._lock:
            if self._text:
                self._write("")
            self._of, self._number, self._text = what, number, ""
            self._numbers.clear()

    def hide(self) -> None:
        """Erase the line before other output."""
        with self._lock:
            self._quiet_since = clock()
            if self._shown or self._text:
                self._shown = ""
                self._write("")

    def show(self) -> None:
        """Restore the count after other output."""
        if self._text:
            with self._lock:
                if not self._over.is_set():
                    self._write(self._text)

    def _run(self) -> None:
        while not self._over.wait(_LOOK_S):
            with self._lock:
                if self._over.is_set():
                    return
                if self._number is None:
                    self._look(clock())
                else:
                    self._look_at_number(clock(), self._number())

    def _look(self, now: float) -> None:
        awaited = self._awaited()
        stays_s = SAME_S if awaited == self._shown else FIRST_S
        if awaited and now - max(self._quiet_since, self._shown_at + stays_s - FIRST_S) >= FIRST_S:
            self._shown, self._shown_at = awaited, now
            self._write(
                f"{CLIENT_NAME}: still waiting for {awaited}, {now - self._began:.0f} s so far"
            )

    def _look_at_number(self, now: float, number: int) -> None:
        if not self._numbers or self._numbers[-1][1] != number:
            self._shown_at = now  # when the count last changed
        self._numbers.append((now, number))
        before, earlier = self._numbers[0]
        text = f"{CLIENT_NAME}: {number:,} {self._of}"
        if now - self._shown_at < FIRST_S:
            text += f", {(number - earlier) / max(now - before, _LOOK_S):,.0f} per second"
        elif awaited := self._awaited():
            text += f"; waiting for {awaited}"
        if text != self._text:
            self._text = text
            self._write(text)

    def _write(self, text: str) -> None:
        """Replace the line's text."""
        try:
            columns = os.get_terminal_size(self._stderr.fileno()).columns or _COLUMNS
        except OSError:
            columns = _COLUMNS
        width = max(columns - 1, 1)  # writing to the last column would wrap
        encoding = self._stderr.encoding or "utf-8"
        shown = one_line(text)[:width].encode(encoding, "backslashreplace").decode(encoding)
        try:
            self._stderr.write(f"\r{' ' * width}\r{shown[:width]}")
            self._stderr.flush()
        except OSError:
            self._over.set()  # the terminal is gone
