"""Starts a worker process, and kills its process group.

The process is a new interpreter, not a fork, because the pool has threads. It is not started by
multiprocessing, which would import the main program before the process leads its own session.
"""

import contextlib
import multiprocessing
import os
import pickle
import signal
import socket
import subprocess
import sys
from multiprocessing.spawn import get_executable

from raftnet.client.workers.sessions import session_members

_IMPORT = "from raftnet.client.workers import worker; "
_FROM_STDIN = ("import pickle, sys; sys.path[:] = pickle.load(sys.stdin.buffer); "
               f"{_IMPORT}worker.main()")
_SOCKET_FROM_STDIN = ("import pickle, socket, sys; sys.argv.append("
                      "str(socket.fromshare(pickle.load(sys.stdin.buffer)).detach())); ")


class _FrozenWorker:
    """A worker of a program that was packed into an executable, for example by PyInstaller. Only
    multiprocessing can run code in such a program. This class imitates Popen."""

    stdin = None

    def __init__(self, theirs: socket.socket) -> None:
        process = multiprocessing.get_context("spawn").Process(
            target=exec, args=(f"{_IMPORT}worker.main_if_frozen(theirs)", {"theirs": theirs}))
        process.start()
        self.pid = process.pid or 0
        self.returncode: int | None = None
        self.kill = process.kill
        self._process = process

    def wait(self) -> None:
        self._process.join()
        self.returncode = self._process.exitcode or 0


Spawned = subprocess.Popen[bytes] | _FrozenWorker


def spawn(theirs: socket.socket) -> Spawned:
    """Start a process that gets the socket, and this interpreter's options such as -O. It waits
    for `supervise`."""
    if getattr(sys, "frozen", False):
        return _FrozenWorker(theirs)
    flags = subprocess._args_from_interpreter_flags()   # type: ignore[attr-defined]
    if sys.platform == "win32":
        return _spawn_on_windows(theirs, flags)
    command = [get_executable(), *flags, "-P", "-c", _FROM_STDIN, str(theirs.fileno())]
    # With a resource tracker of its own, a worker would delete the program's shared memory at exit.
    tracker = sys.modules.get("multiprocessing.resource_tracker")
    shared = [tracker.getfd()] if tracker else []
    return subprocess.Popen([*command, *map(str, shared)], stdin=subprocess.PIPE,
                            pass_fds=[theirs.fileno(), *shared], start_new_session=True)


if sys.platform == "win32":
    def _spawn_on_windows(theirs: socket.socket, flags: list[str]) -> Spawned:
        """Share the socket with the new process, because an inherited one does not always work.
        That needs the interpreter's own pid, so the launcher of a virtual environment is bypassed,
        as multiprocessing does."""
        python, environment = get_executable(), None
        if python == sys.executable != sys._base_executable:
            python, environment = sys._base_executable, os.environ | {"__PYVENV_LAUNCHER__": python}
        process = subprocess.Popen(
            [python, *flags, "-P", "-c", _SOCKET_FROM_STDIN + _FROM_STDIN], env=environment,
            stdin=subprocess.PIPE, creationflags=subprocess.CREATE_NEW_PROCESS_GROUP)
        assert process.stdin is not None
        try:
            pickle.dump(theirs.share(process.pid), process.stdin)
        except OSError:
            with process:
                process.kill()
            raise
        return process


def supervise(process: Spawned) -> None:
    """Let the process run, wait for its end, and kill its surviving descendants. Its pid is
    not reused while its session has members. Its stdin stays open as the pool's sign of life."""
    with contextlib.suppress(OSError), process.stdin or contextlib.nullcontext() as stdin:
        if stdin is not None:
            with contextlib.suppress(OSError):
                stdin.write(pickle.dumps([str(folder) for folder in sys.path]))
                stdin.flush()
        process.wait()
        kill_group(process)
        killed: set[int] = set()
        while found := session_members(process.pid) - killed:   # `timeout` has its own group
            killed |= found
            for pid in found:
                with contextlib.suppress(OSError):
                    os.kill(pid, signal.SIGKILL)


def kill_group(process: Spawned) -> None:
    """Kill the process and all members of its group."""
    try:
        os.killpg(process.pid, signal.SIGKILL)
    except (AttributeError, OSError):       # Windows; nobody is left; or it has no group yet
        with contextlib.suppress(OSError):
            process.kill()
