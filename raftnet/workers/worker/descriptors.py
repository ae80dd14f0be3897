"""Finds the connections and data files that the workers of a template would share.

The *template* is the process of `--preload` that imports the user's code, and forks the workers.

An open descriptor is harmless if a fork handler closes it, or drops the object that owns it. Only
running the handlers shows that. So if the imports have left anything open, the template forks a
*trial* process, which collects its garbage, reports which descriptors are still in use, and exits.
A worker cannot do this itself, because the collection would copy the memory that it shares.

A file that is open only for reading is harmless too, because each worker opens it again.
"""

import contextlib
import fcntl
import gc
import logging
import mmap
import os
import socket
import stat
import sys
import warnings
from collections.abc import Iterator
from typing import Any, NamedTuple

_SEARCHED_WITHOUT_PROC = range(1024)


class _Suspect(NamedTuple):
    """A connection or data file that the imports have left open."""

    descriptor: int
    status: os.stat_result
    description: str

    @property
    def is_file(self) -> bool:
        return stat.S_ISREG(self.status.st_mode)


def open_descriptors() -> dict[int, os.stat_result]:
    """Return the status of each open descriptor of this process."""
    try:
        numbers = [int(name) for name in os.listdir("/proc/self/fd")]
    except OSError:
        numbers = list(_SEARCHED_WITHOUT_PROC)
    statuses = {}
    for number in numbers:
        with contextlib.suppress(OSError):  # it is not open
            statuses[number] = os.fstat(number)
    return statuses


def describe_shared(inherited: dict[int, os.stat_result]) -> list[str]:
    """Return the names of the connections and data files that forked workers would share.

    `inherited` is the result of `open_descriptors` before the imports."""
    suspects = _find_suspects(inherited)
    if not suspects:
        return []
    with _marking_files(suspects):  # lets the trial notice a file that a fork handler has reopened
        shared = _run_trial(suspects)
    return list(dict.fromkeys(suspect.description for suspect in shared))


def read_only_files(inherited: dict[int, os.stat_result]) -> dict[int, os.stat_result]:
    """Return the files that the imports have left open, and that `reopen` can handle."""
    return {
        descriptor: status
        for descriptor, status in _opened_since(inherited).items()
        if stat.S_ISREG(status.st_mode) and _can_reopen(descriptor)
    }


def reopen(files: dict[int, os.stat_result]) -> None:
    """Give this process its own position in each of these files, which it has inherited."""
    for descriptor, status in files.items():
        # A fork handler may have closed the descriptor, and used its number again.
        if not (_can_reopen(descriptor) and os.path.samestat(os.fstat(descriptor), status)):
            continue
        with open(_proc_path(descriptor), "rb", buffering=0) as own:
            own.seek(os.lseek(descriptor, 0, os.SEEK_CUR))
            os.dup2(own.fileno(), descriptor, os.get_inheritable(descriptor))


def _can_reopen(descriptor: int) -> bool:
    try:
        os.lseek(descriptor, 0, os.SEEK_CUR)
        is_read_only = _access_mode(descriptor) == os.O_RDONLY
    except OSError:  # it is closed, or has no position
        return False
    return is_read_only and os.access(_proc_path(descriptor), os.R_OK)


def _access_mode(descriptor: int) -> int:
    return fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE


def _proc_path(descriptor: int) -> str:
    return f"/proc/self/fd/{descriptor}"


# --- what the imports have left open


def _opened_since(inherited: dict[int, os.stat_result]) -> dict[int, os.stat_result]:
    return {
        descriptor: status
        for descriptor, status in open_descriptors().items()
        if not any(os.path.samestat(status, each) for each in inherited.values())
    }


def _find_suspects(inherited: dict[int, os.stat_result]) -> list[_Suspect]:
    logs = _log_descriptors()
    mapped_paths = _mapped_paths()
    suspects = []
    for descriptor, status in _opened_since(inherited).items():
        if descriptor in logs:
            continue
        description = None
        with contextlib.suppress(OSError):  # it has no peer, or a thread has just closed it
            if stat.S_ISSOCK(status.st_mode):
                description = _describe_connection(descriptor)
            elif stat.S_ISREG(status.st_mode):
                description = _describe_data_file(descriptor, mapped_paths)
        if description is not None:
            suspects.append(_Suspect(descriptor, status, description))
    return suspects


def _log_descriptors() -> set[int]:
    """Return the descriptors of stdout, stderr and all logging handlers."""
    outputs: list[Any] = [sys.stdout, sys.stderr]
    for reference in list(logging._handlerList):  # type: ignore[attr-defined]
        handler = reference()
        # The attributes of StreamHandler, SocketHandler and SysLogHandler.
        outputs += [getattr(handler, name, None) for name in ("stream", "sock", "socket")]
    return _descriptors_of(outputs)


def _mapped_paths() -> set[str]:
    """Return the files that are mapped into memory. A mapping has no position to share."""
    paths = set()
    with contextlib.suppress(OSError), open("/proc/self/maps", "rb") as mappings:
        for line in mappings:
            last_column = line.rstrip(b"\n").split(maxsplit=5)[-1]
            paths.add(os.fsdecode(last_column))
    return paths


def _describe_connection(descriptor: int) -> str | None:
    """Return None for a datagram socket or a socket pair. Raises OSError if it has no peer."""
    is_blocking = os.get_blocking(descriptor)
    borrowed = socket.socket(fileno=descriptor)
    try:
        kind = borrowed.type
        peer = borrowed.getpeername()
    finally:
        borrowed.detach()
        os.set_blocking(descriptor, is_blocking)  # a default timeout has changed it
    if kind == socket.SOCK_DGRAM or not peer:
        return None
    if not isinstance(peer, tuple):  # a Unix socket
        return f"the connection to {peer!r}"
    host, port = peer[:2]
    if ":" in str(host):
        host = f"[{host}]"
    return f"the connection to {host}:{port}"


def _describe_data_file(descriptor: int, mapped_paths: set[str]) -> str | None:
    """Return None for a file that is only read, only written, or mapped into memory. Writers
    that share a position do not overwrite each other's output."""
    if _access_mode(descriptor) == os.O_WRONLY or _can_reopen(descriptor):
        return None
    try:
        path = os.readlink(_proc_path(descriptor))
    except OSError:
        return f"the file with descriptor {descriptor}"
    if path in mapped_paths:
        return None
    return f"the file {path!r}"


# --- what is still in use after a fork


@contextlib.contextmanager
def _marking_files(suspects: list[_Suspect]) -> Iterator[None]:
    """Mark the open files with O_NONBLOCK, which has no effect on a regular file.

    If a fork handler opens a file again, only the mark tells the new descriptor from the old."""
    files = [suspect for suspect in suspects if suspect.is_file]
    for file in files:
        with contextlib.suppress(OSError):
            os.set_blocking(file.descriptor, False)
    yield
    for file in files:
        if _is_still_open(file):
            os.set_blocking(file.descriptor, True)


def _is_still_open(suspect: _Suspect) -> bool:
    try:
        if suspect.is_file and os.get_blocking(suspect.descriptor):  # it lacks the mark
            return False
        return os.path.samestat(os.fstat(suspect.descriptor), suspect.status)
    except OSError:
        return False


def _run_trial(suspects: list[_Suspect]) -> list[_Suspect]:
    """Fork a trial process, and return the suspects that are still in use there."""
    postgres_before = _postgres_descriptors()
    with mmap.mmap(-1, len(suspects)) as is_in_use:  # shared memory, with a byte for each
        try:
            with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
                pid = os.fork()
        except OSError:  # the fork of the first worker will report the problem
            return []
        if pid == 0:
            try:
                is_in_use.write(bytes(_check_in_trial(suspects, postgres_before)))
            finally:
                os._exit(0)
        with contextlib.suppress(ChildProcessError):  # the user's code may reap children
            os.waitpid(pid, 0)
        return [suspect for index, suspect in enumerate(suspects) if is_in_use[index]]


def _check_in_trial(suspects: list[_Suspect], postgres_before: set[int]) -> list[bool]:
    """Return for each suspect whether it is in use, now that the fork handlers have run."""
    warnings.simplefilter("ignore", ResourceWarning)
    # These libraries do this themselves, when a new process first uses the pool.
    for module_name in ("redis.connection", "valkey.connection"):
        for pool in _instances(module_name, "ConnectionPool"):
            pool.reset()
    gc.unfreeze()
    gc.collect()
    dropped = postgres_before - _postgres_descriptors()
    return [_is_still_open(suspect) and suspect.descriptor not in dropped for suspect in suspects]


def _postgres_descriptors() -> set[int]:
    """Return the descriptors of psycopg's connections. In a forked process, the destructor of such
    a connection leaves its descriptor open."""
    return _descriptors_of(
        _instances("psycopg", "BaseConnection") + _instances("psycopg2.extensions", "connection")
    )


def _instances(module_name: str, class_name: str) -> list[Any]:
    """Return all instances of a class, or none if its module is not loaded."""
    wanted_class = getattr(sys.modules.get(module_name), class_name, None)
    if wanted_class is None:
        return []
    # Unlike isinstance, this evaluates no lazy object.
    return [value for value in gc.get_objects() if issubclass(type(value), wanted_class)]


def _descriptors_of(owners: list[Any]) -> set[int]:
    descriptors = set()
    for owner in owners:
        with contextlib.suppress(Exception):  # it is closed, or has no descriptor
            descriptors.add(owner.fileno())
    return descriptors
