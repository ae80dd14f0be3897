"""strace for count.py: the system calls of running processes, and the bytes that they write.

Rules: one strace a process, attached to all of its threads. Marks in its output are the messages
that the process gets from count.py (countprobe.py); what belongs to that conversation is not
counted. Neither is `futex`: how often threads wait for the interpreter depends on timing.
"""

import os
import re
import shutil
import signal
import subprocess
import time
from collections import Counter

from tools.benchmarks.loads.countprobe import CONTROL_FD

_ATTACH_S = 15.0
_END_S = 15.0
_LOOK_S = 0.005
_TEXT_BYTES = 40  # of a string that strace shows: a mark fits
_LINE = re.compile(r"(\d+) +(<\.\.\. )?(\w+)(.*)", re.DOTALL)
_CONTROL = re.compile(rf"\(({CONTROL_FD}\b|\[\{{fd={CONTROL_FD}\b)")
_MARK = re.compile(r'"mark ([^"]*)"')
_RESULT = re.compile(r"= (\d+)$")
# A write to a log: the file, and the place in it.
_TO_LOG = re.compile(r"\((\d+), .*, (\d+), RWF_DSYNC")
# The same from a build of Python without that flag, which calls fdatasync next. Both calls count as
# one, so that the same bounds hold for every build.
_TO_LOG_UNSYNCED = re.compile(r'\((\d+), "RREC.*, (\d+)(?:\)| <unfinished)')
# What strace's attaching causes, and countprobe.py's look at the CPU time.
_NOT_COUNTED = {"restart_syscall", "clock_gettime"}
_TO_SOCKETS = {"sendto", "sendmsg", "sendmmsg"}
_TO_FILES = {"write", "writev", "pwrite64", "pwritev"}


class NoTraceError(Exception):
    """strace is missing, or the system does not let it look at a process; its words."""


class Trace:
    """strace on one process, from here to `counts`."""

    def __init__(self, pid: int, path: str) -> None:
        """Returns when all threads are traced; raises NoTraceError."""
        self._path = path
        program = shutil.which("strace")
        if program is None:
            raise NoTraceError("strace is not installed")
        self._process = subprocess.Popen(
            [
                program,
                "-f",
                "-p",
                str(pid),
                "-s",
                str(_TEXT_BYTES),
                "-e",
                "trace=!futex",
                "-e",
                "signal=none",
                "-o",
                path,
            ],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
            errors="replace",
            start_new_session=True,
        )  # it ends with the process that it looks at
        try:
            self._wait_attached(pid)
        except BaseException:
            self.close()
            raise

    def _wait_attached(self, pid: int) -> None:
        deadline = time.monotonic() + _ATTACH_S
        while not all(
            _is_traced(f"/proc/{pid}/task/{task}/status")
            for task in os.listdir(f"/proc/{pid}/task")
        ):
            if self._process.poll() is not None:
                assert self._process.stderr is not None
                said = self._process.stderr.read().strip().splitlines()
                raise NoTraceError(said[-1] if said else "strace exited without any output")
            if time.monotonic() > deadline:
                raise NoTraceError(f"strace did not attach within {_ATTACH_S:g} s")
            time.sleep(_LOOK_S)

    def counts(self) -> dict[str, Counter[str]]:
        """End it; by mark, what came between that and the next one."""
        self.close()
        with open(self._path, encoding="utf-8", errors="replace") as file:
            return read_trace(file.read())

    def close(self) -> None:
        """Detach; the process goes on."""
        if self._process.poll() is None:
            self._process.send_signal(signal.SIGINT)
            try:
                self._process.wait(_END_S)
            except subprocess.TimeoutExpired:
                self._process.kill()
                self._process.wait()
        assert self._process.stderr is not None
        self._process.stderr.close()


def read_trace(text: str) -> dict[str, Counter[str]]:
    """By mark: `syscalls`, `socket_bytes` and `file_bytes` until the next one. Now and then a node
    writes room for later records behind one. So what a log got is seen from where the next write
    begins."""
    found: dict[str, Counter[str]] = {}
    counts: Counter[str] = Counter()  # before the first mark: nobody's
    control: dict[str, bool] = {}  # by thread: whether its unfinished call is a control's
    places: dict[str, int] = {}  # by file: where the last write to a log began
    unsynced: set[str] = set()  # the threads between a write to a log and its fdatasync
    for line in text.splitlines():
        match = _LINE.match(line)
        if match is None:
            continue
        thread, resumed, name, rest = match.groups()
        is_control = control.pop(thread, False) if resumed else bool(_CONTROL.match(rest))
        if rest.endswith("<unfinished ...>"):
            control[thread] = is_control
        if is_control:
            mark = _MARK.search(rest)
            if mark is not None:
                counts = found.setdefault(mark[1], Counter())
            continue
        if name in _NOT_COUNTED:
            continue
        if name == "fdatasync" and thread in unsynced:
            unsynced.remove(thread)
            continue
        if not resumed:
            counts["syscalls"] += 1
            written = _TO_LOG.match(rest)
            if name == "pwrite64" and (written := _TO_LOG_UNSYNCED.match(rest)):
                unsynced.add(thread)
            if written is not None:
                place = int(written[2])
                counts["file_bytes"] += max(0, place - places.get(written[1], place))
                places[written[1]] = place
        result = _RESULT.search(rest)
        if result is not None and name in _TO_SOCKETS:
            counts["socket_bytes"] += int(result[1])
        elif result is not None and name in _TO_FILES and thread not in unsynced:
            counts["file_bytes"] += int(result[1])
    return found


def _is_traced(path: str) -> bool:
    try:
        with open(path, encoding="ascii", errors="replace") as file:
            return "TracerPid:\t0\n" not in file.read()
    except FileNotFoundError, ProcessLookupError:
        return True  # that thread has ended
