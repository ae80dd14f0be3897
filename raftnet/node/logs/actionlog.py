"""ActionLog: what a node does, line by line, without slowing a loaded node.

A terminal is watched. It gets every entry, with those who acknowledged it, and below all lines one
that is rewritten in place and tells of the heartbeats (terminal.py). A file is read days later: it
gets dates, and neither entries nor heartbeats. The same as JSON has an object a line.

Of one kind of action, up to a fixed number of lines a second are written one by one; the rest is
counted, and the count is one line. Writing happens in a thread of `logging`'s own (QueueListener):
a terminal or pipe that nobody reads never stops the node; lines that find no room are dropped and
counted too. Lines: `[127.0.0.1:5001] [12:34:56.789] leader term 3: text`; in a file the date stands
before the time.
"""

import json
import logging
import logging.handlers
import queue
import sys
import time
from collections.abc import Callable
from datetime import datetime
from typing import TextIO

from raftnet.node.logs.terminal import TerminalHandler, is_capable

DEBUG, INFO, WARNING, ERROR = logging.DEBUG, logging.INFO, logging.WARNING, logging.ERROR
LEVELS = {"debug": DEBUG, "info": INFO, "warning": WARNING, "error": ERROR}
TERMINAL, FILE, JSON = FORMATS = ("terminal", "file", "json")
# What goes on all the time: nobody looks for it later.
_TRAFFIC = frozenset((
    "acknowledgement received", "acknowledgement sent", "append", "append received", "append sent",
    "apply", "executed entries", "heartbeat answer", "heartbeat received", "heartbeat sent",
    "read"))
# On a terminal other lines tell the same, and these would push them away.
_UNWATCHED = _TRAFFIC - {"executed entries"} | {
    "accept", "announced times", "connect", "pre-vote", "repair", "request"}
_WATCHED_PER_SECOND = {"executed entries": 10}      # of other kinds: the usual number
_WINDOW_S = 1.0
_LINES_WAITING_MAX = 10_000
_STOP_WAIT_S = 2.0


class _BoundedQueueHandler(logging.handlers.QueueHandler):
    """Drops a line rather than waiting for room."""

    def __init__(self, lines: queue.Queue):
        super().__init__(lines)
        self.dropped = 0

    def enqueue(self, record):
        try:
            self.queue.put_nowait(record)
        except queue.Full:
            self.dropped += 1


class _PatientListener(logging.handlers.QueueListener):
    """Waits for room where the queue is full when it is to end, but only for a while."""

    def end(self, within_s: float) -> bool:
        """Write what is there; whether that was done in time. Starts no other thread: a process
        that ends for want of memory would get none."""
        until_s = time.monotonic() + within_s
        try:
            self.queue.put(self._sentinel, timeout=within_s)
        except queue.Full:
            return False
        self._thread.join(max(0.0, until_s - time.monotonic()))
        return not self._thread.is_alive()


class ActionLog:
    """The action log of one node. `state()` gives the words between the time and the text, `live()`
    the text of the line that is rewritten in place. `form`: one of FORMATS; None: as it suits the
    stream."""

    def __init__(self, address: str, level: int = INFO, lines_per_second: int = 3,
                 everything: bool = False, stream: TextIO | None = None, form: str | None = None):
        self.state: Callable[[], str] = lambda: "starting"
        self.live: Callable[[], str] | None = None
        self.level = level
        self._per_window = lines_per_second
        self._everything = everything
        self._address = address
        stream = stream or sys.stderr
        if form is None:
            form = TERMINAL if stream is not None and stream.isatty() else FILE
        self._form = form
        shows_all = everything or level <= DEBUG
        self._is_watched = form == TERMINAL and is_capable(stream) and not shows_all
        self._untold = frozenset[str]()
        if self._is_watched:
            self._untold = _UNWATCHED
        elif form != TERMINAL and not shows_all:
            self._untold = _TRAFFIC
        self._window_end = 0.0
        self._counts: dict[str, int] = {}       # lines of this window, by kind
        self._skipped: dict[str, int] = {}      # kinds that have had theirs: how many more came
        self._levels: dict[str, int] = {}       # of these
        self._logger = logging.Logger("raftnet", level)     # not in the global tree
        self._handler = _BoundedQueueHandler(queue.Queue(_LINES_WAITING_MAX))
        self._logger.addHandler(self._handler)
        output = (TerminalHandler(stream) if self._is_watched and stream is not None
                  else logging.StreamHandler(stream))
        output.handleError = lambda record: None    # a closed terminal is no reason to stop
        self._listener = _PatientListener(self._handler.queue, output)
        self._live_due = 0.0
        self._listener.start()

    def say(self, kind: str, text: str | Callable[..., str], *values, level: int = INFO) -> None:
        """One action of a kind. `values` are formatted into `text`, or `text` is called with them,
        only if the line is written; "": there is nothing to tell."""
        if level < self.level or kind in self._untold and level < WARNING:
            return
        if kind in self._skipped and level < ERROR:
            self._skipped[kind] += 1        # until `tick` ends the window
            return
        now = time.monotonic()
        if now >= self._window_end:
            self._end_window(now)
        count = self._counts.get(kind, 0) + 1
        self._counts[kind] = count
        if (count <= _WATCHED_PER_SECOND.get(kind, self._per_window) or level >= ERROR
                or self._everything):
            if isinstance(text, str):
                self._write(level, text % values if values else text)
            elif written := text(*values):
                self._write(level, written)
            else:
                self._counts[kind] = count - 1
        else:
            self._skipped[kind] = 1
            self._levels[kind] = level

    def tick(self) -> None:
        """Write the counts of a window that is over; called some times a second."""
        if self._skipped and time.monotonic() >= self._window_end:
            self._end_window(time.monotonic())
        if self._is_watched and self.live is not None and time.monotonic() >= self._live_due:
            self._live_due = time.monotonic() + _WINDOW_S
            self._write(INFO, self.live(), live=True)

    def _end_window(self, now: float) -> None:
        for kind, count in self._skipped.items():
            self._write(self._levels[kind], f"{kind}: suppressed {count} more "
                        f"line{'s' if count > 1 else ''} in the last second")
        if self._handler.dropped:
            self._write(WARNING, f"dropped {self._handler.dropped} log lines: the output is not "
                        "being read")
            self._handler.dropped = 0
        self._skipped.clear()
        self._counts.clear()
        self._window_end = now + _WINDOW_S

    def _write(self, level: int, text: str, live: bool = False) -> None:
        now = time.time()
        if self._form == JSON:
            when = datetime.fromtimestamp(now).astimezone().isoformat(timespec="milliseconds")
            self._logger.log(level, "%s", json.dumps({
                "time": when, "level": logging.getLevelName(level).lower(), "node": self._address,
                "state": self.state(), "text": text}))
            return
        clock = time.strftime("%H:%M:%S" if self._form == TERMINAL else "%Y-%m-%d %H:%M:%S",
                              time.localtime(now))
        if not self._is_watched:
            clock += f".{int(now * 1000) % 1000:03d}"
        if not text.isprintable():      # parts may be a stranger's: no lines or colours of theirs
            text = "".join(c if c.isprintable() else "?" for c in text)
        mark = "" if level < WARNING else "WARNING: " if level < ERROR else "ERROR: "
        place = "" if live else f"[{self._address}] "   # the lines above have it
        self._logger.log(level, "%s[%s] %s: %s%s", place, clock, self.state(), mark, text,
                         extra={"live": live})

    def stop(self) -> bool:
        """Write what is waiting; gives up after two seconds where nobody reads. Whether all was
        written: else the thread still holds the stream, and nobody may touch it."""
        self._end_window(time.monotonic())
        if self._is_watched:
            self._logger.info("", extra={"live": True})
        return self._listener.end(_STOP_WAIT_S)
