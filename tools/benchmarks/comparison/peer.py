"""Peer: a system that compare.py can start as a new cluster of three nodes on loopback."""

import contextlib
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from typing import NamedTuple

from raftnet.errors import RaftnetError
from tools.benchmarks.experiments.system import ServerProcess
from tools.processes import ROOT, port_is_taken, wait_until

NODES = 3
START_S = 120.0  # only a guard against hanging
# Debian's rabbitmq-server on the usual path changes to a user who has no access to our files.
_PATH = os.pathsep.join(("/usr/lib/rabbitmq/bin", os.environ.get("PATH", os.defpath), "/usr/sbin"))


class Cluster(NamedTuple):
    """A cluster that is ready for the load."""

    leader: str  # its address for clients
    version: str
    http_url: str = ""  # to which the HTTP load is sent


class Peer(NamedTuple):
    """A system, and the loads that suit it."""

    name: str
    protocol: str  # of the load generator
    programs: tuple[str, ...]  # that must be installed
    start: Callable[[], AbstractContextManager[Cluster]]
    writes: str  # for the report: how an enqueue is stored
    syncs: str  # likewise: what is on disk before the reply
    has_consumers: bool = True
    has_http: bool = False
    checkout: str = ROOT  # whose load generator is used


def find_program(name: str) -> str:
    """Return the path of a program. Raises RaftnetError if it is not installed."""
    path = shutil.which(name, path=_PATH)
    if path is None:
        raise RaftnetError(f"{name} is not installed: install it, or run `.ci/measure peers`")
    return path


@contextlib.contextmanager
def servers(commands: dict[str, list[str]], folder: str) -> Iterator[None]:
    """Run a command for each address, and wait until all of them accept connections there."""
    with contextlib.ExitStack() as stack:
        processes = [
            ServerProcess(address, command, os.path.join(folder, f"{address}.log"))
            for address, command in commands.items()
        ]
        for process in processes:
            stack.enter_context(process).start()
        for process in processes:
            _wait_listening(process)
        yield


def _wait_listening(process: ServerProcess) -> None:
    wait_until(
        lambda: not process.running or port_is_taken(process.address),
        START_S,
        f"a server accepts connections at {process.address}",
    )
    if not process.running:
        raise RaftnetError(f"the server for {process.address} exited: {process.last_line()}")
