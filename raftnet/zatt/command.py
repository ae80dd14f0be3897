"""The work of `zattd`: runs a raftnet node from zatt's settings. It serves zatt's clients too.

zatt is an older replicated dictionary, whose server `zattd` this replaces. The *plan* describes the
node to start, and is made from the command line, the configuration file and the environment.
"""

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

# The first byte tells the protocols apart. A zatt request is a MessagePack map, which begins with
# one of these bytes, and a raftnet frame begins with 0.
ZATT = Foreign("zatt", frozenset({*range(0x80, 0x90), 0xDE, 0xDF}), "raftnet.zatt.helper")
_ZATT_FILES = ("state", "log", "compact")  # the files in which an original zatt node keeps its data


def run(words: list[str]) -> NoReturn:
    """Run a node until it is stopped. `words` are the arguments of `zattd`."""
    parser = settings.parser()
    try:
        # Correct the mistakes that come from copying a command line, such as long dashes.
        words = meant_words(words, lambda: names_of(parser))
        # `others` are the arguments that zattd does not know. They are options for the node.
        arguments, others = parser.parse_known_args(words)
        if others and not others[0].startswith("-"):  # a later word may be an option's value
            parser.error(f"unrecognized arguments: {' '.join(others)}")
        plan = settings.read(arguments, others, os.environ)
        _check_options(plan.options)
    except MalformedError as error:
        parser.error(str(error))
    secret_options = [option for option in plan.options if option.startswith("--secret=")]
    if not (plan.insecure or secret_options or _is_on_loopback(plan.address)):
        parser.error(
            f"{plan.address} is not a loopback address, so this node needs a secret: run "
            "`raftnet secret new FILE` once and add --secret FILE on every node, or add "
            '--insecure (or "insecure": true in the configuration file) if you trust '
            "everyone who can reach the node"
        )
    if any(os.path.isfile(os.path.join(plan.storage, name)) for name in _ZATT_FILES):
        print(
            f"zattd: {plan.storage} contains zatt data, which this node neither reads nor "
            f"changes. To import it once the cluster is running: {CLIENT_COMMAND} zatt import "
            f"{shlex.join([plan.storage, '-s', plan.address, *secret_options])}",
            file=sys.stderr,
        )
    # This flag only selects the node's default data directory, which the plan's --data overrides.
    is_installed = True
    run_node(_node_arguments(plan), is_installed, ZATT)  # its port also serves zatt's protocol


def _is_on_loopback(address: str) -> bool:
    host, _ = parse_address(address)
    return is_loopback(host)


def _node_arguments(plan: settings.Plan) -> list[str]:
    """Return the arguments of `raftnet node` for the planned node."""
    arguments = [plan.address]
    if len(plan.founders) > 1:  # the cluster's first members, including this node
        arguments += ["--cluster", ",".join(plan.founders)]
    arguments += ["--data", os.path.join(plan.storage, directory_name(plan.address))]
    if plan.insecure:
        arguments.append("--insecure")
    return arguments + plan.options


def _check_options(options: list[str]) -> None:
    """Raise MalformedError for an option that `raftnet node` does not have.

    The options come from the command line or the configuration file. The node would refuse them
    too, but its error would describe a command line that nobody has typed.
    """
    if not options:
        return
    names = option_names()
    for word in options:
        option, _, _ = word.partition("=")
        # An option may be abbreviated.
        if option.startswith("--") and not any(name.startswith(option) for name in names):
            raise MalformedError(
                f"{option.strip('-')!r} is not an option of zattd or raftnet "
                "node: check the spelling, or see --help"
            )
