"""A program on a terminal of its own, 80 x 24, at which a test types."""

import fcntl
import os
import pty
import re
import select
import struct
import subprocess
import sys
import termios
import time
from typing import Self

LIMIT_S = 120.0
# so that Ctrl-C at that terminal, stderr, is a signal to the program
_WITH_KEYS = """
import fcntl, os, sys, termios
fcntl.ioctl(2, termios.TIOCSCTTY, 0)
os.execvp(sys.argv[1], sys.argv[1:])
"""
_STEERING = re.compile(
    r"\r?\x1b\[\d+G|\x1b\[[\d;?]*[a-zA-Z]|\x1b[=>]|\x1b\][^\x07]*\x07|[\x07\x0f]"
)


def wait_until_asleep(pid: int) -> None:
    """Until the process waits for something, so it has handled the signals sent to it."""
    deadline = time.monotonic() + LIMIT_S
    while os.path.exists("/proc/self/stat"):  # elsewhere nobody tells
        with open(f"/proc/{pid}/stat") as file:
            if file.read().rpartition(")")[2].split()[0] == "S":
                break
        assert time.monotonic() < deadline, "it never sleeps"
        time.sleep(0.001)


class Typed:
    """A context manager. `shown` is all that came, without what only steers the terminal."""

    def __init__(self, command: list[str], **options):
        self._terminal, inside = pty.openpty()
        fcntl.ioctl(inside, termios.TIOCSWINSZ, struct.pack("HHHH", 24, 80, 0, 0))
        options = {"stdin": inside, "stdout": inside, "stderr": inside} | options
        self.process = subprocess.Popen(
            [sys.executable, "-ISc", _WITH_KEYS, *command], start_new_session=True, **options
        )
        os.close(inside)
        self._read = b""
        self._seen = 0  # of `shown`, by wait_for

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self._terminal)

    @property
    def shown(self) -> str:
        return _STEERING.sub("", self._read.decode(errors="replace")).replace("\r\n", "\n")

    def type(self, text: str) -> None:
        """Keys, one after the other."""
        os.write(self._terminal, text.encode())

    def wait_until_it_reads(self) -> None:
        """Until it sleeps, and a signal wakes it. Python's readline notes a Ctrl-C that comes while
        it draws, and acts at the next key only."""
        wait_until_asleep(self.process.pid)

    def wait_for(self, pattern: str) -> str:
        """Until that came, behind what was waited for last; gives all of it."""
        deadline = time.monotonic() + LIMIT_S
        while True:
            shown = self.shown
            found = re.search(pattern, shown[self._seen :])
            if found:
                begin, self._seen = self._seen, self._seen + found.end()
                return shown[begin : self._seen]
            if not select.select([self._terminal], [], [], max(0, deadline - time.monotonic()))[0]:
                raise AssertionError(f"{pattern!r} never came; shown is:\n{shown}")
            try:
                data = os.read(self._terminal, 65536)
            except OSError:  # Linux says so where nobody has it open any more
                data = b""
            if not data:
                raise AssertionError(f"it ended, and {pattern!r} never came; shown is:\n{shown}")
            self._read += data
