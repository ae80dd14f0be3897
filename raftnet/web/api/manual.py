"""Generates the table of routes in raftnet/docs/queues/http.md.

`python3 -m raftnet.web.api.manual` prints the table, and a test compares it with the manual.
"""

import re
from collections.abc import Iterable

from raftnet.web.api.routes import IDEMPOTENCY_KEY, Route
from raftnet.web.api.table import ROUTES

_HEAD = "| route | description | parameters |\n|---|---|---|\n"


def table(routes: Iterable[Route]) -> str:
    """Return a Markdown table with a row for each route."""
    return _HEAD + "".join(map(_row, routes))


def _path(route: Route) -> str:
    """Return the route's path as the manual writes it, with QUEUE in place of {queue}."""
    return re.sub(r"\{(\w+)\*?\}", lambda part: part[1].upper(), route.path)


def _row(route: Route) -> str:
    """Return the route's row of the table. Its last column lists the query parameters and the
    request headers, except for Idempotency-Key."""
    names = [parameter.name for parameter in route.parameters]
    names += [header for header in route.headers if header != IDEMPOTENCY_KEY]
    parameters = ", ".join(f"`{name}`" for name in names)
    return f"| `{route.method} {_path(route)}` | {route.text} | {parameters} |\n"


if __name__ == "__main__":
    print(table(ROUTES), end="")
