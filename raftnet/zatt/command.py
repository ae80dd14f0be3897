"""What `zattd` does: a raftnet node runs as the settings say, and serves zatt's own clients too."""

import os
import shlex
import sys
from typing import NoReturn

from raftnet import CLIENT_COMMAND
from raftnet.errors import MalformedError
from raftnet.input.addresses import is_loopback
from raftnet.input.words import meant_words, names_of
from raftnet.server.command import main as run_node
from raftnet.server.command import option_names
from raftnet.server.network.foreignprotocol import Foreign
from raftnet.storage.defaultpaths import directory_name
from raftnet.wire.address import parse_address
from raftnet.zatt import settings

# A request is a map in MessagePack; a frame of raftnet begins with 0.
ZATT = Foreign("zatt", frozenset({*range(0x80, 0x90), 0xDE, 0xDF}), "raftnet.zatt.helper")
_OF_ZATT = ("state", "log", "compact")  # files of a node of zatt


def run(words: list[str]) -> NoReturn:
    """Run a node until it is stopped. `words`: the command line behind `zattd`."""
    parser = settings.parser()
    try:
        words = meant_words(words, lambda: names_of(parser))
        arguments, others = parser.parse_known_args(words)
        if others and not others[0].startswith("-"):
            parser.error(f"unrecognized arguments: {' '.join(others)}")
        plan = settings.read(arguments, others, os.environ)
        _check_options(plan.options)
    except MalformedError as error:
        parser.error(str(error))
    secrets = [option for option in plan.options if option.startswith("--secret=")]
    if not (plan.insecure or secrets or is_loopback(parse_address(plan.address)[0])):
        parser.error(
            f"{plan.address} is not a loopback address, so this node needs a secret: run "
            "`raftnet secret new FILE` once and add --secret FILE on every node, or add "
            '--insecure (or "insecure": true in the configuration file) if you trust '
            "everyone who can reach the node"
        )
    if any(os.path.isfile(os.path.join(plan.storage, name)) for name in _OF_ZATT):
        print(
            f"zattd: {plan.storage} contains zatt data, which this node neither reads nor "
            f"changes. To import it once the cluster is running: {CLIENT_COMMAND} zatt import "
            f"{shlex.join([plan.storage, '-s', plan.address, *secrets])}",
            file=sys.stderr,
        )
    run_node(
        [
            plan.address,
            *(["--cluster", ",".join(plan.founders)] if len(plan.founders) > 1 else []),
            "--data",
            os.path.join(plan.storage, directory_name(plan.address)),
            *(["--insecure"] if plan.insecure else []),
            *plan.options,
        ],
        True,
        ZATT,
    )


def _check_options(options: list[str]) -> None:
    """Those of a node, typed or in the file: the node would complain of what nobody has typed."""
    names = option_names() if options else {}
    for word in options:
        option = word.partition("=")[0]
        if option.startswith("--") and not any(name.startswith(option) for name in names):
            raise MalformedError(
                f"{option.strip('-')!r} is not an option of zattd or raftnet "
                "node: check the spelling, or see --help"
            )
