"""The channel: the socket between a pool and a worker process, and the values sent over it.

Each value is a pickle, preceded by its length. The pool sends a Startup, then a message for each
job. The worker answers with Loaded, then with *reports* about jobs. A report names its job by the
delivery number of the job's message. The first worker of a pool sends Described before Loaded, and
waits for the pool's Endpoint. The template of `--preload` has a channel too.

The values that every job needs are plain tuples, because pickling a class takes many times as long:

    the fields of a message                                 see `fields_of`
    (STARTED, delivery)                                     for a function
    (STARTED, delivery, name, time limit, *policy)          for a task; with the first fields of its
                                                            Policy if the task has set any option
    (SUCCEEDED, delivery)
    (SUCCEEDED, delivery, is child of a gather, *result)    with the fields of a JobResult, if any
    (EXITED, delivery)

STARTED_ASYNC has the same forms as STARTED.
"""

import contextlib
import os
import pickle
import select
import socket
import struct
import threading
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from time import sleep  # gevent may replace the attribute
from types import MappingProxyType
from typing import Any, NamedTuple

from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.process import this_process
from raftnet.client.values.endings import Ending
from raftnet.client.values.receipts import LeasedMessage
from raftnet.wire.queueresults import Outcome
from raftnet.workers.activity.history.records import Step
from raftnet.workers.attempts import Cause

# A pool starts the workers of the installed raftnet, which may have changed since its own start.
# Raise VERSION with any change to these messages. A worker answers a pool of another version with
# OTHER_VERSION, so that text, Loaded and the order of Startup's fields must stay as they are.
VERSION = 4
OTHER_VERSION = "another version of raftnet was installed while this pool was running: restart it"

PROBE = "probe"  # the pool asks a worker with async jobs to send a Blocker

# The first item of a report that is a plain tuple.
STARTED = 0  # the function is being called
STARTED_ASYNC = 1  # the function is being called in a job that the worker can cancel
SUCCEEDED = 2  # the function has returned
EXITED = 3  # the function has called sys.exit(0), which counts as a return

EXIT_STATUS = struct.Struct(">i")  # in the status pipe of a forked worker
_LENGTH = struct.Struct(">Q")
_READ_BYTES = 1 << 16
_WATCH_INTERVAL_S = 0.05


class Program(NamedTuple):
    """The pool's command line, and how a worker process imports the pool's main module."""

    argv: list[str]
    preparation: dict[str, Any]  # for multiprocessing.spawn.prepare: the main module and more


class Startup(NamedTuple):
    """The settings of a worker process. Functions are packed by functions.py."""

    function: str | bytes
    setup: str | bytes | None
    concurrency: int
    time_limit_s: float | None
    program: Program
    endpoint: Endpoint | None  # None if an app may choose the cluster
    timeout_s: float | None
    log_levels: Mapping[str, int] = MappingProxyType({})  # by logger name
    is_first: bool = False  # the worker must send Described and Deployed
    reports_imports: bool = False  # the worker must send Imported, for --reload
    version: int = 0  # the pool's VERSION
    keeps_history: bool = False  # the worker must send Summary


class Stop(NamedTuple):
    """The pool asks for the end of a job. The job may have ended already."""

    delivery: int
    cause: Cause


class Aborted(NamedTuple):
    """The pool tells a worker that an attempt has failed because another worker has died.

    The receiving worker passes the fields to Application.note_aborted.
    """

    task: str
    id: int
    queue: str
    attempt: int
    reason: str


class Imported(NamedTuple):
    """The worker is about to read this version of a source file or folder (reloading.py)."""

    path: str
    version: object


class Described(NamedTuple):
    """The queues and the cluster that an app names. A function names neither."""

    queues: list[str]
    endpoint: Endpoint | None


class Deployed(NamedTuple):
    """An app's settings and schedules are applied, unless `error` says why they were refused."""

    error: str = ""


class Loaded(NamedTuple):
    """The process is ready for jobs, unless `error` says why it is not."""

    error: str = ""


class Forked(NamedTuple):
    """The template has forked a worker, unless `errno` says why it could not."""

    pid: int
    errno: int = 0


class Settled(NamedTuple):
    """The function has settled its message itself."""

    delivery: int
    ending: Ending
    outcome: Outcome


class Failed(NamedTuple):
    """The function has raised an exception, or has exceeded its time limit."""

    delivery: int
    cause: Cause
    ending: Ending
    trace: str  # empty if the function has chosen its ending, or was stopped
    is_retry: bool  # the function has raised Retry from the exception in `trace`
    frames: str = ""  # `trace` without the exceptions' texts


class Summary(NamedTuple):
    """The details for a job's record: a workflow's steps, or that the task was not called.

    It precedes the report of the job's end.
    """

    delivery: int
    has_run: bool
    steps: list[Step]
    steps_omitted: int


class Logged(NamedTuple):
    """A log record of the worker (forwarding.py)."""

    delivery: int  # 0 outside of async jobs
    fields: dict[str, Any]  # the record's attributes
    files: list[str]  # where the worker's own handlers have written it; "" for no file


class Usage(NamedTuple):
    """The CPU time of the process and its children, during a period in which it had jobs."""

    cpu_s: float
    wall_s: float


class Blocker(NamedTuple):
    """The answer to PROBE: the job that blocks the event loop, or 0 if no job does."""

    delivery: int


def fields_of(message: LeasedMessage) -> tuple[Any, ...]:
    """Return a message as the plain tuple that the pool sends to a worker."""
    return (
        message.id,
        message.data,
        message.delivery,
        message.deliveries,
        message.sent,
        message.lease_s,
        message.queue,
        message.group,
        message._keep_ms,
    )


def message_of(fields: tuple[Any, ...]) -> LeasedMessage:
    """Rebuild a message from the tuple that `fields_of` has returned."""
    # The first five fields are the constructor's arguments, and the others are attributes.
    message = LeasedMessage(*fields[:5])
    message.lease_s, message.queue, message.group, message._keep_ms = fields[5:]
    return message


def encode(value: object) -> bytes:
    """Return a value's pickle, preceded by its length."""
    data = pickle.dumps(value)
    return _LENGTH.pack(len(data)) + data


def decode(received: bytearray) -> Iterator[Any]:
    """Yield the complete values in a buffer, and remove their bytes from the buffer."""
    while len(received) >= _LENGTH.size:
        (length,) = _LENGTH.unpack_from(received)
        end = _LENGTH.size + length
        if len(received) < end:
            return
        value = pickle.loads(received[_LENGTH.size : end])  # trusted: our own process sent it
        del received[:end]
        yield value


class Channel:
    """A worker process's end of the socket. One thread iterates over it, and any thread sends."""

    def __init__(self, descriptor: int) -> None:
        self.on_stop: Callable[[Stop], None] = lambda _: None
        self._socket = socket.socket(fileno=descriptor)
        self._socket.set_inheritable(False)
        self._socket.setblocking(True)
        self._received = bytearray()  # the bytes of an incomplete value
        self._values: deque[Any] = deque()  # decoded, but not yet yielded
        self._read_lock = threading.Lock()
        self._send_lock = threading.RLock()  # reentrant, because a signal handler may log
        self._process = this_process()
        # An optimisation: wait in poll() rather than in recv(). Linux wakes a blocked recv(), but
        # not a poll(), each time the pool reads one of our reports.
        self._poll = None
        if hasattr(select, "poll"):
            self._poll = select.poll()
            self._poll.register(self._socket, select.POLLIN)

    @property
    def is_forked(self) -> bool:
        """Whether this process is a copy that a job has made with fork()."""
        return this_process() != self._process

    def fileno(self) -> int:
        return self._socket.fileno()

    def receive_descriptors(self, count: int) -> list[int]:
        """Wait for file descriptors from the pool. Returns none if the socket is closed."""
        _, descriptors, _, _ = socket.recv_fds(self._socket, 1, count)
        return descriptors

    def take_over(self, descriptor: int) -> None:
        """In a forked worker, replace the template's socket by the worker's own."""
        os.dup2(descriptor, self.fileno(), inheritable=False)
        os.close(descriptor)
        self._socket.setblocking(True)
        self._process = this_process()
        self._send_lock = threading.RLock()  # another thread may have held the template's

    def __iter__(self) -> Iterator[Any]:
        """Yield the pool's values until it closes the socket. A Stop goes to `on_stop` instead."""
        while True:
            with self._read_lock:
                while not self._values:
                    if self._poll is not None:
                        self._poll.poll()
                    if not self._read():
                        return
            yield self._values.popleft()

    def receive(self) -> Any:
        """Wait for the pool's next value. Raises StopIteration if the socket is closed."""
        return next(iter(self))

    def watch(self) -> None:
        """Keep reading the socket, so that a Stop arrives while the iterating thread runs a job.

        Run this in a thread of its own. It returns when the socket is closed.
        """
        with contextlib.suppress(OSError, ValueError):  # the socket is closed
            while True:
                sleep(_WATCH_INTERVAL_S)
                with self._read_lock:
                    if self._is_readable() and not self._read():
                        return

    def _is_readable(self) -> bool:
        if self._poll is not None:
            return bool(self._poll.poll(0))
        readable, _, _ = select.select([self._socket], [], [], 0)
        return bool(readable)

    def _read(self) -> bool:
        """Read once from the socket, and return False if it is closed.

        Each Stop goes to `on_stop` at once. The other complete values are kept for `__iter__`.
        """
        try:
            data = self._socket.recv(_READ_BYTES)
        except OSError:
            return False
        self._received += data
        for value in decode(self._received):
            if type(value) is Stop:
                self.on_stop(value)
            else:
                self._values.append(value)
        return bool(data)

    def send(self, report: object) -> None:
        """Send a report. A forked copy of the process sends nothing."""
        if not self.is_forked:
            with self._send_lock:
                self._socket.sendall(encode(report))

    def close(self) -> None:
        """Close the socket. A forked copy of the process closes only its own descriptor."""
        if not self.is_forked:
            with contextlib.suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)
        self._socket.close()
