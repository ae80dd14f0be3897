"""pipe: copies stdin to a node and the node's bytes to stdout, like `nc -N`, but through TLS if
there is a credential. Each direction has its own thread, so a full one never blocks the other."""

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
    """A connection to the endpoint's first node. Raises RefusedError or NoAnswerError."""

    def __init__(self, endpoint: Endpoint, deadline: float) -> None:
        if sys.stdin is None:
            raise MalformedError("cannot read stdin: it is closed")
        self._address = endpoint.address
        self._stdin = sys.stdin.fileno()
        self._problem = ""
        self._tls_lock, self._sending = threading.Lock(), threading.Lock()
        try:
            self._socket, self._tls = open_socket(endpoint, deadline)
        except (OSError, FrameError) as error:
            raise NoAnswerError(f"{self._address}: {describe_os_error(error)}", True) from error

    def run(self, output: Output) -> None:
        """Copy both ways until the node closes the connection. Raises RaftnetError, or the OSError
        of `output`."""
        with self._socket:
            self._socket.setblocking(True)
            start_thread(threading.Thread(target=self._send, name="pipe", daemon=True))
            while data := self._receive():
                if self._tls is not None:
                    with self._tls_lock:
                        data = self._tls.decrypt(data)
                output.write(data)
            with self._sending:  # the system may have reported a reset to that thread only
                if self._problem:
                    raise RaftnetError(self._problem)

    def _receive(self) -> bytes:
        try:
            return self._socket.recv(READ_BYTES)
        except OSError as error:
            self._note_lost(error)
            return b""

    def _send(self) -> None:
        while data := self._read_stdin():
            with self._sending:
                try:
                    if self._tls is not None:
                        with self._tls_lock:
                            data = self._tls.encrypt(data)
                    self._socket.sendall(data)
                except (OSError, FrameError) as error:
                    self._note_lost(error)
                    break
        with contextlib.suppress(OSError):  # the node has closed the connection
            self._socket.shutdown(socket.SHUT_WR)

    def _note_lost(self, error: Exception) -> None:
        self._problem = f"{self._address}: {describe_os_error(error)}; the output may be incomplete"

    def _read_stdin(self) -> bytes:
        while True:
            try:
                return os.read(self._stdin, READ_BYTES)
            except BlockingIOError:
                select.select([self._stdin], [], [])
            except OSError as error:
                self._problem = f"cannot read stdin: {error.strerror}"
                return b""
