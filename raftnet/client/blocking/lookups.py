"""Finds the IP addresses of a node, without making the caller wait for a slow name server.

Both clients use it. Each look-up has its own thread, so it never waits for the application's.
"""

import socket
import threading
import weakref
from collections.abc import Callable, Sequence

from raftnet.client.blocking.threads import start_thread
from raftnet.client.core.networkerrors import is_foreign
from raftnet.client.core.process import Process, this_process
from raftnet.client.core.race import AddressInfo
from raftnet.errors import MalformedError
from raftnet.wire.address import format_address, parse_address


def numeric_infos(address: str) -> Sequence[AddressInfo]:
    """Return the result of getaddrinfo if the host is an IP address, and an empty list if it is a
    name. Raises MalformedError if it is neither. No name server is asked."""
    try:
        return socket.getaddrinfo(
            *parse_address(address), type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST
        )
    except socket.gaierror:
        return []
    except UnicodeError as error:  # the IDNA codec rejects names such as a..b
        raise MalformedError(f"{address} is not a valid address: {error}") from error


class LookUp:
    """The look-up of a host name. It runs in a thread, because getaddrinfo has no time limit."""

    def __init__(self, address: str) -> None:
        self.is_done = False
        # The look-up's thread calls these when it is done. Add one before checking `is_done`.
        self.listeners: set[Callable[[], None]] = set()
        self._address = address
        self._infos: Sequence[AddressInfo] = []
        self._error: Exception | None = None
        try:
            self._thread = threading.Thread(target=self._run, name="raftnet look-up", daemon=True)
            start_thread(self._thread)
        except RuntimeError as error:
            if is_foreign(error):  # the program itself has raised it, as from a signal handler
                raise
            # No thread can be started, as when the interpreter is exiting. So do the look-up here.
            self._run()

    def _run(self) -> None:
        try:
            self._infos = socket.getaddrinfo(*parse_address(self._address), type=socket.SOCK_STREAM)
        except Exception as error:  # noqa: BLE001  # `result` raises it
            self._error = error
        self.is_done = True
        for listener in self.listeners.copy():
            listener()

    def wait(self, seconds: float) -> None:
        """Wait until the look-up is done, for at most this long."""
        if not self.is_done:
            self._thread.join(seconds)

    def result(self) -> Sequence[AddressInfo]:
        """Return the result of getaddrinfo, or raise its error."""
        if self._error is not None:
            raise self._error
        return self._infos


_running: weakref.WeakValueDictionary[tuple[Process, str], LookUp] = weakref.WeakValueDictionary()


def look_up(address: str) -> LookUp:
    """Start a look-up, or join the one that is running. So a name server that hangs costs one
    thread for each name, however many calls give up on it."""
    key = this_process(), address
    lookup = _running.get(key)
    if lookup is None or lookup.is_done:
        lookup = _running[key] = LookUp(address)
    return lookup


def ip_addresses(address: str, limit_s: float) -> list[str]:
    """Return each IP address of a host name, with its port. The list is empty if the host is no
    name, or if its look-up fails or takes longer than `limit_s`."""
    if numeric_infos(address):
        return []
    lookup = look_up(address)
    lookup.wait(limit_s)
    try:
        infos = lookup.result()
    except OSError:
        return []
    return [format_address(*socket_address[:2]) for *_, socket_address in infos]
