"""The watchdog: a process that starts the command, and stops it when renewals stop arriving.

It is separate from `raftnet lock` and has its own session, so it still acts if that process or its
process group is frozen or killed. It inherits blocked signals, and never unblocks them. The two
processes exchange lines of JSON over a socket:

    watchdog    null when it is ready; the command's pid (0 if none was started); the Outcome
    holder      [command, ttl_s, expiry]; then any number of [EXPIRY, time], [SIGNAL, N], [LOST, 0]

The command's words are bytes, written as Latin-1. Times are those of the client's `clock`.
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

EXPIRY, SIGNAL, LOST, _EXITED = "expiry", "signal", "lost", "exited"
# Shares of the time to live: what is left at SIGTERM and at SIGKILL, and the interval of checks.
TERM_SHARE, _KILL_SHARE, CHECK_SHARE = 0.3, 0.1, 0.02
CHECK_S_MAX = 0.1  # timeouts do not count the time in which the machine is suspended
_GRACE_S = 2.0


class Outcome(NamedTuple):
    """How the command ended."""

    status: int = 0  # negative: the signal that killed it
    stopped: str = ""  # why the watchdog stopped it: EXPIRY or LOST
    errno: int = 0  # why it could not be started


def _clock() -> float:
    """Return the time of the client's clock. Importing the client would double the start time."""
    boot_time = getattr(time, "CLOCK_BOOTTIME", None)
    return time.monotonic() if boot_time is None else time.clock_gettime(boot_time)


def original_environment() -> dict[str, str]:
    """Return the environment without the LC_CTYPE that Python sets in the C locale (PEP 538)."""
    environment = dict(os.environ)
    if environment.get("LC_CTYPE") not in ("C.UTF-8", "C.utf8", "UTF-8"):
        return environment
    try:
        with open("/proc/self/environ", "rb") as file:
            given = [each for each in file.read().split(b"\0") if each.startswith(b"LC_CTYPE=")]
    except OSError:
        # The old value is lost. Before Python 3.15, UTF-8 mode shows that it meant the C locale.
        if (
            not sys.flags.utf8_mode
            or sys.version_info >= (3, 15)
            or environment.keys() & {"PYTHONUTF8", "LC_ALL"}
        ):
            return environment
        given = []
    del environment["LC_CTYPE"]
    return environment | dict(os.fsdecode(each).split("=", 1) for each in given[:1])


def send(channel: socket.socket, message: object) -> None:
    """Send a message to the other process, unless it has ended."""
    with contextlib.suppress(OSError):
        channel.sendall(f"{json.dumps(message)}\n".encode())


class Watchdog:
    """The supervision of one running command. Reaps all children of this process."""

    def __init__(self, pid: int, ttl_s: float, expiry: float) -> None:
        self._pid = pid
        self._ttl_s = ttl_s
        self._expiry = expiry
        self._events: queue.SimpleQueue[tuple[str, int]] = queue.SimpleQueue()
        self._status = 0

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
        with contextlib.suppress(ChildProcessError):
            while True:
                pid, status = os.wait()
                if pid == self._pid:
                    self._status = os.waitstatus_to_exitcode(status)
                    self._events.put((_EXITED, 0))

    def run(self) -> Outcome:
        """Wait for the command. If a signal is involved, also wait for its descendants: a shell
        dies at once, and leaves its current command running."""
        tree, reaper = ProcessTree(self._pid), threading.Thread(target=self._reap, daemon=True)
        reaper.start()
        stopped, forwarded, term_at, kill_at = "", 0, math.inf, math.inf
        while True:
            kind, number = "", 0
            with contextlib.suppress(queue.Empty):
                kind, number = self._events.get(timeout=min(CHECK_SHARE * self._ttl_s, CHECK_S_MAX))
            now = _clock()
            if not stopped and (kind == LOST or now >= self._expiry - TERM_SHARE * self._ttl_s):
                stopped, term_at = LOST if kind == LOST else EXPIRY, now
                kill_at = (
                    now + _GRACE_S
                    if kind == LOST
                    else now + (TERM_SHARE - _KILL_SHARE) * self._ttl_s
                )
            if kind == SIGNAL:
                tree.send(forwarded := number)
            elif kind == _EXITED and not stopped:
                if self._status >= 0 and not forwarded:
                    break
                if forwarded != signal.SIGTERM:  # background jobs of a shell ignore SIGINT
                    term_at = now + _GRACE_S
            if now >= min(kill_at, self._expiry - _KILL_SHARE * self._ttl_s):
                tree.send(signal.SIGKILL)
            elif now >= term_at:
                tree.send(signal.SIGTERM, signal.SIGCONT)
                term_at = math.inf
            if (stopped or forwarded or self._status < 0) and not (
                tree.members() or reaper.is_alive()
            ):
                break
        return Outcome(self._status, stopped)


def _prepare_command() -> None:
    prctl(SET_PDEATHSIG, signal.SIGKILL)  # in case both other processes are killed
    signal.pthread_sigmask(signal.SIG_SETMASK, ())


def main(channel: socket.socket) -> None:
    """Run the command that the holder sends, and report its outcome."""
    channel.set_inheritable(False)
    prctl(SET_CHILD_SUBREAPER, 1)
    send(channel, None)
    lines = channel.makefile()
    try:
        words, ttl_s, expiry = json.loads(lines.readline())
    except (OSError, ValueError):  # the holder was killed
        return
    pid, outcome = 0, Outcome(stopped=EXPIRY)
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
    os.setsid()
    send(channel, pid)
    if pid:
        for number in signal.sigpending() & {signal.SIGINT, signal.SIGQUIT}:
            os.kill(pid, number)  # typed before the command was there to receive it
        watchdog = Watchdog(pid, ttl_s, expiry)
        threading.Thread(target=watchdog.listen, args=(lines,), daemon=True).start()
        outcome = watchdog.run()
    send(channel, outcome)
    os._exit(0)  # the other threads may still be waiting


if __name__ == "__main__":
    main(socket.socket(fileno=int(sys.argv[1])))
