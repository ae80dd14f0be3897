"""The watchdog: a process that starts the command, and stops it when renewals stop arriving.

The watchdog is separate from the *holder*, the process of `raftnet lock` that renews the lock. It
has its own session, so it still acts if the holder or its process group is frozen or killed. It
inherits blocked signals, and never unblocks them. The two processes exchange lines of JSON over a
socket:

    watchdog    null when it is ready; the command's pid (0 if none was started); the Outcome
    holder      [command, ttl_s, expiry]; then any number of [EXPIRY, time], [SIGNAL, N], [LOST, 0]

The command's words are bytes, written as Latin-1. Times are those of the client's `clock`.

`expiry` is the time before which the lock cannot expire, and each renewal moves it forward. The
constants *_SHARE are fractions of the lock's time to live, `ttl_s`. The command gets SIGTERM when
only TERM_SHARE of it is left before the expiry, and SIGKILL when only _KILL_SHARE is left.
"""

import contextlib
import json
import math
import os
import queue
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterable
from typing import NamedTuple

from raftnet.cli.supervision.processtree import (
    SET_CHILD_SUBREAPER,
    SET_PDEATHSIG,
    ProcessTree,
    prctl,
)

# The kinds of the holder's messages, and the watchdog's own event for the end of the command.
EXPIRY = "expiry"
SIGNAL = "signal"
LOST = "lost"
_EXITED = "exited"
# Fractions of the lock's time to live.
TERM_SHARE = 0.3  # the command gets SIGTERM when only this much is left
_KILL_SHARE = 0.1  # the command gets SIGKILL when only this much is left
CHECK_SHARE = 0.02  # the interval between checks
# The longest interval between checks. It is short, because a timeout does not count the time in
# which the machine is suspended, and the lock may have expired meanwhile.
CHECK_S_MAX = 0.1
_GRACE_S = 2.0  # the time that processes get to exit before the next, stronger signal


class Outcome(NamedTuple):
    """How the command ended."""

    status: int = 0  # its exit status, or the negated number of the signal that killed it
    stopped: str = ""  # why the watchdog stopped it: EXPIRY or LOST
    errno: int = 0  # why it could not be started


def _clock() -> float:
    """Return the time in seconds, by the same clock as the client library's `clock`.

    That function is copied here, because importing it would double this process's start time.
    """
    boot_time = getattr(time, "CLOCK_BOOTTIME", None)
    if boot_time is None:
        return time.monotonic()
    return time.clock_gettime(boot_time)


def original_environment() -> dict[str, str]:
    """Return the environment variables as they were before Python changed LC_CTYPE.

    If Python starts in the C locale, it sets LC_CTYPE to a UTF-8 locale (PEP 538). The user's
    command must not inherit that. So the variable gets its original value, or is removed.
    """
    environment = dict(os.environ)
    if environment.get("LC_CTYPE") not in ("C.UTF-8", "C.utf8", "UTF-8"):
        return environment
    try:
        with open("/proc/self/environ", "rb") as file:
            original_entries = file.read().split(b"\0")
    except OSError:
        # Without /proc, the original value is unknown. But before Python 3.15, UTF-8 mode is on
        # only if it was requested or the locale was C. In the second case, Python has set
        # LC_CTYPE, unless LC_ALL is set: Python then leaves LC_CTYPE alone.
        was_c_locale = (
            sys.flags.utf8_mode
            and sys.version_info < (3, 15)
            and "PYTHONUTF8" not in environment
            and "LC_ALL" not in environment
        )
        if not was_c_locale:
            return environment
        original_entries = []
    del environment["LC_CTYPE"]
    for entry in original_entries:
        if entry.startswith(b"LC_CTYPE="):
            environment["LC_CTYPE"] = os.fsdecode(entry).removeprefix("LC_CTYPE=")
            break
    return environment


def send(channel: socket.socket, message: object) -> None:
    """Send a message to the other process, unless it has ended."""
    with contextlib.suppress(OSError):
        channel.sendall(f"{json.dumps(message)}\n".encode())


class Watchdog:
    """Supervises one running command, and reaps all children of this process."""

    def __init__(self, pid: int, ttl_s: float, expiry: float) -> None:
        self._pid = pid
        self._ttl_s = ttl_s
        self._expiry = expiry  # the time before which the lock cannot expire
        # Pairs of a kind (SIGNAL, LOST or _EXITED) and a signal's number or 0.
        self._events: queue.SimpleQueue[tuple[str, int]] = queue.SimpleQueue()
        self._exit_status = 0  # the command's exit status, as in Outcome

    def listen(self, lines: Iterable[str]) -> None:
        """Receive the holder's messages. The lock counts as lost when the holder has ended."""
        with contextlib.suppress(OSError):
            for kind, value in map(json.loads, lines):
                if kind == EXPIRY:
                    self._expiry = value
                else:
                    self._events.put((kind, value))
        self._events.put((LOST, 0))

    def _reap(self) -> None:
        """Wait for child processes until none is left. Post an event when the command exits."""
        with contextlib.suppress(ChildProcessError):
            while True:
                pid, status = os.wait()
                if pid == self._pid:
                    self._exit_status = os.waitstatus_to_exitcode(status)
                    self._events.put((_EXITED, 0))

    def run(self) -> Outcome:
        """Wait for the command, forward signals, and stop it if the lock is lost or may expire.

        After an ordinary exit, return at once. If the command was sent a signal or died of one,
        also wait for its descendants. The reason is that a shell dies at once, and leaves its
        current command running.
        """
        tree = ProcessTree(self._pid)
        # The reaper sets `_exit_status`, which is 0 until then, and negative for death by a signal.
        reaper = threading.Thread(target=self._reap, daemon=True)
        reaper.start()
        stop_reason = ""  # LOST or EXPIRY, once the command is being stopped
        forwarded_signal = 0  # the last one, or 0
        term_at = kill_at = math.inf  # when to send SIGTERM and SIGKILL
        while True:
            kind = ""  # of the next event: SIGNAL, LOST or _EXITED, or "" if none comes in time
            signal_number = 0
            with contextlib.suppress(queue.Empty):  # wake up regularly to check the times below
                kind, signal_number = self._events.get(
                    timeout=min(CHECK_SHARE * self._ttl_s, CHECK_S_MAX)
                )
            now = _clock()

            if not stop_reason:
                if kind == LOST:
                    stop_reason = LOST
                    term_at = now
                    kill_at = now + _GRACE_S
                elif now >= self._expiry - TERM_SHARE * self._ttl_s:
                    stop_reason = EXPIRY
                    term_at = now
                    kill_at = now + (TERM_SHARE - _KILL_SHARE) * self._ttl_s

            if kind == SIGNAL:
                forwarded_signal = signal_number
                tree.send(signal_number)
            elif kind == _EXITED and not stop_reason:
                if self._exit_status >= 0 and not forwarded_signal:  # an ordinary exit
                    break
                # Descendants may remain, because the background jobs of a shell ignore SIGINT. They
                # get SIGTERM after a while, unless they have just had it.
                if forwarded_signal != signal.SIGTERM:
                    term_at = now + _GRACE_S

            # `kill_at` counts from when the stop began, so it may be later than the lock allows.
            kill_deadline = self._expiry - _KILL_SHARE * self._ttl_s
            if now >= min(kill_at, kill_deadline):
                tree.send(signal.SIGKILL)
            elif now >= term_at:
                tree.send(signal.SIGTERM, signal.SIGCONT)  # SIGCONT wakes a stopped process
                term_at = math.inf

            is_signal_involved = stop_reason or forwarded_signal or self._exit_status < 0
            if is_signal_involved and not tree.members() and not reaper.is_alive():
                break
        return Outcome(self._exit_status, stop_reason)


def _prepare_command() -> None:
    """Set up the command's process, between fork and exec."""
    # Let Linux kill the command when the watchdog dies, in case the holder is killed too.
    prctl(SET_PDEATHSIG, signal.SIGKILL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())  # unblock all signals


def main(channel: socket.socket) -> None:
    """Run the command that the holder sends, and report its outcome."""
    channel.set_inheritable(False)
    prctl(SET_CHILD_SUBREAPER, 1)  # adopt the command's orphaned descendants
    send(channel, None)  # ready
    lines = channel.makefile()
    try:
        words, ttl_s, expiry = json.loads(lines.readline())
    except OSError, ValueError:  # the holder was killed
        return
    pid = 0
    outcome = Outcome(stopped=EXPIRY)  # in case too little time is left to start the command
    try:
        if _clock() < expiry - TERM_SHARE * ttl_s:
            command = subprocess.Popen(
                [word.encode("latin-1") for word in words],
                close_fds=False,
                env=original_environment(),
                preexec_fn=_prepare_command,  # noqa: PLW1509
            )
            pid = command.pid
    except OSError as error:
        outcome = Outcome(errno=error.errno or 0)
    os.setsid()  # only now, so that the command stays in the terminal's session
    send(channel, pid)
    if pid:
        # The user may have pressed Ctrl-C before the command was there to receive it. The signal is
        # then pending in this process, which blocks it.
        for number in signal.sigpending() & {signal.SIGINT, signal.SIGQUIT}:
            os.kill(pid, number)
        watchdog = Watchdog(pid, ttl_s, expiry)
        threading.Thread(target=watchdog.listen, args=(lines,), daemon=True).start()
        outcome = watchdog.run()
    send(channel, outcome)
    os._exit(0)  # the other threads may still be waiting


if __name__ == "__main__":
    main(socket.socket(fileno=int(sys.argv[1])))
