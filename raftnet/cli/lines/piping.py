"""pipe: copies stdin to a node and the node's bytes to stdout, like `nc -N`.

The connection uses TLS if there is a credential. Each direction has its own thread, so a full
buffer in one direction never blocks the other. An error in either thread is stored in `_problem`,
and `run` raises it at the end.
"""

import contextlib
import os
import select
import socket
import sys
import threading

from raftnet.cli.output import Output
from raftnet.client.blocking.connection import READ_BYTES, open_socket
from raftnet.client.blocking.threads import start_thread
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.networkerrors import describe_os_error
from raftnet.errors import FrameError, MalformedError, NoAnswerError, RaftnetError


class Pipe:
    """A raw connection to the endpoint's first node.

    The constructor connects by `deadline`, or raises RefusedError or NoAnswerError.
    """

    def __init__(self, endpoint: Endpoint, deadline: float) -> None:
        if sys.stdin is None:
            raise MalformedError("cannot read stdin: it is closed")
        self._address = endpoint.address
        self._stdin = sys.stdin.fileno()
        self._problem = ""  # the text of an error in either thread, which `run` raises at its end
        self._tls_lock = threading.Lock()  # both threads use the one TLS state
        self._send_lock = threading.Lock()  # held while a block of stdin is being sent
        try:
            self._socket, self._tls = open_socket(endpoint, deadline)
        except (OSError, FrameError) as error:
            text = f"{self._address}: {describe_os_error(error)}"
            raise NoAnswerError(text, known=True) from error  # `known`: nothing was executed

    def run(self, output: Output) -> None:
        """Copy both ways until the node closes the connection.

        Raise RaftnetError if the connection or stdin has failed, and OSError if stdout fails.
        """
        with self._socket:
            self._socket.setblocking(True)
            start_thread(threading.Thread(target=self._send_stdin, name="pipe", daemon=True))
            while data := self._receive():
                if self._tls is not None:
                    with self._tls_lock:
                        data = self._tls.decrypt(data)
                output.write(data)
            # If the connection was reset, only the sending thread may have got the error, while
            # this one saw a normal end. So wait for a running send before looking at `_problem`.
            with self._send_lock:
                if self._problem:
                    raise RaftnetError(self._problem)

    def _receive(self) -> bytes:
        """Return the next bytes from the node, or b"" if the connection is closed or lost."""
        try:
            return self._socket.recv(READ_BYTES)
        except OSError as error:
            self._note_lost_connection(error)
            return b""

    def _send_stdin(self) -> None:
        """Send all of stdin to the node, and then half-close the connection."""
        while data := self._read_stdin():
            with self._send_lock:
                try:
                    if self._tls is not None:
                        with self._tls_lock:
                            data = self._tls.encrypt(data)
                    self._socket.sendall(data)
                except (OSError, FrameError) as error:
                    self._note_lost_connection(error)
                    break
        with contextlib.suppress(OSError):  # the node has closed the connection
            self._socket.shutdown(socket.SHUT_WR)

    def _note_lost_connection(self, error: Exception) -> None:
        self._problem = f"{self._address}: {describe_os_error(error)}; the output may be incomplete"

    def _read_stdin(self) -> bytes:
        """Wait for the next bytes of stdin. Return b"" at its end, or after an error."""
        while True:
            try:
                return os.read(self._stdin, READ_BYTES)
            except BlockingIOError:
                select.select([self._stdin], [], [])
            except OSError as error:
                self._problem = f"cannot read stdin: {error.strerror}"
                return b""
