"""Passes connections that use another protocol than raftnet's to a process that speaks it.

The loop only peeks at a connection's first byte. The socket is passed over a socket pair to the
process, which answers by itself. The first such connection starts the process. The process exits
when the pair closes, so also when this node dies. If it exits earlier, the next connection starts
another one, after a short pause. A node without a `Foreign` protocol uses none of this.
"""

import contextlib
import socket
import subprocess
import threading
from collections.abc import Callable
from typing import NamedTuple

from raftnet.childprocess import module_command
from raftnet.node.logs.actionlog import WARNING, ActionLog
from raftnet.server.network.connection import Connection
from raftnet.server.network.loop import READ, Loop

_RESTART_MS = 200  # the minimum time between two starts of the process
_CLOSE_WAIT_S = 1.0


class Foreign(NamedTuple):
    """The description of a foreign protocol."""

    name: str  # for the log
    first_bytes: frozenset[int]  # every connection begins with one of these
    module: str  # run with this node's addresses; its stdin is the pair


class _Process(NamedTuple):
    """The process that serves the protocol."""

    child: subprocess.Popen[bytes]
    pair: socket.socket  # our end


class ForeignProtocol:
    """The handover for one protocol.

    `foreign` has the protocol's name and first bytes, and the module that serves it. `addresses`
    returns the addresses at which a process on this machine can reach this node.
    """

    def __init__(
        self,
        foreign: Foreign,
        loop: Loop,
        actions: ActionLog,
        now_ms: Callable[[], int],
        addresses: Callable[[], list[str]],
    ):
        self._foreign = foreign
        self._loop = loop
        self._actions = actions
        self._now_ms = now_ms
        self._addresses = addresses
        self._process: _Process | None = None
        self._earliest_start_ms = 0

    def watch(self, connection: Connection) -> None:
        """Wait for the first byte of a new connection from which nothing has been read."""
        self._loop.forget(connection.sock)
        self._loop.watch(connection.sock, READ, lambda events: self._peek(connection))

    def _peek(self, connection: Connection) -> None:
        """Hand a connection over if its first byte is foreign, or else let the node serve it."""
        try:
            first = connection.sock.recv(1, socket.MSG_PEEK)
        except BlockingIOError:
            return
        except OSError:
            first = b""  # the connection will see the error itself
        if first and first[0] in self._foreign.first_bytes:
            reason = self._hand_over(connection.sock)
            connection.close(reason)
        else:
            connection.watch_itself()

    def _hand_over(self, sock: socket.socket) -> str:
        """Pass a copy of the socket to the process, which is started if necessary.

        The caller closes its own copy afterwards, even after a failure. Return the text that the
        caller logs as the reason for closing.
        """
        name = self._foreign.name
        try:
            if self._process is None:
                if self._now_ms() < self._earliest_start_ms:  # too soon after the previous start
                    return (
                        f"it uses the {name} protocol, and the process for that protocol has "
                        "just exited"
                    )
                self._process = self._start()
            socket.send_fds(self._process.pair, [b"\0"], [sock.fileno()])
        except OSError as error:
            self._actions.say(
                "handover",
                "cannot pass a %s connection to its process: %s",
                name,
                error.strerror or error,
                level=WARNING,
            )
            return f"it uses the {name} protocol"
        return f"it uses the {name} protocol and was passed to another process"

    def _start(self) -> _Process:
        """Start the process, with one end of a new socket pair as its stdin."""
        self._earliest_start_ms = self._now_ms() + _RESTART_MS  # in case the process exits at once
        command, environment = module_command(self._foreign.module, *self._addresses())
        ours, theirs = socket.socketpair()
        with theirs:
            try:
                child = subprocess.Popen(
                    command, env=environment, stdin=theirs.fileno(), stdout=subprocess.DEVNULL
                )
            except BaseException:
                ours.close()
                raise
        ours.setblocking(False)
        self._loop.watch(ours, READ, lambda events: self._ended())
        self._actions.say(
            "helper start", "started process %d to serve %s clients", child.pid, self._foreign.name
        )
        return _Process(child, ours)

    def _ended(self) -> None:
        """Log the exit of the process, and reap it in the background.

        This is called when the socket pair is readable. The process never writes to the pair, so it
        must have closed its end.
        """
        child = self._detach()
        if child is not None:
            self._actions.say(
                "helper exit",
                "the process for %s clients has exited; the next connection starts a new one",
                self._foreign.name,
                level=WARNING,
            )
            threading.Thread(target=child.wait, name="handover end", daemon=True).start()

    def _detach(self) -> subprocess.Popen[bytes] | None:
        """Close the pair and forget the process. Return its Popen, or None if none runs."""
        running = self._process
        self._process = None
        if running is None:
            return None
        popen, pair = running
        self._loop.forget(pair)
        pair.close()
        return popen

    def close(self) -> None:
        """Stop the process, because the node stops."""
        child = self._detach()
        if child is not None:
            child.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                child.wait(_CLOSE_WAIT_S)
