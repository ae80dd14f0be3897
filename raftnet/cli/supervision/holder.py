"""Holder: the part of `raftnet lock` that tells the watchdog about renewals, loss and signals."""

import contextlib
import json
import os
import signal
import socket
import subprocess
import threading
import time

from raftnet.cli.supervision import watchdog
from raftnet.cli.supervision.processtree import SET_CHILD_SUBREAPER, prctl
from raftnet.cli.supervision.watchdog import (
    EXPIRY,
    LOST,
    SIGNAL,
    Outcome,
    Watchdog,
    send,
)
from raftnet.client.blocking.repeating import RepeatingThread
from raftnet.client.core.clocks import clock
from raftnet.client.locks import CommandLock
from raftnet.errors import RaftnetError
from raftnet.server.childprocess import python_command

_IS_POSIX = hasattr(os, "setsid")
_TYPED = [getattr(signal, name) for name in ("SIGINT", "SIGQUIT") if hasattr(signal, name)]
_FORWARDED = [*_TYPED, signal.SIGTERM, signal.SIGHUP] if _IS_POSIX else _TYPED


class Holder:
    """The runner of one command. It takes over the signals of this process for good, and must be
    created before any thread. Until `run` is called, a signal ends the process."""

    def __init__(self, lock: CommandLock, ttl_s: float) -> None:
        self._lock = lock
        self._ttl_s = ttl_s
        self._check_s = min(watchdog.CHECK_SHARE * ttl_s, watchdog.CHECK_S_MAX)
        self._channel, self._their_channel = socket.socketpair()
        self._has_started = False
        self._signals: list[int] = []  # still to be forwarded
        self._handled = [each for each in _FORWARDED if signal.getsignal(each) != signal.SIG_IGN]
        if _IS_POSIX and hasattr(signal, "sigwaitinfo"):
            signal.pthread_sigmask(signal.SIG_BLOCK, self._handled)
            threading.Thread(target=self._wait_for_signals, daemon=True).start()
        else:  # the sender of a signal is unknown
            for each in self._handled:
                signal.signal(
                    each, lambda number, _: self._note_signal(number, any(map(os.isatty, range(3))))
                )

    def _wait_for_signals(self) -> None:
        while True:
            received = signal.sigwaitinfo(self._handled)
            self._note_signal(received.si_signo, received.si_code > 0)  # sent by the kernel

    def _note_signal(self, number: int, from_terminal: bool) -> None:
        if not self._has_started:
            os._exit(128 + number)
        if not (from_terminal and number in _TYPED):  # the terminal also signals the command
            self._signals.append(number)

    def run(self, words: list[str]) -> Outcome:
        """Run the command while the lock is held, and return when it has ended."""
        self._has_started = True
        environment = watchdog.original_environment()
        environment["RAFTNET_LOCK_NUMBER"] = str(self._lock.number)
        try:
            return (self._run_watched if _IS_POSIX else self._run_directly)(words, environment)
        except OSError as error:
            return Outcome(errno=error.errno or 0)

    def _run_watched(self, words: list[str], environment: dict[str, str]) -> Outcome:
        prctl(SET_CHILD_SUBREAPER, 1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if ignored, exit statuses are lost
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, self._handled)
        with self._their_channel as theirs:
            theirs.set_inheritable(True)
            process = subprocess.Popen(
                python_command(watchdog.__name__, str(theirs.fileno())),
                env=environment,
                close_fds=False,
            )
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        pid, replies = 0, map(json.loads, self._channel.makefile())
        with process, contextlib.suppress(StopIteration, OSError):
            next(replies)
            send(
                self._channel,
                (
                    [os.fsencode(word).decode("latin-1") for word in words],
                    self._ttl_s,
                    self._lock.expiry,
                ),
            )
            RepeatingThread(self._report, self._check_s, "raftnet watchdog").start()
            pid = next(replies)
            return Outcome(*next(replies))
        Watchdog(pid, self._ttl_s, expiry=0).run()
        raise RaftnetError(
            "the command was killed, because its watchdog process ended unexpectedly"
        )

    def _report(self) -> None:
        send(self._channel, (LOST, 0) if self._lock.is_revoked else (EXPIRY, self._lock.expiry))
        while self._signals:
            send(self._channel, (SIGNAL, self._signals.pop(0)))

    def _run_directly(self, words: list[str], environment: dict[str, str]) -> Outcome:
        """Run the command on Windows, which has neither a watchdog nor SIGTERM."""
        with subprocess.Popen(words, env=environment) as process:
            while not self._lock.is_revoked and (
                clock() < self._lock.expiry - watchdog.TERM_SHARE * self._ttl_s
            ):
                if process.poll() is not None:
                    return Outcome(process.returncode)
                time.sleep(self._check_s)
            with contextlib.suppress(OSError):
                subprocess.run(
                    ["taskkill", "/F", "/T", "/PID", str(process.pid)],
                    capture_output=True,
                    check=False,
                )
            process.terminate()
        return Outcome(stopped=LOST if self._lock.is_revoked else EXPIRY)
