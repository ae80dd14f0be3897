"""The command `raftnet`, also run as `python3 -m raftnet`.

It has the subcommands `node`, `cluster` and `web`, and all those of mqclient.py. Only the chosen
program is imported. `permanent_objects` speeds that up by pausing the garbage collector.
"""

import os
import signal
import sys
from typing import NoReturn

from raftnet.loading import permanent_objects


def _exit_quietly_on_signals() -> None:
    """Make SIGINT and SIGTERM end the process with status 0.

    The program's imports take a while. These handlers cover that time, until it installs its own.
    """
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, frame: os._exit(0))


def _run_node(words: list[str]) -> NoReturn:
    """Run a node with these arguments, or exit with a message on a system that cannot run one."""
    _exit_quietly_on_signals()
    try:
        with permanent_objects():
            from raftnet.server.command import main
    except ModuleNotFoundError as error:
        if error.name not in ("fcntl", "resource", "termios"):  # the modules that Windows lacks
            raise
        sys.exit(
            "raftnet: a node needs Linux, macOS or WSL; only the client commands and `raftnet "
            "web` run on this system"
        )
    main(words, installed=True)  # started as `raftnet node`, and not as node.py


def main() -> None:
    """Run the program that the first argument names, and exit with its status."""
    words = sys.argv[1:]
    if words[:1] == ["node"]:
        _run_node(words[1:])
    if words[:1] == ["cluster"]:
        with permanent_objects():
            from raftnet.localcluster.command import main as run_cluster
        sys.exit(run_cluster(words[1:]))
    if words[:1] == ["web"]:
        _exit_quietly_on_signals()
        with permanent_objects():
            from raftnet.web.command import main as run_web
        sys.exit(run_web(words[1:]))
    from raftnet.cli.start import run_program

    sys.exit(run_program(words))


if __name__ == "__main__":
    main()
