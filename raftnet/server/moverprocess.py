"""MoverProcess: runs the mover (shards/mover.py) while this node leads and has a parcel.

A *parcel* is the data that moves to another shard, and the *mover* is the process that delivers it.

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

from raftnet.childprocess import module_command
from raftnet.node.logs.actionlog import ActionLog
from raftnet.node.state import NodeState
from raftnet.server.network.loop import READ, Loop

_MODULE = "raftnet.shards.mover"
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
        self._child: Any = None  # the Popen object of the mover, or None if it is not running
        self._next_start_ms = 0  # no start before this, by the node's clock
        # `follow` shows this last error in the node's status until the mover is no longer needed.
        self._error = ""

    def follow(self, state: NodeState) -> None:
        """Start or stop the child as the node needs it, and show its last error in the status."""
        if not state.needs_mover:
            self._error = ""
            self.close()
        elif self._child is None and state.now_ms >= self._next_start_ms:
            self._next_start_ms = state.now_ms + _RESTART_MS
            self._start()
        if self._error:
            state.mover_note = f"mover: {self._error}"
        else:
            state.mover_note = ""

    def _start(self) -> None:
        """Start the child, and send it the node's address and credentials."""
        command, environment = module_command(_MODULE)
        order = {
            "address": self._address(),
            "credentials": [[credential.pin, credential.token] for credential in self._credentials],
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
            self._record_error(f"cannot start the process: {error.strerror}")
            return
        self._loop.watch(self._child.stdout, READ, self._read_output)
        self._actions.say("mover start", "started the mover, process %d", self._child.pid)

    def _read_output(self, events: int) -> None:
        """Record the last line of the child's output as its error, or clean up after its exit."""
        data = os.read(self._child.stdout.fileno(), _READ_BYTES)
        if not data:
            self.close()
            return
        text = data.decode(errors="replace").strip()
        if text:
            self._record_error(text.splitlines()[-1][:_ERROR_CHARACTERS_MAX])

    def _record_error(self, error: str) -> None:
        if error != self._error:
            self._actions.say("move", "the mover failed, and will retry: %s", error, level=WARNING)
        self._error = error

    def close(self) -> None:
        """Stop the child, if there is one. A move can be interrupted at any point."""
        child = self._child
        self._child = None
        if child is not None:
            child.kill()
            self._loop.forget(child.stdout)
            child.stdout.close()
            with contextlib.suppress(OSError):
                child.stdin.close()
            child.wait()
