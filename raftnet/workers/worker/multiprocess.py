"""Adapts `multiprocessing` to a worker, which may be forked from a template, and may be killed.

`multiprocessing` starts two processes of its own. The *fork server* starts the children of all
jobs. The *resource tracker* removes the named semaphores and the shared memory that its processes
have left, once all of them have ended. Neither has a public interface.
"""

import contextlib
import functools
import multiprocessing.process
import os
import subprocess
import sys
from collections.abc import Container
from multiprocessing import resource_tracker, spawn, util
from typing import Any

from raftnet.workers.sessions import TRACKER_MARK

_TRACKER_PROGRAM = """
import shutil, sys
from multiprocessing.resource_tracker import main
try:
    main(int(sys.argv[1]))
finally:
    shutil.rmtree(sys.argv[2], ignore_errors=True)
"""

_tracker: Any = resource_tracker._resource_tracker


def share_tracker(descriptor: int) -> None:
    """Use the tracker of the pool's program. With a tracker of its own, the worker would delete
    that program's shared memory at exit."""
    _tracker._fd = descriptor


def clean_up_after_kill() -> None:
    """If this process ever starts a tracker, let that outlive a kill of the process's group.

    Otherwise each killed job would leave its semaphores and shared memory until the next reboot.
    """
    if hasattr(os, "killpg"):
        standard_launch = getattr(type(_tracker), "_launch", None)
        _tracker._launch = functools.partial(_launch_tracker, os.getpid(), standard_launch)


def _launch_tracker(worker_pid: int, standard_launch: Any) -> None:
    """Start the tracker in its own process group. It also removes the folder of the fork server's
    socket, and does not warn of leaks, because a killed job cannot help leaking."""
    if os.getpid() != worker_pid:  # a job's forked child, which must not remove that folder
        standard_launch(_tracker)
        return
    folder = ""
    with contextlib.suppress(OSError):  # no temporary folder is writable
        folder = util.get_temp_dir()
    reader, writer = os.pipe()
    python = [spawn.get_executable(), "-P", "-W", "ignore"]
    try:
        process = subprocess.Popen(
            [*python, "-c", _TRACKER_PROGRAM, str(reader), folder, TRACKER_MARK],
            stdout=subprocess.DEVNULL,
            pass_fds=[reader],
            process_group=0,
        )
    except BaseException:
        os.close(writer)
        raise
    finally:
        os.close(reader)
    process.returncode = 0  # `multiprocessing` waits for it, so Popen must neither wait nor warn
    _tracker._fd = writer
    _tracker._pid = process.pid


def _fork_server() -> Any:
    """Return the handle on the fork server, or None if its module is not loaded."""
    return getattr(sys.modules.get("multiprocessing.forkserver"), "_forkserver", None)


def fork_server_pid() -> int | None:
    """Return None if this process has started no fork server."""
    return getattr(_fork_server(), "_forkserver_pid", None)


def child_pids(excluded: Container[object]) -> set[int]:
    """Return the ids of this process's Process objects, except those in `excluded`."""
    pids = set()
    # `active_children` would poll them, which is unsafe while another thread joins one.
    for child in multiprocessing.process._children.copy():  # type: ignore[attr-defined]
        if child not in excluded:
            with contextlib.suppress(ValueError):  # another thread has just closed it
                pids.add(child.pid)
    return pids


# --- with --preload


def keep_tracker_in_forks(keeps: bool) -> None:
    """Choose whether this thread's forks share its tracker, as those of `multiprocessing` do."""
    intent = getattr(resource_tracker, "_fork_intent", None)
    if intent is not None:  # older releases of Python always keep it
        intent.preserve_fd = keeps


def leave_template() -> None:
    """Make a forked worker forget the template's children, fork server and temporary folder."""
    keep_tracker_in_forks(False)
    # Otherwise the first worker that exits would terminate the daemonic ones.
    multiprocessing.process._children.clear()  # type: ignore[attr-defined]
    multiprocessing.current_process()._config.pop("tempdir", None)  # type: ignore[attr-defined]
    # The children of the template's fork server would survive a kill of this worker's group.
    if fork_server_pid() is not None:
        server = _fork_server()
        os.close(server._forkserver_alive_fd)
        server._forkserver_alive_fd = None
        server._forkserver_pid = None


def renew_executor(executor: Any) -> None:
    """Give a ProcessPoolExecutor of the template new pipes and processes. With shared pipes, one
    worker would get the results of another."""
    if executor._shutdown_thread:
        return
    sys.modules["concurrent.futures.process"].ProcessPoolExecutor.__init__(
        executor,
        executor._max_workers,
        executor._mp_context,
        executor._initializer,
        executor._initargs,
        max_tasks_per_child=executor._max_tasks_per_child,
    )
