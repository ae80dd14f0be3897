"""Holder: the part of `raftnet lock` that tells the watchdog about renewals, loss and signals.

The *watchdog* (watchdog.py) is a second process. It starts the user's command, and stops it before
the lock can expire. The two processes exchange lines of JSON over a socket, the *channel*.

The lock's `expiry` is the time before which it cannot expire; each renewal moves it forward. A
*typed* signal is one that a key sends: SIGINT (Ctrl-C) or SIGQUIT.
"""

import contextlib
import json
import os
import signal
import socket
import subprocess
import threading
import time

from raftnet.childprocess import python_command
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

_IS_POSIX = hasattr(os, "setsid")
# The signals that a user types at a terminal, and all signals that are forwarded to the command.
_TYPED = [getattr(signal, name) for name in ("SIGINT", "SIGQUIT") if hasattr(signal, name)]
_FORWARDED = list(_TYPED)
if _IS_POSIX:
    _FORWARDED += [signal.SIGTERM, signal.SIGHUP]


class Holder:
    """Runs one command under a lock.

    A Holder takes over the signals of this process permanently, and must be created before any
    thread. Until `run` is called, a signal ends the process.
    """

    def __init__(self, lock: CommandLock, ttl_s: float) -> None:
        self._lock = lock
        self._ttl_s = ttl_s
        # The interval at which the lock's state is checked and reported to the watchdog.
        self._check_s = min(watchdog.CHECK_SHARE * ttl_s, watchdog.CHECK_S_MAX)
        self._channel, self._watchdog_channel = socket.socketpair()
        self._has_started = False
        self._signals_to_forward: list[int] = []
        # A signal that is already ignored, as under nohup, stays ignored.
        self._handled_signals = [
            number for number in _FORWARDED if signal.getsignal(number) != signal.SIG_IGN
        ]
        if _IS_POSIX and hasattr(signal, "sigwaitinfo"):  # unlike a handler, it tells the sender
            signal.pthread_sigmask(signal.SIG_BLOCK, self._handled_signals)
            threading.Thread(target=self._wait_for_signals, daemon=True).start()
        else:
            for number in self._handled_signals:
                signal.signal(number, self._handle_signal)

    def _wait_for_signals(self) -> None:
        """Receive the blocked signals in this thread, which also learns who sent each one."""
        while True:
            received = signal.sigwaitinfo(self._handled_signals)
            # The kernel sends the terminal's signals. On Linux, one from kill(2) has the code 0.
            is_from_kernel = received.si_code > 0
            self._note_signal(received.si_signo, from_terminal=is_from_kernel)

    def _handle_signal(self, number: int, _frame: object) -> None:
        """Handle a signal on a system that does not tell who sent it.

        The signal is assumed to come from the terminal if stdin, stdout or stderr is one.
        """
        self._note_signal(number, from_terminal=any(map(os.isatty, range(3))))

    def _note_signal(self, number: int, from_terminal: bool) -> None:
        """Queue a signal for the command. Before the command is run, exit instead."""
        if not self._has_started:
            os._exit(128 + number)  # as shells report a signal
        # A typed signal is not forwarded, because the terminal also sends it to the command.
        if not (from_terminal and number in _TYPED):
            self._signals_to_forward.append(number)

    def run(self, words: list[str]) -> Outcome:
        """Run the command while the lock is held, and return when it has ended."""
        self._has_started = True
        environment = watchdog.original_environment()
        environment["RAFTNET_LOCK_NUMBER"] = str(self._lock.number)  # higher for each new holder
        try:
            if _IS_POSIX:
                return self._run_watched(words, environment)
            return self._run_directly(words, environment)
        except OSError as error:
            return Outcome(errno=error.errno or 0)

    def _run_watched(self, words: list[str], environment: dict[str, str]) -> Outcome:
        """Start a watchdog process, let it run the command, and return the outcome that it sends.

        If the watchdog dies, kill the command and raise RaftnetError.
        """
        prctl(SET_CHILD_SUBREAPER, 1)  # if the watchdog dies, this process adopts the command
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if ignored, exit statuses are lost
        # Block the signals while the watchdog starts. It inherits the mask, so they cannot end it.
        previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, self._handled_signals)
        with self._watchdog_channel as watchdog_channel:
            watchdog_channel.set_inheritable(True)
            process = subprocess.Popen(
                python_command(watchdog.__name__, str(watchdog_channel.fileno())),
                env=environment,
                close_fds=False,
            )
        signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)

        command_pid = 0
        replies = map(json.loads, self._channel.makefile())
        with process, contextlib.suppress(StopIteration, OSError):
            next(replies)  # the watchdog is ready
            # JSON cannot hold bytes, so each byte of a word is sent as one Latin-1 character.
            command = [os.fsencode(word).decode("latin-1") for word in words]
            send(self._channel, (command, self._ttl_s, self._lock.expiry))
            RepeatingThread(self._report, self._check_s, "raftnet watchdog").start()
            command_pid = next(replies)
            return Outcome(*next(replies))

        # The watchdog process has ended without an outcome. Run its logic in this process instead,
        # with an expiry in the past, so that it kills the command at once.
        Watchdog(command_pid, self._ttl_s, expiry=0).run()
        raise RaftnetError(
            "the command was killed, because its watchdog process ended unexpectedly"
        )

    def _report(self) -> None:
        """Send the lock's current expiry or its loss to the watchdog, and any queued signals."""
        if self._lock.is_revoked:
            send(self._channel, (LOST, 0))
        else:
            send(self._channel, (EXPIRY, self._lock.expiry))
        while self._signals_to_forward:
            send(self._channel, (SIGNAL, self._signals_to_forward.pop(0)))

    def _run_directly(self, words: list[str], environment: dict[str, str]) -> Outcome:
        """Run the command on Windows, which has neither a watchdog nor SIGTERM.

        Kill the command and its descendants if the lock is lost or about to expire.
        """
        margin_s = watchdog.TERM_SHARE * self._ttl_s  # stop the command this long before the expiry
        with subprocess.Popen(words, env=environment) as process:
            while not self._lock.is_revoked and clock() < self._lock.expiry - margin_s:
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
        if self._lock.is_revoked:
            return Outcome(stopped=LOST)
        return Outcome(stopped=EXPIRY)
