"""The commands that `why`, the dashboard and the client's errors advise.

Operators paste these, so a command is advised only if it is known to be right. No command restarts
a member: its `--data` is unknown here, and an empty node at its address would replace it. No
command removes a member or deletes files. tests/cli/long_advised_commands.py runs the command of
every call to a `*_command` function, and test_advice.py fails if a command is built elsewhere.
"""

import re
import shlex

from raftnet import CLIENT_COMMAND, CLUSTER_COMMAND, IS_CHECKOUT, NODE_COMMAND
from raftnet.client.core.endpoint import SERVERS_DEFAULT
from raftnet.input.addresses import is_loopback
from raftnet.wire.address import parse_address

AS_BEFORE = "with its original command and data directory"
NEW_ADDRESS = "NEW-ADDRESS"  # placeholders, which the operator replaces
NEW_DIRECTORY = "NEW-DIRECTORY"
SECRET_FILE = "SECRET-FILE"
CLIENT_PROGRAM = CLIENT_COMMAND
if IS_CHECKOUT:
    CLIENT_PROGRAM = f"python3 {CLIENT_COMMAND}"
_PROGRAMS = "|".join(map(re.escape, (NODE_COMMAND, CLUSTER_COMMAND, CLIENT_PROGRAM)))
# A command in a finding's advice follows a colon, and ends at a semicolon or with the text.
COMMAND = re.compile(rf"(?<=: )((?:{_PROGRAMS})[^;]*)")
_FOUNDERS_MIN = 3  # a shorter server list probably omits some nodes


def new_node_command(
    address: str,
    contact: str,
    *,
    joins: bool = True,
    has_data: bool = False,
    is_secured: bool = False,
) -> str:
    """Return the command that starts a node at an address that no member has.

    `contact` is the address of a member. Without `joins`, the node waits to be added. With
    `has_data`, another node's files are on that machine, and the command leaves them untouched.
    `is_secured` means that the cluster has a secret.
    """
    words = [address]
    if joins:
        words += ["--join", contact]
    if has_data:
        words += ["--data", NEW_DIRECTORY]
    if is_secured:
        words += ["--secret", SECRET_FILE]
    elif address == NEW_ADDRESS:  # only a placeholder, so judge by the member's address
        words += _insecure([contact])
    else:
        words += _insecure([address])
    return f"{NODE_COMMAND} {shlex.join(words)}"


def new_cluster_command(servers: list[str]) -> str:
    """Return the command that founds one cluster of all these servers. If there are fewer than
    three, the list is probably incomplete, and the command has placeholders instead."""
    if len(servers) < _FOUNDERS_MIN:
        founders = "ADDRESS-1,ADDRESS-2,ADDRESS-3"
    elif servers == SERVERS_DEFAULT.split(","):
        return CLUSTER_COMMAND
    else:
        # One command starts a whole local cluster, if its ports are consecutive.
        first_port = min(port for _, port in map(parse_address, servers))
        ports = range(first_port, first_port + len(servers))
        if set(servers) == {f"127.0.0.1:{port}" for port in ports}:
            return f"{CLUSTER_COMMAND} --port {first_port} --nodes {len(servers)}"
        founders = ",".join(servers)
    words = ["OWN-ADDRESS", "--cluster", founders, *_insecure(servers)]
    return f"{NODE_COMMAND} {shlex.join(words)}"


def add_node_command(address: str, server: str) -> str:
    """Return the command that adds a running, empty node to the cluster of `server`."""
    return f"{CLIENT_PROGRAM} {shlex.join(['-s', server, 'add', address])}"


def _insecure(addresses: list[str]) -> list[str]:
    """Return ["--insecure"] if any of the addresses is not loopback, or else []. Without that
    option or a secret, a node refuses to listen on such an address."""
    for address in addresses:
        host, _ = parse_address(address)
        if not is_loopback(host):
            return ["--insecure"]
    return []
