"""The command `raftnet`, also python3 -m raftnet: node, cluster, web, and all that mqclient.py
does."""

import os
import signal
import sys
from typing import NoReturn

from raftnet.loading import permanent_objects


def _end_quietly() -> None:
    """At a signal, until the program listens to them: even the imports take a moment."""
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, frame: os._exit(0))


def _run_node(words: list[str]) -> NoReturn:
    _end_quietly()
    try:
        with permanent_objects():
            from raftnet.server.command import main
    except ModuleNotFoundError as error:
        if error.name not in ("fcntl", "resource", "termios"):
            raise
        sys.exit(
            "raftnet: a node needs Linux, macOS or WSL; only the client commands and `raftnet "
            "web` run on this system"
        )
    main(words, installed=True)


def main() -> None:
    """Run the program that the first word names; ends the process."""
    words = sys.argv[1:]
    if words[:1] == ["node"]:
        _run_node(words[1:])
    if words[:1] == ["cluster"]:
        with permanent_objects():
            from raftnet.localcluster.command import main as run_cluster
        sys.exit(run_cluster(words[1:]))
    if words[:1] == ["web"]:
        _end_quietly()
        with permanent_objects():
            from raftnet.web.command import main as run_web
        sys.exit(run_web(words[1:]))
    with permanent_objects():
        from raftnet.cli.commandline import main as run_client
    sys.exit(run_client(words))


if __name__ == "__main__":
    main()
