"""A status line on the terminal that shows a command's progress, or what it is waiting for.

The line shows one of two things. A *count*, such as "1,200 lines enqueued, 400 per second", is
shown all the time. A command without a count gets a *notice*, such as "still waiting for ...", once
it has printed nothing for FIRST_S seconds.

A separate thread refreshes the line every _LOOK_S seconds. The line is erased before any other
output (Output calls `hide` before writing and `show` after), and when the command ends.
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
_LOOK_S = 0.25  # the interval at which the thread samples the progress
_SAMPLES_MAX = 12  # the rate is averaged over this many samples
_COLUMNS = 80  # if the terminal's width is unknown


class WaitingLine:
    """The status line, as a context manager.

    `awaited` returns a phrase for what the command is waiting for at the moment, or "".
    """

    def __init__(self, stderr: TextIO, awaited: Callable[[], str]):
        self._stderr = stderr
        self._awaited = awaited
        self._lock = threading.Lock()
        self._began = self._quiet_since = clock()
        self._notice_subject = ""  # what the visible waiting notice names; "" if there is none
        self._updated_at = 0.0  # when the notice was last written, or the count last changed
        self._read_count: Callable[[], int] | None = None
        self._count_label = ""
        self._samples: deque[tuple[float, int]] = deque(maxlen=_SAMPLES_MAX)  # (time, count)
        self._count_text = ""  # the line with the count and its rate
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, name="waiting line", daemon=True)

    def __enter__(self) -> Self:
        try:
            start_thread(self._thread)
        except BaseException:  # the prompt continues after Ctrl-C, so the thread must end
            self._stopped.set()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        self.hide()
        self._count_text = ""

    def count(self, what: str, number: Callable[[], int] | None) -> None:
        """Show the count that `number` returns, and its rate. If `number` is None, stop counting.

        `what` is a label such as "lines enqueued".
        """
        with self._lock:
            if self._count_text:
                self._write("")
            self._count_label = what
            self._read_count = number
            self._count_text = ""
            self._samples.clear()

    def hide(self) -> None:
        """Erase the line before other output."""
        with self._lock:
            self._quiet_since = clock()
            if self._notice_subject or self._count_text:
                self._notice_subject = ""
                self._write("")

    def show(self) -> None:
        """Restore the count after other output."""
        if self._count_text:
            with self._lock:
                if not self._stopped.is_set():
                    self._write(self._count_text)

    def _run(self) -> None:
        """Update the line every _LOOK_S seconds, until the command ends."""
        while not self._stopped.wait(_LOOK_S):
            with self._lock:
                if self._stopped.is_set():
                    return
                if self._read_count is None:
                    self._update_notice(clock())
                else:
                    self._update_count(clock(), self._read_count())

    def _update_notice(self, now: float) -> None:
        """Write a "still waiting" notice, if the command is waiting and a notice is due."""
        awaited = self._awaited()
        if not awaited:
            return
        interval_s = FIRST_S
        if awaited == self._notice_subject:  # only the elapsed time would change, so wait longer
            interval_s = SAME_S
        # A notice is due when FIRST_S has passed since the last other output (`_quiet_since`), and
        # `interval_s` since the previous notice (`_updated_at`). Both become one wait of FIRST_S,
        # which starts later by the difference between the intervals.
        wait_start = max(self._quiet_since, self._updated_at + interval_s - FIRST_S)
        if now - wait_start >= FIRST_S:
            self._notice_subject = awaited
            self._updated_at = now
            self._write(
                f"{CLIENT_NAME}: still waiting for {awaited}, {now - self._began:.0f} s so far"
            )

    def _update_count(self, now: float, count: int) -> None:
        """Show the count, followed by its rate or, if it has stalled, by what is awaited."""
        previous_count = None
        if self._samples:
            _, previous_count = self._samples[-1]
        if count != previous_count:
            self._updated_at = now
        self._samples.append((now, count))

        text = f"{CLIENT_NAME}: {count:,} {self._count_label}"
        # A count has stalled after the same time of silence that would cause a notice.
        has_changed_recently = now - self._updated_at < FIRST_S
        if has_changed_recently:
            oldest_time, oldest_count = self._samples[0]
            elapsed_s = max(now - oldest_time, _LOOK_S)  # not 0, even with only one sample
            rate = (count - oldest_count) / elapsed_s
            text += f", {rate:,.0f} per second"
        else:
            awaited = self._awaited()
            if awaited:
                text += f"; waiting for {awaited}"
        if text != self._count_text:
            self._count_text = text
            self._write(text)

    def _write(self, text: str) -> None:
        """Replace the line's text, cut to the terminal's width. An empty text erases the line."""
        try:
            columns = os.get_terminal_size(self._stderr.fileno()).columns or _COLUMNS
        except OSError:
            columns = _COLUMNS
        width = max(columns - 1, 1)  # writing to the last column would wrap
        encoding = self._stderr.encoding or "utf-8"
        # Escaping what the terminal cannot encode makes the text longer, so it is cut again below.
        shown = one_line(text)[:width].encode(encoding, "backslashreplace").decode(encoding)
        try:
            self._stderr.write(f"\r{' ' * width}\r{shown[:width]}")
            self._stderr.flush()
        except OSError:
            self._stopped.set()  # the terminal is gone
