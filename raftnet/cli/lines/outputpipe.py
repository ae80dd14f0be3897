"""Paces a dequeue whose stdout is a pipe, so that it takes only what the reader reads.

A message in the pipe has left its queue, and is lost if the reader exits. So the next request waits
until the pipe is empty. The first batch is one message. Later batches are at most twice as large as
the one before, and at most what the reader has read in AT_ONCE_S.

A Unix socket counts as a pipe, because ksh and Node.js connect programs with those. Only Linux
reports the unread bytes. On other systems, the time that a write blocks limits the batches.
"""

import argparse
import contextlib
import errno
import os
import select
import signal
import socket
import stat
import sys
import threading
import time
from collections.abc import Callable, Iterator
from itertools import islice

from raftnet.cli.output import Output
from raftnet.client.blocking.threads import start_thread
from raftnet.client.client import Client
from raftnet.client.core.clocks import clock
from raftnet.client.internal import pacing
from raftnet.client.values.messages import Message
from raftnet.limits import MachineConfig

AT_ONCE_S = 0.05
_BATCH_MAX = MachineConfig().dequeue_count_max
# No system call waits for a pipe to be empty, so it is polled with pauses in this range.
_PAUSE_S_MIN = 0.0001
_PAUSE_S_MAX = 0.02
_CAN_POLL = hasattr(select, "poll")  # Windows cannot


class OutputPipe:
    """The pipe at stdout, into which the messages that `client` dequeues are printed."""

    def __init__(self, client: Client, output: Output, is_socket: bool) -> None:
        self._client = client
        self._output = output
        self._descriptor = output.stdout.fileno()
        self._is_socket = is_socket
        self._batch = 0  # the number of messages in the latest batch
        self._batch_at = clock()  # when its printing began
        self._resumed_with = ""  # the arguments that resume its request

    def note_batch(self, messages: list[Message]) -> None:
        """Note that these messages are printed next."""
        self._batch = len(messages)
        self._batch_at = clock()
        self._resumed_with = self._output.resumed_with

    def next_batch_size(self, is_interrupted: Callable[[], object] = lambda: False) -> int:
        """Wait until the pipe is empty, and return how many messages to dequeue next. Raises
        BrokenPipeError if the reader has gone."""
        while not is_interrupted():
            # The reader is checked second, because closing a socket also empties it.
            is_empty = not self._has_unread_bytes()
            self.check_reader()
            if is_empty:
                break
            waited_s = clock() - self._batch_at
            time.sleep(min(max(waited_s / 10, _PAUSE_S_MIN), _PAUSE_S_MAX))
        reading_s = max(clock() - self._batch_at, AT_ONCE_S / 2)
        size = round(self._batch * AT_ONCE_S / reading_s)
        return min(max(size, 1), _BATCH_MAX)

    def check_reader(self) -> None:
        """If the reader has gone, fail as a write does: raise BrokenPipeError."""
        if not self._has_reader_gone():
            return
        if self._has_unread_bytes():  # the error then says how to get the latest batch again
            self._output.resumed_with = self._resumed_with
        else:
            self._client.forget_token()
        self._output.failed = BrokenPipeError(errno.EPIPE, os.strerror(errno.EPIPE))
        raise self._output.failed

    @contextlib.contextmanager
    def watching(self, on_reader_gone: Callable[[], None]) -> Iterator[None]:
        """In the block, call the function as a signal handler when the reader has gone. It can then
        raise an exception, to end a wait for messages."""
        if not _CAN_POLL or threading.current_thread() is not threading.main_thread():
            yield
            return

        def on_sigpipe(*_: object) -> None:
            if self._has_reader_gone():  # a lost connection to a node causes the signal too
                on_reader_gone()

        stop_reader, stop_writer = os.pipe()
        previous_handler = signal.signal(signal.SIGPIPE, on_sigpipe)
        watcher = threading.Thread(
            target=self._watch, args=(stop_reader,), name="stdout", daemon=True
        )
        try:
            start_thread(watcher)
            yield
        finally:
            os.close(stop_writer)
            if watcher.is_alive():
                watcher.join()
            signal.signal(signal.SIGPIPE, previous_handler)

    def _watch(self, stop_reader: int) -> None:
        """Send the main thread SIGPIPE when the reader has gone. Stop if `stop_reader` ends."""
        poller = select.poll()
        poller.register(self._descriptor, 0)  # errors and hang-ups are always reported
        poller.register(stop_reader, select.POLLIN)
        ready = dict(poller.poll())
        os.close(stop_reader)
        main_thread = threading.main_thread().ident
        if stop_reader not in ready and main_thread is not None:
            signal.pthread_kill(main_thread, signal.SIGPIPE)

    def _has_reader_gone(self) -> bool:
        if not _CAN_POLL:
            return False
        poller = select.poll()
        poller.register(self._descriptor, 0)
        return any(events & (select.POLLERR | select.POLLHUP) for _, events in poller.poll(0))

    def _has_unread_bytes(self) -> bool:
        if sys.platform != "linux":
            return False
        import fcntl
        import termios

        request = termios.TIOCOUTQ if self._is_socket else termios.FIONREAD
        try:
            return any(fcntl.ioctl(self._descriptor, request, bytes(4)))
        except OSError:
            return False


def output_pipe(client: Client, output: Output) -> OutputPipe | None:
    """Return the pipe at stdout, or None if stdout is something else, such as a file."""
    try:
        descriptor = output.stdout.fileno()
        mode = os.fstat(descriptor).st_mode
    except OSError:
        return None
    if stat.S_ISFIFO(mode):
        return OutputPipe(client, output, is_socket=False)
    if stat.S_ISSOCK(mode):
        with socket.socket(fileno=os.dup(descriptor)) as connection:
            if connection.family == socket.AF_UNIX:
                return OutputPipe(client, output, is_socket=True)
    return None


def dequeue_pieces(
    client: Client, arguments: argparse.Namespace, output: Output
) -> Iterator[list[Message]]:
    """Yield the batches of a `dequeue` without --follow and --lease.

    A count that fits into one request is one batch, also for a pipe. So a program can wait for the
    command's end before it reads.
    """
    queue = client.queue(arguments.queue)
    count = arguments.count
    pipe = output_pipe(client, output)
    is_one_batch = count is not None and count <= _BATCH_MAX
    if pipe is not None and not is_one_batch:
        pieces = pacing.dequeue_paced(queue, count, arguments.wait, pipe.next_batch_size)
    elif arguments.resume and not is_one_batch:
        # The resumed batch may have been small, which does not mean that the queue is empty.
        pieces = pacing.dequeue_paced(queue, count, arguments.wait, lambda: _BATCH_MAX)
    else:
        pieces = queue.dequeue_pieces(count, arguments.wait)
    if getattr(arguments, "is_interrupted", False):  # only the interrupted request is repeated
        pieces = islice(pieces, 1)
    for messages in pieces:
        if pipe is not None:
            pipe.note_batch(messages)
        yield messages
