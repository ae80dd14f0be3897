"""Reads the settings of `zattd`, and turns them into the plan for a node.

The settings come from three *layers*. In order of precedence, these are the command line, the file
of `--config`, and the environment. The file is JSON, in either of the forms that zatt documents:

    {"address": ["127.0.0.1", 5254], "cluster": [["127.0.0.1", 5254], ["127.0.0.1", 5255]]}
    {"cluster": {"0": ["127.0.0.1", 5254], "1": ["127.0.0.1", 5255]}}

The second form does not say which node to start, and neither does a file that all nodes share. The
node is then chosen by its id, by its address and port, or by its port alone. Failing that, it is
the only listed node on this machine. An id counts only if no higher layer gives an address or port,
and it overrides the address and port of lower layers.

The listed nodes are the *members*. The file usually lists them all. The command line and the
environment list only the *remote* ones, without the node to start.

Any other name in the file is an option of `raftnet node`. Invalid settings raise a MalformedError
that says what to do.
"""

import argparse
import os
import re
import socket
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.input.addresses import read_addresses
from raftnet.input.bounded import InputTooLargeError, read_file
from raftnet.input.jsontext import read_json
from raftnet.input.paths import read_path
from raftnet.input.quoting import shown
from raftnet.input.repeats import RepeatWarningParser
from raftnet.security import SECRET_VARIABLE
from raftnet.server.configfile import FILE_LIMIT, read_founder, read_object
from raftnet.wire.address import format_address, parse_address

# The defaults.
HOST = "127.0.0.1"
PORT = 5254
STORAGE = "zatt.persist"
_CONFIG_NAME = "conf"  # this file in the storage directory is read if no other file is named
_TRUE_WORDS = ("1", "true", "yes", "on")  # the values with which an environment variable is true
_DEBUG_OPTION = ("--log-level", "debug")
# Matches a comma before a closing bracket, which JSON forbids but zatt's examples have. It also
# matches each whole string, as group 1, so that the commas inside strings are kept.
_LAST_COMMA = re.compile(rb'("(?:[^"\\]|\\.)*"?)|,(?=\s*[\]}])')


@dataclass
class Layer:
    """The settings from one source. A value is None or empty if the source does not set it."""

    node_id: str | None = None
    host: str | None = None
    port: int | None = None
    storage: str | None = None
    debug: bool | None = None
    insecure: bool | None = None
    members: dict[str, str] = field(default_factory=dict)  # addresses by id, or by index from 0
    secrets: list[str] = field(default_factory=list)  # paths, the newest first
    has_ids: bool = False  # the keys of `members` are ids, and not indexes
    includes_own_node: bool = False  # `members` may include this node, besides the remote ones
    others: list[str] = field(default_factory=list)  # further options of `raftnet node`

    @property
    def identifies_node(self) -> bool:
        """Whether the layer identifies the node to start, by an id, a host or a port."""
        return (self.node_id, self.host, self.port) != (None, None, None)


class Plan(NamedTuple):
    """The node to start."""

    address: str
    founders: list[str]  # the addresses of the cluster's first members, including this node
    storage: str
    insecure: bool
    options: list[str]  # further arguments of `raftnet node`


def parser() -> argparse.ArgumentParser:
    """Return the parser of zattd's command line."""
    command_parser = RepeatWarningParser(
        prog="zattd",
        formatter_class=argparse.RawDescriptionHelpFormatter,
        description="Run a raftnet node for programs written for zatt. Accepts the command line\n"
        "and configuration files of the original zattd.",
        epilog="The options of `raftnet node` (--memory, --bind, ...) are also accepted, on\n"
        "the command line and in the configuration file.\n\n"
        "examples:\n  zattd -c zatt.conf --id 0\n  zattd -s storage --port 5254",
    )
    add = command_parser.add_argument
    add(
        "-c",
        "--config",
        metavar="PATH",
        help="JSON configuration file that lists the nodes "
        f"(default: {_CONFIG_NAME} in the storage directory, if it exists)",
    )
    add(
        "-s",
        "--storage",
        metavar="PATH",
        help=f"storage directory; several nodes may share it (default: {STORAGE})",
    )
    add("-a", "--address", metavar="IP", help=f"IP address of this node (default: {HOST})")
    add("-p", "--port", metavar="N", type=int, help=f"port of this node (default: {PORT})")
    add("--id", metavar="N", help="id of this node in the configuration file")
    add(
        "--remote-address",
        metavar="IP",
        action="append",
        default=[],
        help="IP address of another node; repeat for each node",
    )
    add(
        "--remote-port",
        metavar="N",
        type=int,
        action="append",
        default=[],
        help="port of another node; one for each --remote-address",
    )
    add("--debug", action="store_true", help="also log acknowledgements")
    add(
        "--secret",
        metavar="FILE",
        action="append",
        default=[],
        help="require TLS and tokens, "
        "using this file from `raftnet secret new`; to rotate the secret, pass the option twice, "
        f"new file first (default: ${SECRET_VARIABLE})",
    )
    add(
        "--insecure",
        action="store_true",
        help="trust everyone who can reach this node: allow a "
        "non-loopback address without --secret, and allow zatt's original client even with "
        "--secret",
    )
    return command_parser


def read(
    arguments: argparse.Namespace,
    others: list[str],
    environment: Mapping[str, str],
    say: Callable[[str], None] | None = None,
) -> Plan:
    """Combine the command line, the configuration file and the environment into a plan.

    `others` are the arguments that zattd's parser does not know, which are passed on to the node.
    `say` prints a warning. Raises MalformedError.
    """
    say = say or _say
    from_arguments = _read_arguments(arguments)
    from_environment = _read_environment(environment)
    from_file = _read_file(
        arguments.config or environment.get("ZATT_PATH_CONF"),
        storage=from_environment.storage or STORAGE,
        has_remotes=bool(from_arguments.members or from_environment.members),
        say=say,
    )

    # Each setting comes from the first layer that has it.
    layers = (from_arguments, from_file, from_environment)
    # The identifying layer says which node to start, by an id, a host or a port.
    identifying_layer = next((layer for layer in layers if layer.identifies_node), from_arguments)
    members_layer = next((layer for layer in layers if layer.members), from_arguments)
    if identifying_layer.node_id is not None:
        address = _address_of_id(from_file.members, identifying_layer.node_id, identifying_layer)
    else:
        host = next((layer.host for layer in layers if layer.host is not None), None)
        port = next((layer.port for layer in layers if layer.port is not None), None)
        address = _own_address(members_layer, host, port)
    storage = from_arguments.storage or from_file.storage or from_environment.storage or STORAGE
    secrets = from_arguments.secrets or from_file.secrets or from_environment.secrets
    insecure = next((layer.insecure for layer in layers if layer.insecure is not None), False)

    # Collect the options for `raftnet node`. It uses the last value of a repeated option, so the
    # order is that of rising precedence: the environment, the file, the command line.
    options: list[str] = []
    if from_environment.debug and from_file.debug is None:
        options += _DEBUG_OPTION
    options += from_file.others
    if from_file.debug or from_arguments.debug:
        options += _DEBUG_OPTION
    options += others
    options += [f"--secret={path}" for path in secrets]

    founders = sorted({address, *members_layer.members.values()})  # the cluster's first members
    return Plan(address, founders, read_path(storage), insecure, options)


def _read_arguments(arguments: argparse.Namespace) -> Layer:
    """Return the settings from the command line."""
    host, port = _host_and_port(arguments.address, arguments.port)
    remotes = _remotes(
        arguments.remote_address, arguments.remote_port, "--remote-address", "--remote-port"
    )
    return Layer(
        node_id=arguments.id,
        host=host,
        port=port,
        storage=arguments.storage,
        debug=arguments.debug or None,  # an absent flag leaves the choice to the other layers
        insecure=arguments.insecure or None,
        members=remotes,
        secrets=arguments.secret,
    )


def _say(text: str) -> None:
    print(f"zattd: {text}", file=sys.stderr)


# --- which node this is


def _host_and_port(address: object, port: int | None) -> tuple[str | None, int | None]:
    """Return the host and the port from an address and a port setting; None for a missing one.

    The address is a host alone, "HOST:PORT", or [host, port]. If it includes a port, `port` takes
    precedence over that.
    """
    if not address:
        return None, port
    if isinstance(address, str) and address.count(":") != 1 and not address.startswith("["):
        host = address  # a host without a port; with several colons, it is an IPv6 address
    else:
        host_port_text = read_founder(address)  # converts either form to "HOST:PORT"
        host, included_port = parse_address(host_port_text)
        if port is None:
            port = included_port
    if host == "localhost":
        host = HOST  # the host is compared as text with the members' hosts, which use 127.0.0.1
    return host, port


def _address_of_id(members: Mapping[str, str], node_id: str, layer: Layer) -> str:
    """Return the address of the member with this id.

    Raises MalformedError if there is no such member, or if `layer`, which has given the id, also
    gives a different host or port.
    """
    address = members.get(node_id)
    if address is None:
        raise MalformedError(
            f"the configuration file has no node with id {node_id}: "
            f"{_listed(members) or 'it lists no nodes'}"
        )
    host, port = parse_address(address)
    if layer.host not in (None, host) or layer.port not in (None, port):
        raise MalformedError(
            f"node {node_id} has the address {address}, but a different address or "
            "port was also specified: omit either the id or the address and port"
        )
    return address


def _own_address(layer: Layer, host: str | None, port: int | None) -> str:
    """Return the address of the node to start, if no id was given.

    A missing host or port is taken from the matching member in `layer`, or else from the defaults.
    Raises MalformedError if the settings do not identify one node.
    """
    members = layer.members
    default_address = _address_with_defaults(host, port)
    is_complete = host is not None and port is not None
    if is_complete or not layer.includes_own_node:  # a list of only remote nodes cannot help
        return default_address

    matching: list[tuple[str, str]] = []  # each member's address, and its host
    for address in members.values():
        member_host, member_port = parse_address(address)
        if host in (None, member_host) and port in (None, member_port):
            matching.append((address, member_host))
    candidates = [address for address, _ in matching]
    if default_address in candidates:
        return default_address
    if len(candidates) > 1:  # keep only the members on this machine
        candidates = [address for address, member_host in matching if _is_here(member_host)]
    if len(candidates) == 1:
        return candidates[0]
    if not layer.has_ids and (host is not None or port is not None):
        # A list without ids need not include this node, because zatt adds the node to it.
        return default_address
    raise MalformedError(
        f"cannot tell which node to start ({_listed(members)}): add --id, or --address and --port"
    )


def _address_with_defaults(host: str | None, port: int | None) -> str:
    if host is None:
        host = HOST
    if port is None:
        port = PORT
    return _address(host, port)


def _listed(members: Mapping[str, str]) -> str:
    """Return the members' ids and addresses, for an error message."""
    return ", ".join(f"{name} is {address}" for name, address in members.items())


def _is_here(host: str) -> bool:
    """Return whether the host is an address of this machine, by trying to bind a socket to it."""
    try:
        family, kind, protocol, _, address = socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)[0]
        with socket.socket(family, kind, protocol) as sock:
            sock.bind(address)
    except OSError, UnicodeError:
        return False
    return True


def _address(host: str, port: int) -> str:
    """Return HOST:PORT in its normal spelling. Raises MalformedError.

    Addresses of members are compared as text, so "localhost" must become 127.0.0.1.
    """
    if host == "localhost":
        host = HOST
    host, port = parse_address(format_address(host, port))
    return format_address(host, port)


def _remotes(
    hosts: list[str], ports: list[int], host_option: str, port_option: str
) -> dict[str, str]:
    """Pair the remote nodes' hosts and ports, and return {"0": address, "1": address, ...}.

    `host_option` and `port_option` are the options or variables that an error names.
    """
    if len(hosts) != len(ports):
        raise MalformedError(
            f"got {len(hosts)} {host_option} and {len(ports)} {port_option} values: "
            "each remote node needs one of each"
        )
    return {
        str(index): _address(host, port)
        for index, (host, port) in enumerate(zip(hosts, ports, strict=True))
    }


# --- the environment


def _read_environment(environment: Mapping[str, str]) -> Layer:
    """Return the settings from the environment variables."""

    def comma_list(name: str) -> list[str]:
        return [item.strip() for item in environment.get(name, "").split(",") if item.strip()]

    remote_hosts = comma_list("ZATT_REMOTE_ADDRESS")
    remote_ports = [_port("ZATT_REMOTE_PORT", text) for text in comma_list("ZATT_REMOTE_PORT")]
    remotes = _remotes(remote_hosts, remote_ports, "ZATT_REMOTE_ADDRESS", "ZATT_REMOTE_PORT")
    port = None
    port_text = environment.get("ZATT_PORT")
    if port_text:
        port = _port("ZATT_PORT", port_text)
    host, port = _host_and_port(environment.get("ZATT_ADDRESS"), port)
    secrets = []
    secret = environment.get(SECRET_VARIABLE)
    if secret:
        secrets.append(secret)
    return Layer(
        node_id=environment.get("ZATT_ID") or None,
        host=host,
        port=port,
        storage=environment.get("ZATT_STORAGE") or None,
        debug=environment.get("ZATT_DEBUG", "").lower() in _TRUE_WORDS,
        insecure=environment.get("ZATT_INSECURE", "").lower() in _TRUE_WORDS,
        members=remotes,
        secrets=secrets,
    )


def _port(name: str, value: object) -> int:
    """Return the port in an integer or a string of digits. `name` names the setting in an error."""
    # The length is limited because `int` refuses very long strings.
    if isinstance(value, str) and value.isdecimal() and len(value) < 100:
        return int(value)
    if not isinstance(value, int) or isinstance(value, bool):
        raise MalformedError(f"{name} must be a port number, not {shown(value)}")
    return value


# --- the file


def _read_file(
    path: str | None, storage: str, has_remotes: bool, say: Callable[[str], None]
) -> Layer:
    """Return the settings from the file at `path`, or by default from the one in `storage`.

    The default file may be missing. A named file may be missing only if another layer lists remote
    nodes (`has_remotes`), because the node would otherwise start alone.
    """
    is_named = path is not None
    if path:
        path = read_path(path)
    else:
        path = os.path.join(storage, _CONFIG_NAME)
    try:
        text = read_file(path, FILE_LIMIT)
    except InputTooLargeError as error:
        raise MalformedError(f"{path}: {error}") from error
    except FileNotFoundError:
        if not is_named:
            return Layer()
        if not has_remotes:
            raise MalformedError(
                f"{path}: no such file; correct the path, or omit -c to run a single node"
            ) from None
        say(f"{path}: no such file; continuing without it")
        return Layer()
    except OSError as error:
        raise MalformedError(f"{path}: {error.strerror}") from error
    try:
        # zatt's examples have commas before closing brackets, which JSON forbids.
        without_last_commas = _LAST_COMMA.sub(rb"\1", text)
        return _layer_of_json(read_json(without_last_commas, pairs_hook=read_object))
    except MalformedError as error:
        raise MalformedError(f"{path}: {error}") from error


def _layer_of_json(settings: object) -> Layer:
    """Check the parsed contents of a configuration file, and return them as a layer."""
    if not isinstance(settings, dict):
        raise MalformedError('expected a JSON object such as {"cluster": ...}')
    node_id = settings.pop("id", None)
    if node_id is not None:
        node_id = str(node_id)
    port = settings.pop("port", None)
    if port is not None:
        port = _port('"port"', port)
    host, port = _host_and_port(settings.pop("address", None), port)
    layer = Layer(node_id, host, port)

    for name, value in settings.items():
        if name == "cluster":
            layer.members = _read_members(value)
            layer.includes_own_node = True  # unlike the other layers, the file may list this node
            layer.has_ids = isinstance(value, dict)
        elif name == "storage":
            if not isinstance(value, str):
                raise MalformedError(
                    '"storage" must be the path of a directory, not ' + shown(value)
                )
            layer.storage = value
        elif name == "secret" and value is not None:
            if isinstance(value, list):
                layer.secrets = value
            else:
                layer.secrets = [value]
            if not all(isinstance(path, str) for path in layer.secrets):
                raise MalformedError(
                    '"secret" must be the path of a secret file, or a list of '
                    f"paths with the newest first, not {shown(value)}"
                )
        elif name in ("debug", "insecure"):
            if not isinstance(value, bool):
                raise MalformedError(f"{shown(name)} must be true or false, not {shown(value)}")
            setattr(layer, name, value)
        elif value is not None and value is not False:  # null and false leave the option out
            layer.others.append(_node_option(name, value))
    return layer


def _node_option(name: str, value: object) -> str:
    """Return a setting from the file as an option of `raftnet node`. True stands for a flag.

    The value is never False or None, because the caller leaves such settings out.
    """
    option = f"--{name.replace('_', '-')}"
    if value is True:
        return option
    if isinstance(value, (str, int, float)):
        return f"{option}={value}"
    raise MalformedError(
        f"{shown(name)} must be a string, a number, true or false, not {shown(value)}"
    )


def _read_members(value: object) -> dict[str, str]:
    """Return the addresses in the setting "cluster": by id, or by index if it is a list."""
    if isinstance(value, str):
        value = read_addresses(value)
    if not isinstance(value, (dict, list)):
        raise MalformedError(
            '"cluster" must list the nodes, as [["127.0.0.1", 5254], ...] or '
            '{"0": ["127.0.0.1", 5254], ...}'
        )
    if isinstance(value, dict):
        nodes = value
    else:
        nodes = dict(enumerate(value))
    members = {}
    for id_or_index, node in nodes.items():
        host_port_text = read_founder(node)  # converts "HOST:PORT" or [host, port]
        host, port = parse_address(host_port_text)
        members[str(id_or_index)] = _address(host, port)
    has_duplicates = len(set(members.values())) < len(members)
    # A list may repeat a node: the plan names each founder only once.
    if has_duplicates and isinstance(value, dict):
        raise MalformedError(f"two nodes have the same address: {_listed(members)}")
    return members
