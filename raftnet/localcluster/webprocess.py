"""The web process that runs together with the nodes of a local cluster."""

import itertools
import os
import shlex
import sys

from raftnet import IS_CHECKOUT, WEB_COMMAND
from raftnet.childprocess import python_command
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

DEFAULT_PORT = 8080
_PORTS_TRIED = 100  # how many ports, from DEFAULT_PORT on, are searched for a free one
_PROGRAM = os.path.join(ROOT, "tools", "dashboard.py")  # exists only in a checkout


class WebProcess(NodeProcess):
    """`raftnet web`, which is started, watched and stopped like a node. Its log is `web.log`."""

    def __init__(self, cluster: LocalCluster, port: int) -> None:
        address = f"{HOST}:{port}"
        arguments = ["-s", ",".join(cluster.addresses), "--listen", address]
        # --plots names the file with the data of the dashboard's plots. It is kept beside the
        # nodes' data. If that is in the default directory, the option's default is the same path.
        if cluster.directory != default_directory(cluster.addresses):
            arguments += ["--plots", os.path.join(cluster.directory, f"web-{port}.plots")]
        arguments += secret_options(cluster)
        super().__init__(address, arguments, os.path.join(cluster.directory, "web.log"))

    @property
    def command(self) -> list[str]:
        """The program and the arguments with which the process is started."""
        if IS_CHECKOUT:  # raftnet runs from its source tree, and not as an installed package
            return [sys.executable, _PROGRAM, *self.arguments]
        return python_command("raftnet", "web", *self.arguments)

    @property
    def command_line(self) -> str:
        """The command as it is typed into a shell, in any folder."""
        if IS_CHECKOUT:  # raftnet runs from its source tree, and not as an installed package
            program = ["python3", _PROGRAM]
        else:
            program = WEB_COMMAND.split()
        return shlex.join([*program, *self.arguments])

    def stop(self) -> None:
        """Stop the process with Ctrl-C. Raises RaftnetError if it does not exit."""
        if self.running:
            # Once the process has written to its log, it is ready to handle Ctrl-C.
            wait_until(
                lambda: self.log_text() or not self.running, STOP_S, "the web process starts"
            )
            self.interrupt()


def secret_options(cluster: LocalCluster) -> list[str]:
    """Return the --secret options of the cluster's nodes."""
    options = []
    for option, value in itertools.pairwise(cluster.arguments):
        if option == "--secret":
            options += [option, value]
    return options


def choose_port(wanted: int | None) -> int:
    """Return the wanted port or, if that is None, the first free port from DEFAULT_PORT on.

    Raises RaftnetError if the wanted port is in use, or no free port is found.
    """
    if wanted is None:
        ports = list(range(DEFAULT_PORT, DEFAULT_PORT + _PORTS_TRIED))
    else:
        ports = [wanted]
    for port in ports:
        if not port_is_taken(f"{HOST}:{port}"):
            return port
    raise RaftnetError(
        f"{HOST}:{ports[0]} is already in use: stop the process that uses it, "
        "choose another port with --web-port, or add --no-web"
    )
