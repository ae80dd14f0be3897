"""A line on a terminal that says how far a command is, or what it waits for, while it works.

Rules: what is waited for comes when nothing else was written for a while, and changes rarely; how
many and how fast (`count`) is there all the time. The line is gone before anything else is written
(Output calls `hide` before, and `show` after) and when the command ends. A thread of its own writes
it.
"""

import os
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import Self, TextIO

from raftnet import CLIENT_NAME
from raftnet.cli.terminal.text import one_line

FIRST_S = 2.0               # without a word until then; and a text stays so long at least
SAME_S = 5.0                # a text stays so long where only the time has changed
_LOOK_S = 0.25
_LOOKS = 12                 # how fast it goes is told of the time of so many
_COLUMNS = 80               # where the terminal does not say


class WaitingLine:
    """`awaited` gives what is waited for now, "" for nothing. A context manager."""

    def __init__(self, stderr: TextIO, awaited: Callable[[], str]):
        self._stderr = stderr
        self._awaited = awaited
        self._lock = threading.Lock()
        self._began = self._quiet_since = time.monotonic()
        self._shown = ""            # what is waited for, as the terminal shows it
        self._shown_at = 0.0
        self._number: Callable[[], int] | None = None
        self._of = ""               # what that counts
        self._numbers: deque[tuple[float, int]] = deque(maxlen=_LOOKS)
        self._text = ""             # how many and how fast
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._run, name="waiting line", daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self.hide()
        self._text = ""

    def count(self, what: str, number: Callable[[], int]) -> None:
        """From now on it says how many there are, as "lines enqueued", and how fast."""
        with self._lock:
            self._of, self._number = what, number

    def hide(self) -> None:
        """Something else is written now."""
        with self._lock:
            self._quiet_since = time.monotonic()
            if self._shown or self._text:
                self._shown = ""
                self._write("")

    def show(self) -> None:
        """It was written."""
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
                    self._look(time.monotonic())
                else:
                    self._look_at_number(time.monotonic(), self._number())

    def _look(self, now: float) -> None:
        awaited = self._awaited()
        stays_s = SAME_S if awaited == self._shown else FIRST_S
        if awaited and now - max(self._quiet_since, self._shown_at + stays_s - FIRST_S) >= FIRST_S:
            self._shown, self._shown_at = awaited, now
            self._write(f"{CLIENT_NAME}: still waiting for {awaited}, "
                        f"{now - self._began:.0f} s so far")

    def _look_at_number(self, now: float, number: int) -> None:
        if not self._numbers or self._numbers[-1][1] != number:
            self._shown_at = now                # when it moved last
        self._numbers.append((now, number))
        before, earlier = self._numbers[0]
        text = f"{CLIENT_NAME}: {number:,} {self._of}"
        if now - self._shown_at < FIRST_S:
            text += f", {(number - earlier) / max(now - before, _LOOK_S):,.0f} a second"
        elif awaited := self._awaited():
            text += f"; waiting for {awaited}"
        if text != self._text:
            self._text = text
            self._write(text)

    def _write(self, text: str) -> None:
        """In the place of what the line shows."""
        try:
            columns = os.get_terminal_size(self._stderr.fileno()).columns or _COLUMNS
        except OSError:
            columns = _COLUMNS
        width = max(columns - 1, 1)         # the last column would begin the next line
        encoding = self._stderr.encoding or "utf-8"
        shown = one_line(text)[:width].encode(encoding, "backslashreplace").decode(encoding)
        try:
            self._stderr.write(f"\r{' ' * width}\r{shown[:width]}")
            self._stderr.flush()
        except OSError:
            self._over.set()                # the terminal is gone, and nobody left to tell
