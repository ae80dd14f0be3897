"""Which nodes are asked where a program names none: those of the environment, else the three that a
cluster on this machine has."""

import os

from raftnet.errors import MalformedError
from raftnet.input.addresses import read_addresses

SERVERS_VARIABLE = "RAFTNET_SERVERS"
SERVERS_DEFAULT = "127.0.0.1:5001,127.0.0.1:5002,127.0.0.1:5003"


def default_servers() -> list[str]:
    """Addresses; raises MalformedError where the variable has something else."""
    try:
        return read_addresses(os.environ.get(SERVERS_VARIABLE) or SERVERS_DEFAULT)
    except MalformedError as error:
        raise MalformedError(f"{SERVERS_VARIABLE}: {error}") from error
