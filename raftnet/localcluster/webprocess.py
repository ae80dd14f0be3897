"""The web process beside the nodes of a localcluster."""

import itertools
import os
import shlex
import sys

from raftnet import IS_CHECKOUT, WEB_COMMAND
from raftnet.errors import RaftnetError
from raftnet.localcluster.processes import (
    HOST,
    ROOT,
    STOP_S,
    LocalCluster,
    NodeProcess,
    default_directory,
    port_is_taken,
    wait_until,
)
from raftnet.server.childprocess import python_command

DEFAULT_PORT = 8080
_OTHERS = 100  # ports behind it that are looked at, where it is taken
_PROGRAM = os.path.join(ROOT, "tools", "dashboard.py")  # of a checkout


class WebProcess(NodeProcess):
    """`raftnet web`, which is started, watched and stopped as a node is. Its log is `web.log`."""

    def __init__(self, cluster: LocalCluster, port: int) -> None:
        address = f"{HOST}:{port}"
        # What it would take by itself, beside nodes whose data is in the usual place.
        plots = (
            []
            if cluster.directory == default_directory(cluster.addresses)
            else ["--plots", os.path.join(cluster.directory, f"web-{port}.plots")]
        )
        super().__init__(
            address,
            [
                "-s",
                ",".join(cluster.addresses),
                "--listen",
                address,
                *plots,
                *secret_options(cluster),
            ],
            os.path.join(cluster.directory, "web.log"),
        )

    @property
    def command(self) -> list[str]:
        """The whole command."""
        if IS_CHECKOUT:
            return [sys.executable, _PROGRAM, *self.arguments]
        return python_command("raftnet", "web", *self.arguments)

    @property
    def command_line(self) -> str:
        """The command as it is typed into a shell, in any folder."""
        program = ["python3", _PROGRAM] if IS_CHECKOUT else WEB_COMMAND.split()
        return shlex.join([*program, *self.arguments])

    def stop(self) -> None:
        """Ctrl-C, once it listens to that. Raises RaftnetError where it does not end by it."""
        if self.running:
            wait_until(
                lambda: self.log_text() or not self.running, STOP_S, "the web process starts"
            )
            self.interrupt()


def secret_options(cluster: LocalCluster) -> list[str]:
    """Return the --secret options of the cluster's nodes."""
    return [
        word
        for pair in itertools.pairwise(cluster.arguments)
        if pair[0] == "--secret"
        for word in pair
    ]


def choose_port(wanted: int | None) -> int:
    """That one; where nobody says which, DEFAULT_PORT or the next that is free. Raises
    RaftnetError."""
    ports = range(DEFAULT_PORT, DEFAULT_PORT + _OTHERS) if wanted is None else [wanted]
    for port in ports:
        if not port_is_taken(f"{HOST}:{port}"):
            return port
    raise RaftnetError(
        f"{HOST}:{ports[0]} is already in use: stop the process that uses it, "
        "choose another port with --web-port, or add --no-web"
    )
