"""Headers: strings that travel beside a call's arguments, such as a tenant or a request id."""

from collections.abc import Callable, Mapping
from typing import Any

FIELD = "raftnet_headers"
Headers = Mapping[str, str | None]      # None leaves a header out
Source = Callable[[], Headers | None]


def checked(given: object, what: str = "headers") -> dict[str, str | None]:
    """Return a copy. Raises TypeError."""
    if not isinstance(given, Mapping | None):
        raise TypeError(f"{what} must be a dict of strings, not {given!r:.100}")
    for name, value in (given or {}).items():
        if not (isinstance(name, str) and isinstance(value, str | None)):
            raise TypeError(f"{what} must be a dict of strings, but has {name!r:.60}: "
                            f"{value!r:.60}: convert it with str()")
    return dict(given or {})


def strings(given: Any) -> dict[str, str]:
    """Return the valid headers, also of a message that another program has written."""
    return {name: value for name, value in given.items() if isinstance(value, str)
            } if isinstance(given, dict) else {}


def from_source(source: Source | None) -> dict[str, str]:
    """Call the function of `App(headers=...)`."""
    return strings(source and checked(source(), "the result of the app's headers function"))
