"""The file of `node.py --config`: a JSON object with the long options by name, and the founders.

    {"cluster": {"0": ["127.0.0.1", 5001], "1": ["127.0.0.1", 5002]}, "memory": "2G"}
    {"cluster": "127.0.0.1:5001,127.0.0.1:5002", "heartbeat": "500ms"}

Rules: a value means what it means on the command line, and each option's own function reads it. A
name that stands twice in an object is refused: one of the two would be lost. Raises MalformedError.
"""

import difflib
from collections.abc import Callable, Container, Mapping

from raftnet.errors import MalformedError
from raftnet.input.addresses import read_address, read_addresses
from raftnet.input.jsonquoting import repeated_name, shown_json
from raftnet.input.jsontext import Pairs, read_json
from raftnet.input.quoting import shortened, shown
from raftnet.wire.address import format_address

_PATHS = ("data", "restore")
_TYPED = (str, int, float)  # what other values may be: 2 is typed "2"
_FOUNDERS = (
    '"cluster" must list the initial members as "127.0.0.1:5001,127.0.0.1:5002" or as '
    '{"0": ["127.0.0.1", 5001], "1": ["127.0.0.1", 5002]}'
)


def read_settings(
    path: str,
    kinds: Mapping[str, Callable[[str], object]],
    flags: Container[str],
    say: Callable[[str], None],
) -> dict[str, object]:
    """The values by the options' names. `kinds`: what reads the text of each that is no flag.
    Raises OSError too."""
    with open(path, "rb") as file:
        settings = read_json(file.read(), say, read_object)
    if not isinstance(settings, dict):
        raise MalformedError("expected a JSON object")
    found: dict[str, object] = {}
    for given, value in settings.items():
        name = given.strip("- ").replace("-", "_")
        if name in found:
            raise MalformedError(f"{shown(given)} is set twice")
        if name == "cluster":
            found[name] = _founders(value)
        elif name == "secret":  # a path, or several
            paths = value if isinstance(value, list) and value else [value]
            if not all(isinstance(path, str) for path in paths):
                raise MalformedError(
                    f"'secret' must be the path of a file, not {shown_json(value)}"
                )
            found[name] = list(map(kinds[name], paths))
        elif name in flags:
            if not isinstance(value, bool):
                raise MalformedError(f"{name!r} must be true or false, not {shown(value)}")
            found[name] = value
        elif name not in kinds:
            close = difflib.get_close_matches(name, [*kinds, "cluster"], 1)
            raise MalformedError(
                f"unknown setting {shown(given)}"
                + (f": did you mean {close[0]!r}?" if close else "")
            )
        elif isinstance(value, bool) or not isinstance(value, str if name in _PATHS else _TYPED):
            raise MalformedError(f"invalid value for {name!r}: {shown_json(value)}")
        else:
            found[name] = kinds[name](str(value))
    return found


def read_object(pairs: Pairs) -> dict[str, object]:
    """An object of the file, in which no name may stand twice."""
    found = dict(pairs)
    if len(found) < len(pairs):
        twice = shown_json(repeated_name(pairs))
        raise MalformedError(f"{twice} appears twice: give each entry its own name or number")
    return found


def _founders(value: object) -> list[str]:
    """Addresses from any of the forms; none of them twice."""
    if isinstance(value, str):
        found = read_addresses(value)
    elif isinstance(value, (dict, list)) and value:
        found = list(map(read_founder, value.values() if isinstance(value, dict) else value))
    else:
        raise MalformedError(_FOUNDERS)
    if len(set(found)) < len(found):
        raise MalformedError(f"an address is listed twice: {shortened(', '.join(found), 500)}")
    return found


def read_founder(value: object) -> str:
    """An address from any of the forms."""
    if isinstance(value, str):
        return read_address(value)
    if isinstance(value, list) and len(value) == 2 and isinstance(value[0], str):
        host, port = value
        return read_address(format_address(host, port))
    raise MalformedError(f"{shown(value)} is not a node address: {_FOUNDERS}")
