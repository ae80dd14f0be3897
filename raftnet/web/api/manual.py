"""The tables of raftnet/docs/http.md, out of the table of routes:

    python3 -m raftnet.web.api.manual       prints them; a test compares
"""

import re
from collections.abc import Iterable, Iterator

from raftnet.web.api.routes import IDEMPOTENCY_KEY, Route
from raftnet.web.api.table import ROUTES

_ROUTES = "| route | description | parameters |\n|---|---|---|\n"
_PARAMETERS = "| parameter | routes | meaning |\n|---|---|---|\n"


def tables(routes: Iterable[Route]) -> str:
    """Routes, and behind an empty line what their parameters mean."""
    routes = tuple(routes)
    return _ROUTES + "".join(map(_route, routes)) + "\n" + _PARAMETERS + "".join(
        _parameters(routes))


def _path(route: Route) -> str:
    """With QUEUE for {queue}."""
    return re.sub(r"\{(\w+)\*?\}", lambda part: part[1].upper(), route.path)


def _route(route: Route) -> str:
    wanted = [f"`{name}`" for name in (
        *(parameter.name for parameter in route.parameters),
        *(header for header in route.headers if header != IDEMPOTENCY_KEY))]
    return f"| `{route.method} {_path(route)}` | {route.text} | {', '.join(wanted)} |\n"


def _parameters(routes: tuple[Route, ...]) -> Iterator[str]:
    """A row for each meaning."""
    found: dict[tuple[str, str], list[str]] = {}
    for route in routes:
        for parameter in route.parameters:
            found.setdefault((parameter.name, parameter.text), []).append(
                f"`{route.method} {_path(route)}`")
    for (name, text), its in found.items():
        yield f"| `{name}` | {', '.join(its)} | {text} |\n"


if __name__ == "__main__":
    print(tables(ROUTES), end="")
