"""The file of `node.py --config`: a JSON object with the long options by name, and the members.

    {"cluster": {"0": ["127.0.0.1", 5001], "1": ["127.0.0.1", 5002]}, "memory": "2G"}
    {"cluster": "127.0.0.1:5001,127.0.0.1:5002", "heartbeat": "500ms"}

"cluster" lists the initial members, the *founders*. Any other value means the same as on the
command line, and is parsed by the option's own function. A name that occurs twice in an object is
refused, because one of the two values would be lost. All functions here raise MalformedError.
"""

import difflib
from collections.abc import Callable, Container, Mapping

from raftnet.config import MIB
from raftnet.errors import MalformedError
from raftnet.input.addresses import read_address, read_addresses
from raftnet.input.bounded import InputLimit, read_file
from raftnet.input.jsontext import Pairs, read_json
from raftnet.input.quoting import repeated_name, shortened, shown, shown_json
from raftnet.wire.address import format_address

FILE_LIMIT = InputLimit(MIB, "a configuration file", "pass the path of a JSON file with settings")
_PATHS = ("data", "restore")  # these settings must be strings
_TEXT_OR_NUMBER = (str, int, float)  # all other values; the number 2 is read as the text "2"
_FOUNDERS = (
    '"cluster" must list the initial members as "127.0.0.1:5001,127.0.0.1:5002" or as '
    '{"0": ["127.0.0.1", 5001], "1": ["127.0.0.1", 5002]}'
)


def read_settings(
    path: str,
    kinds: Mapping[str, Callable[[str], object]],
    flags: Container[str],
) -> dict[str, object]:
    """Read the file, and return its values by the names of their options.

    `flags` has the options that are true or false. `kinds` has the parser of each other option.
    Raises OSError too.
    """
    parsers = kinds
    text = read_file(path, FILE_LIMIT)
    settings = read_json(text, pairs_hook=read_object)  # refuses repeated names
    if not isinstance(settings, dict):
        raise MalformedError("expected a JSON object")
    options: dict[str, object] = {}
    for given_name, value in settings.items():
        name = given_name.strip("- ").replace("-", "_")
        if name in options:
            raise MalformedError(f"{shown(given_name)} is set twice")
        if name == "cluster":
            options[name] = _founders(value)
        elif name == "secret":
            paths = _secret_paths(value)
            options[name] = list(map(parsers[name], paths))
        elif name in flags:
            if not isinstance(value, bool):
                raise MalformedError(f"{name!r} must be true or false, not {shown(value)}")
            options[name] = value
        elif name not in parsers:
            similar = difflib.get_close_matches(name, [*parsers, "cluster"], n=1)
            message = f"unknown setting {shown(given_name)}"
            if similar:
                message += f": did you mean {similar[0]!r}?"
            raise MalformedError(message)
        else:
            allowed_types = str if name in _PATHS else _TEXT_OR_NUMBER
            if isinstance(value, bool) or not isinstance(value, allowed_types):
                raise MalformedError(f"invalid value for {name!r}: {shown_json(value)}")
            options[name] = parsers[name](str(value))
    return options


def _secret_paths(value: object) -> list[str]:
    """Return the paths in the value of "secret", which is one path or a list of them."""
    if isinstance(value, str):
        return [value]
    if isinstance(value, list) and value and all(isinstance(path, str) for path in value):
        return value
    raise MalformedError(f"'secret' must be the path of a file, not {shown_json(value)}")


def read_object(pairs: Pairs) -> dict[str, object]:
    """Return the dict of a JSON object's pairs. No name may occur twice."""
    values = dict(pairs)
    if len(values) < len(pairs):
        twice = shown_json(repeated_name(pairs))
        raise MalformedError(f"{twice} appears twice: give each entry its own name or number")
    return values


def _founders(value: object) -> list[str]:
    """Return the addresses in the value of "cluster": a string, an object or a list.

    No address may occur twice.
    """
    if isinstance(value, str):
        addresses = read_addresses(value)
    elif isinstance(value, dict) and value:
        addresses = list(map(read_founder, value.values()))
    elif isinstance(value, list) and value:
        addresses = list(map(read_founder, value))
    else:
        raise MalformedError(_FOUNDERS)
    if len(set(addresses)) < len(addresses):
        raise MalformedError(f"an address is listed twice: {shortened(', '.join(addresses), 500)}")
    return addresses


def read_founder(value: object) -> str:
    """Return the address of one founder, given as "host:port" or as [host, port]."""
    if isinstance(value, str):
        return read_address(value)
    if isinstance(value, list) and len(value) == 2 and isinstance(value[0], str):
        host, port = value
        return read_address(format_address(host, port))
    raise MalformedError(f"{shown(value)} is not a node address: {_FOUNDERS}")
