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
from typing import IO, Protocol

from raftnet.workers.sessions import session_members

# The programs of a new interpreter. Each reads the pool's sys.path from its stdin, and on Windows
# first its socket.
_IMPORT = (  # without garbage collections, which would find nothing and only take time
    "import gc; gc.disable(); from raftnet.workers import worker; gc.freeze(); gc.enable(); "
)
_PATH_FROM_STDIN = "import pickle, sys; sys.path[:] = pickle.load(sys.stdin.buffer); "
WORKER = f"{_PATH_FROM_STDIN}{_IMPORT}worker.main()"
TEMPLATE = f"{_PATH_FROM_STDIN}from raftnet.workers.worker import template; template.main()"
_SOCKET_FROM_STDIN = (
    "import pickle, socket, sys; sys.argv.append("
    "str(socket.fromshare(pickle.load(sys.stdin.buffer)).detach())); "
)


class Spawned(Protocol):
    """The parts of Popen that a pool uses."""

    pid: int
    returncode: int | None

    @property
    def stdin(self) -> IO[bytes] | None: ...

    def kill(self) -> None: ...

    def wait(self) -> object: ...


class _FrozenWorker:
    """A worker of a program that was packed into an executable, for example by PyInstaller. Only
    multiprocessing can run code in such a program. This class imitates Popen."""

    stdin = None

    def __init__(self, worker_socket: socket.socket) -> None:
        program = f"{_IMPORT}worker.main_if_frozen(theirs)"
        process = multiprocessing.get_context("spawn").Process(
            target=exec, args=(program, {"theirs": worker_socket})
        )
        process.start()
        self.pid = process.pid or 0
        self.returncode: int | None = None
        self.kill = process.kill
        self._process = process

    def wait(self) -> None:
        self._process.join()
        self.returncode = self._process.exitcode or 0


def spawn(worker_socket: socket.socket, program: str = WORKER) -> Spawned:
    """Start a process that gets the socket, and this interpreter's options such as -O. A new
    interpreter waits until `supervise` has sent it sys.path."""
    if getattr(sys, "frozen", False):
        return _FrozenWorker(worker_socket)
    flags = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]
    if sys.platform == "win32":
        return _spawn_on_windows(worker_socket, flags)
    # With a resource tracker of its own, a worker would delete the program's shared memory at exit.
    shared_memory = sys.modules.get("multiprocessing.shared_memory")
    descriptors = [worker_socket.fileno()]
    if shared_memory:
        descriptors.append(shared_memory.resource_tracker.getfd())
    command = [get_executable(), *flags, "-P", "-c", program, *map(str, descriptors)]
    return subprocess.Popen(
        command, stdin=subprocess.PIPE, pass_fds=descriptors, start_new_session=True
    )


if sys.platform == "win32":

    def _spawn_on_windows(worker_socket: socket.socket, flags: list[str]) -> Spawned:
        """Share the socket with the new process, because an inherited one does not always work.
        That needs the interpreter's own pid, so the launcher of a virtual environment is bypassed,
        as multiprocessing does."""
        python = get_executable()
        environment = None
        is_in_virtual_environment = sys.executable != sys._base_executable
        if python == sys.executable and is_in_virtual_environment:
            environment = os.environ | {"__PYVENV_LAUNCHER__": python}
            python = sys._base_executable
        process = subprocess.Popen(
            [python, *flags, "-P", "-c", _SOCKET_FROM_STDIN + WORKER],
            env=environment,
            stdin=subprocess.PIPE,
            creationflags=subprocess.CREATE_NEW_PROCESS_GROUP,
        )
        assert process.stdin is not None
        try:
            pickle.dump(worker_socket.share(process.pid), process.stdin)
        except OSError:
            with process:
                process.kill()
            raise
        return process


def supervise(process: Spawned) -> None:
    """Let the process run, wait for its end, and kill its surviving descendants.

    The process's stdin stays open all that time, which tells the process that its pool is alive."""
    stdin = process.stdin
    with contextlib.suppress(OSError), stdin or contextlib.nullcontext():
        if stdin is not None:
            with contextlib.suppress(OSError):
                stdin.write(pickle.dumps([str(folder) for folder in sys.path]))
                stdin.flush()
        process.wait()
        kill_group(process)
        _kill_session(process.pid)


def _kill_session(leader_pid: int) -> None:
    """Kill the members of a session, which may have their own process group, as the command
    `timeout` does. The dead leader's pid is not reused while its session has members."""
    killed: set[int] = set()
    while survivors := session_members(leader_pid) - killed:
        killed |= survivors
        for pid in survivors:
            with contextlib.suppress(OSError):
                os.kill(pid, signal.SIGKILL)


def kill_group(process: Spawned) -> None:
    """Kill the process and all members of its group."""
    try:
        os.killpg(process.pid, signal.SIGKILL)
    except AttributeError, OSError:
        # Windows has no killpg. Elsewhere, the group is empty or does not exist yet.
        with contextlib.suppress(OSError):
            process.kill()
