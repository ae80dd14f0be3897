"""MoverProcess: runs the mover (client/admin/mover.py) while this node leads and has a parcel.

The child reads one line of JSON with the node's address and credentials, and exits when its stdin
ends. Each line that it writes is an error.
"""

import contextlib
import json
import os
import subprocess
from collections.abc import Callable, Sequence
from logging import WARNING
from typing import Any

from raftnet.node.logs.actionlog import ActionLog
from raftnet.node.state import NodeState
from raftnet.server.childprocess import module_command
from raftnet.server.network.loop import READ, Loop

_MODULE = "raftnet.client.admin.mover"
_RESTART_MS = 200  # between two starts
_READ_BYTES = 65_536
_ERROR_CHARACTERS_MAX = 500


class MoverProcess:
    """The mover of one node. `address` returns where this machine reaches the node."""

    def __init__(
        self, loop: Loop, actions: ActionLog, address: Callable[[], str], credentials: Sequence[Any]
    ) -> None:
        self._loop = loop
        self._actions = actions
        self._address = address
        self._credentials = credentials
        self._child: Any = None
        self._start_ms = 0  # no start before this, by the node's clock
        self._error = ""

    def follow(self, state: NodeState) -> None:
        """Start or stop the child, and give the node its last error."""
        if not state.needs_mover:
            self._error = ""
            self.close()
        elif self._child is None and state.now_ms >= self._start_ms:
            self._start_ms = state.now_ms + _RESTART_MS
            self._start()
        state.mover_note = self._error and f"mover: {self._error}"

    def _start(self) -> None:
        command, environment = module_command(_MODULE)
        order = {
            "address": self._address(),
            "credentials": [[each.pin, each.token] for each in self._credentials],
        }
        try:
            self._child = subprocess.Popen(
                command,
                env=environment,
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
            )
            self._child.stdin.write(json.dumps(order).encode() + b"\n")  # fits into the pipe
        except OSError as error:
            self.close()
            self._note(f"cannot start the process: {error.strerror}")
            return
        self._loop.watch(self._child.stdout, READ, self._hear)
        self._actions.say("mover start", "started the mover, process %d", self._child.pid)

    def _hear(self, events: int) -> None:
        data = os.read(self._child.stdout.fileno(), _READ_BYTES)
        if not data:
            self.close()
        elif text := data.decode(errors="replace").strip():
            self._note(text.splitlines()[-1][:_ERROR_CHARACTERS_MAX])

    def _note(self, error: str) -> None:
        if error != self._error:
            self._actions.say("move", "the mover failed, and will retry: %s", error, level=WARNING)
        self._error = error

    def close(self) -> None:
        """Stop the child, if there is one. A move can be interrupted at any point."""
        child, self._child = self._child, None
        if child is not None:
            child.kill()
            self._loop.forget(child.stdout)
            child.stdout.close()
            with contextlib.suppress(OSError):
                child.stdin.close()
            child.wait()
