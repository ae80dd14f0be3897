"""What `zattd` is told: by its command line, the file of `--config`, and the environment, in this
order. Out of it come the arguments of a node.

The file is JSON, in either of the forms that zatt's documents have:

    {"address": ["127.0.0.1", 5254], "cluster": [["127.0.0.1", 5254], ["127.0.0.1", 5255]]}
    {"cluster": {"0": ["127.0.0.1", 5254], "1": ["127.0.0.1", 5255]}}

Rules: the second form leaves open which node this is, and so does one file for all nodes. Its id
says so, or its address and port, or the port alone; else it is the only one on this machine. Of the
three, the first that says anything of this counts.
Any other name in the file is an option of `raftnet node`. Raises MalformedError with what to do.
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
from raftnet.input.jsontext import read_json
from raftnet.input.paths import read_path
from raftnet.input.quoting import shown
from raftnet.input.repeats import RepeatWarningParser
from raftnet.security import SECRET_VARIABLE
from raftnet.server.configfile import read_founder, read_object
from raftnet.wire.address import format_address, parse_address

HOST, PORT = "127.0.0.1", 5254
STORAGE = "zatt.persist"
_CONFIG_NAME = "conf"  # in the storage, read where nobody names a file
_ON = ("1", "true", "yes", "on")
_DEBUG = ("--log-level", "debug")
# A comma before a bracket, which the examples of zatt's documents have; or a whole text.
_LAST_COMMA = re.compile(rb'("(?:[^"\\]|\\.)*"?)|,(?=\s*[\]}])')


@dataclass
class Layer:
    """What one of the three says. None, or empty: nothing."""

    node_id: str | None = None
    host: str | None = None
    port: int | None = None
    storage: str | None = None
    debug: bool | None = None
    insecure: bool | None = None
    members: dict[str, str] = field(default_factory=dict)  # addresses by id, or by place from 0
    secrets: list[str] = field(default_factory=list)  # paths, the newest first
    has_ids: bool = False
    has_own: bool = False  # this node is among them
    others: list[str] = field(default_factory=list)  # more options of a node

    @property
    def says_which(self) -> bool:
        """Whether it tells which node this is."""
        return (self.node_id, self.host, self.port) != (None, None, None)


class Plan(NamedTuple):
    """A node."""

    address: str
    founders: list[str]
    storage: str
    insecure: bool
    options: list[str]


def parser() -> argparse.ArgumentParser:
    """Of zattd's command line."""
    made = RepeatWarningParser(
        prog="zattd",
        formatter_class=argparse.RawDescriptionHelpFormatter,
        description="Run a raftnet node for programs written for zatt. Accepts the command line\n"
        "and configuration files of the original zattd.",
        epilog="The options of `raftnet node` (--memory, --bind, ...) are also accepted, on\n"
        "the command line and in the configuration file.\n\n"
        "examples:\n  zattd -c zatt.conf --id 0\n  zattd -s storage --port 5254",
    )
    add = made.add_argument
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
    return made


def read(
    arguments: argparse.Namespace,
    others: list[str],
    environment: Mapping[str, str],
    say: Callable[[str], None] | None = None,
) -> Plan:
    """The node that all three describe. `others`: words that zatt does not know."""
    say = say or _say
    typed = Layer(
        arguments.id,
        *_place(arguments.address, arguments.port),
        arguments.storage,
        arguments.debug or None,
        arguments.insecure or None,
        _remotes(
            arguments.remote_address, arguments.remote_port, "--remote-address", "--remote-port"
        ),
        arguments.secret,
    )
    around = _of_environment(environment)
    saved = _of_file(
        arguments.config or environment.get("ZATT_PATH_CONF"),
        around.storage or STORAGE,
        bool(typed.members or around.members),
        say,
    )
    layers = (typed, saved, around)
    first = next((each for each in layers if each.says_which), typed)
    members = next((each for each in layers if each.members), typed)
    if first.node_id is not None:
        address = _of_id(saved.members, first.node_id, first)
    else:
        address = _own(
            members,
            next((each.host for each in layers if each.host is not None), None),
            next((each.port for each in layers if each.port is not None), None),
        )
    storage = next((each.storage for each in layers if each.storage), STORAGE)
    insecure = next((each.insecure for each in layers if each.insecure is not None), False)
    secrets = next((each.secrets for each in layers if each.secrets), [])
    # The last value of an option counts, so the environment comes first.
    options = [
        *(_DEBUG if around.debug and saved.debug is None else ()),
        *saved.others,
        *(_DEBUG if saved.debug or typed.debug else ()),
        *others,
        *(f"--secret={path}" for path in secrets),
    ]
    return Plan(
        address, sorted({address, *members.members.values()}), read_path(storage), insecure, options
    )


def _say(text: str) -> None:
    print(f"zattd: {text}", file=sys.stderr)


# --- which node this is


def _place(address: object, port: int | None) -> tuple[str | None, int | None]:
    """(host, port), as far as they are said. The address may have a port too."""
    if not address:
        return None, port
    if isinstance(address, str) and address.count(":") != 1 and not address.startswith("["):
        host = address  # alone; more colons: IPv6
    else:
        host, its_port = parse_address(read_founder(address))
        port = its_port if port is None else port
    return HOST if host == "localhost" else host, port


def _of_id(members: Mapping[str, str], node_id: str, beside: Layer) -> str:
    found = members.get(node_id)
    if found is None:
        raise MalformedError(
            f"the configuration file has no node with id {node_id}: "
            f"{_listed(members) or 'it lists no nodes'}"
        )
    host, port = parse_address(found)
    if beside.host not in (None, host) or beside.port not in (None, port):
        raise MalformedError(
            f"node {node_id} has the address {found}, but a different address or "
            "port was also specified: omit either the id or the address and port"
        )
    return found


def _own(given: Layer, host: str | None, port: int | None) -> str:
    members = given.members
    usual = _address(HOST if host is None else host, PORT if port is None else port)
    if host is not None and port is not None or not given.has_own:
        return usual
    fitting = [
        each
        for each in members.values()
        if host in (None, parse_address(each)[0]) and port in (None, parse_address(each)[1])
    ]
    if usual in fitting:
        return usual
    if len(fitting) > 1:
        fitting = [each for each in fitting if _is_here(parse_address(each)[0])]
    if len(fitting) == 1:
        return fitting[0]
    if not given.has_ids and (host, port) != (None, None):
        return usual  # zatt adds the node itself to such a list
    raise MalformedError(
        f"cannot tell which node to start ({_listed(members)}): add --id, or --address and --port"
    )


def _listed(members: Mapping[str, str]) -> str:
    return ", ".join(f"{name} is {address}" for name, address in members.items())


def _is_here(host: str) -> bool:
    """Whether this machine has that address."""
    try:
        family, kind, protocol, _, where = socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)[0]
        with socket.socket(family, kind, protocol) as sock:
            sock.bind(where)
    except (OSError, UnicodeError):
        return False
    return True


def _address(host: str, port: int) -> str:
    """One machine has several names, and the list is compared as text."""
    found = format_address(HOST if host == "localhost" else host, port)
    return format_address(*parse_address(found))


def _remotes(hosts: list[str], ports: list[int], host_name: str, port_name: str) -> dict[str, str]:
    if len(hosts) != len(ports):
        raise MalformedError(
            f"got {len(hosts)} {host_name} and {len(ports)} {port_name} values: "
            "each remote node needs one of each"
        )
    return {
        str(place): _address(host, port)
        for place, (host, port) in enumerate(zip(hosts, ports, strict=True))
    }


# --- the environment


def _of_environment(environment: Mapping[str, str]) -> Layer:
    def listed(name: str) -> list[str]:
        return [each.strip() for each in environment.get(name, "").split(",") if each.strip()]

    remotes = _remotes(
        listed("ZATT_REMOTE_ADDRESS"),
        [_port("ZATT_REMOTE_PORT", each) for each in listed("ZATT_REMOTE_PORT")],
        "ZATT_REMOTE_ADDRESS",
        "ZATT_REMOTE_PORT",
    )
    text = environment.get("ZATT_PORT")
    port = _port("ZATT_PORT", text) if text else None
    return Layer(
        environment.get("ZATT_ID") or None,
        *_place(environment.get("ZATT_ADDRESS"), port),
        environment.get("ZATT_STORAGE") or None,
        environment.get("ZATT_DEBUG", "").lower() in _ON,
        environment.get("ZATT_INSECURE", "").lower() in _ON,
        remotes,
        [secret] if (secret := environment.get(SECRET_VARIABLE)) else [],
    )


def _port(name: str, value: object) -> int:
    if isinstance(value, str) and value.isdecimal() and len(value) < 100:
        return int(value)
    if not isinstance(value, int) or isinstance(value, bool):
        raise MalformedError(f"{name} must be a port number, not {shown(value)}")
    return value


# --- the file


def _of_file(path: str | None, storage: str, has_others: bool, say: Callable[[str], None]) -> Layer:
    """`has_others`: other nodes are named elsewhere, so the node is not alone without the file."""
    named = path is not None
    path = read_path(path) if path else os.path.join(storage, _CONFIG_NAME)
    try:
        with open(path, "rb") as file:
            text = file.read()
    except FileNotFoundError:
        if not named:
            return Layer()
        if not has_others:
            raise MalformedError(
                f"{path}: no such file; correct the path, or omit -c to run a single node"
            ) from None
        say(f"{path}: no such file; continuing without it")
        return Layer()
    except OSError as error:
        raise MalformedError(f"{path}: {error.strerror}") from error
    try:
        return _of_settings(read_json(_LAST_COMMA.sub(rb"\1", text), say, read_object))
    except MalformedError as error:
        raise MalformedError(f"{path}: {error}") from error


def _of_settings(settings: object) -> Layer:
    if not isinstance(settings, dict):
        raise MalformedError('expected a JSON object such as {"cluster": ...}')
    node_id, address, port = (settings.pop(name, None) for name in ("id", "address", "port"))
    found = Layer(
        None if node_id is None else str(node_id),
        *_place(address, None if port is None else _port('"port"', port)),
    )
    for name, value in settings.items():
        if name == "cluster":
            found.members, found.has_own = _read_members(value), True
            found.has_ids = isinstance(value, dict)
        elif name == "storage":
            if not isinstance(value, str):
                raise MalformedError(
                    '"storage" must be the path of a directory, not ' + shown(value)
                )
            found.storage = value
        elif name == "secret" and value is not None:
            found.secrets = value if isinstance(value, list) else [value]
            if not all(isinstance(path, str) for path in found.secrets):
                raise MalformedError(
                    '"secret" must be the path of a secret file, or a list of '
                    f"paths with the newest first, not {shown(value)}"
                )
        elif name in ("debug", "insecure"):
            if not isinstance(value, bool):
                raise MalformedError(f"{shown(name)} must be true or false, not {shown(value)}")
            setattr(found, name, value)
        elif value is True:
            found.others.append(f"--{name.replace('_', '-')}")
        elif isinstance(value, (str, int, float)) and value is not False:
            found.others.append(f"--{name.replace('_', '-')}={value}")
        elif value not in (None, False):
            raise MalformedError(
                f"{shown(name)} must be a string, a number, true or false, not {shown(value)}"
            )
    return found


def _read_members(value: object) -> dict[str, str]:
    if isinstance(value, str):
        value = read_addresses(value)
    if not isinstance(value, (dict, list)):
        raise MalformedError(
            '"cluster" must list the nodes, as [["127.0.0.1", 5254], ...] or '
            '{"0": ["127.0.0.1", 5254], ...}'
        )
    pairs = value.items() if isinstance(value, dict) else enumerate(value)
    found = {str(name): _address(*parse_address(read_founder(each))) for name, each in pairs}
    if len(set(found.values())) < len(found) and isinstance(value, dict):
        raise MalformedError(f"two nodes have the same address: {_listed(found)}")
    return found
