"""The template of `--preload`: a process that loads the user's code once, and forks the workers.

The template starts like a worker, but runs no job. After Loaded, the pool asks for each worker by
sending the descriptors of a Request, and the template answers with Forked. pool/forking.py has the
pool's side, and inheritance.py the state that the workers must not share.
"""

import contextlib
import os
import select
import signal
import warnings
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.workers import worker
from raftnet.workers.channel import EXIT_STATUS, Channel, Forked, Loaded
from raftnet.workers.functions import Function
from raftnet.workers.worker import descriptors, inheritance, isolation

_WAKEUP_BYTES = 4096


class Request(NamedTuple):
    """The file descriptors of a new worker."""

    channel: int
    stdin: int  # a pipe that ends when the pool dies
    # A pipe for the worker's exit status. The worker keeps it open too, so that the pool notices
    # the worker's end even if the template has died.
    status: int


def main() -> None:
    """Fork workers until the pool closes the channel. The arguments are those of a worker."""
    channel = Channel(worker.take_arguments())
    isolation.isolate(isolation.take_stdin())
    with contextlib.suppress(ConnectionError):
        startup = channel.receive()
        inherited = descriptors.open_descriptors()
        function = worker.load(channel, startup)
        if function is None:
            return
        try:
            inheritance.prepare(function, startup.concurrency, inherited)
        except MalformedError as error:
            channel.send(Loaded(error=str(error)))
            return
        channel.send(Loaded())
        with contextlib.closing(_Forker(channel)) as forker:
            request = forker.serve()
        if request is not None:
            _run_worker(channel, request, function)


def _run_worker(channel: Channel, request: Request, function: Function) -> None:
    """Turn a new fork into a worker like any other, run its jobs, and exit."""
    os.setsid()
    os.dup2(request.stdin, 0)
    os.close(request.stdin)
    isolation.isolate(isolation.take_stdin())
    inheritance.renew()

    # The forwarding of logs and imports keeps working, because the Channel object stays the same.
    channel.take_over(request.channel)
    os.register_at_fork(after_in_child=channel.close)
    os.set_inheritable(request.status, False)
    with open(request.status, "wb", buffering=0) as status_pipe:
        os.register_at_fork(after_in_child=status_pipe.close)
        with contextlib.closing(channel), contextlib.suppress(ConnectionError):
            worker.serve(channel, channel.receive(), function)
        inheritance.finish_worker()
        # The next worker need not wait until the system has freed this one's memory.
        _report_exit(request.status, 0)
        os._exit(0)


def _report_exit(status_pipe: int, exit_status: int) -> None:
    with contextlib.suppress(BrokenPipeError):  # the pool reads only the first report
        os.write(status_pipe, EXIT_STATUS.pack(exit_status))


class _Forker:
    """Forks the workers, and reports their exit statuses."""

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._status_pipes: dict[int, int] = {}  # by the worker's pid
        # A worker's exit ends the wait in `serve`, because Python writes each signal to this pipe.
        self._wakeup_reader, self._wakeup_writer = os.pipe()
        os.set_blocking(self._wakeup_writer, False)
        self._previous_wakeup = signal.set_wakeup_fd(self._wakeup_writer)
        self._previous_handler = signal.signal(signal.SIGCHLD, lambda *_: None)

    def serve(self) -> Request | None:
        """Return a Request in each new worker. In the template, return None when the pool stops."""
        events = select.poll()
        events.register(self._channel, select.POLLIN)
        events.register(self._wakeup_reader, select.POLLIN)
        while True:
            if self._wakeup_reader in dict(events.poll()):
                os.read(self._wakeup_reader, _WAKEUP_BYTES)
                self._report_exits()
                continue
            received = self._channel.receive_descriptors(len(Request._fields))
            if len(received) < len(Request._fields):
                return None
            request = Request(*received)
            self._fork(request)
            if self._channel.is_forked:
                return request

    def _fork(self, request: Request) -> None:
        try:
            # Python warns of any other thread, also of the harmless one in isolation.py.
            with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
                pid = os.fork()
        except OSError as error:
            os.close(request.status)
            self._channel.send(Forked(pid=0, errno=error.errno or 0))
        else:
            if pid == 0:
                return
            self._status_pipes[pid] = request.status
            self._channel.send(Forked(pid))
        os.close(request.channel)
        os.close(request.stdin)

    def _report_exits(self) -> None:
        """Reap the workers that have ended. Any other child belongs to the user's code."""
        for pid in list(self._status_pipes):
            ended_pid, status = os.waitpid(pid, os.WNOHANG)
            if ended_pid:
                pipe = self._status_pipes.pop(pid)
                _report_exit(pipe, os.waitstatus_to_exitcode(status))
                os.close(pipe)

    def close(self) -> None:
        """Restore the handling of signals, and close the pipes."""
        signal.signal(signal.SIGCHLD, self._previous_handler or signal.SIG_DFL)
        signal.set_wakeup_fd(self._previous_wakeup)
        for pipe in self._wakeup_reader, self._wakeup_writer, *self._status_pipes.values():
            os.close(pipe)
