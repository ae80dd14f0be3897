"""Headers: strings that travel beside a call's arguments, such as a tenant or a request id."""

from collections.abc import Callable, Mapping
from typing import Any

FIELD = "raftnet_headers"  # of the message
Headers = Mapping[str, str | None]  # None leaves a header out
Source = Callable[[], Headers | None]  # the function of `App(headers=...)`


def checked(given: object, subject: str = "headers") -> dict[str, str | None]:
    """Check the types of headers, and return a copy. A TypeError calls them `subject`."""
    if given is None:
        return {}
    if not isinstance(given, Mapping):
        raise TypeError(f"{subject} must be a dict of strings, not {given!r:.100}")
    for name, value in given.items():
        if not (isinstance(name, str) and isinstance(value, str | None)):
            raise TypeError(
                f"{subject} must be a dict of strings, but has {name!r:.60}: "
                f"{value!r:.60}: convert it with str()"
            )
    return dict(given)


def strings(given: Any) -> dict[str, str]:
    """Return the headers whose values are strings. `given` may be anything, because any program can
    write a message."""
    if not isinstance(given, dict):
        return {}
    return {name: value for name, value in given.items() if isinstance(value, str)}


def from_source(source: Source | None) -> dict[str, str]:
    """Call the function of `App(headers=...)`, and return its headers."""
    if not source:
        return {}
    return strings(checked(source(), "the result of the app's headers function"))
