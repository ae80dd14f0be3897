"""The table of raftnet/docs/http.md, out of the table of routes:

python3 -m raftnet.web.api.manual       prints it; a test compares
"""

import re
from collections.abc import Iterable

from raftnet.web.api.routes import IDEMPOTENCY_KEY, Route
from raftnet.web.api.table import ROUTES

_HEAD = "| route | description | parameters |\n|---|---|---|\n"


def table(routes: Iterable[Route]) -> str:
    """Return a Markdown table with a row for each route."""
    return _HEAD + "".join(map(_route, routes))


def _path(route: Route) -> str:
    """With QUEUE for {queue}."""
    return re.sub(r"\{(\w+)\*?\}", lambda part: part[1].upper(), route.path)


def _route(route: Route) -> str:
    wanted = [
        f"`{name}`"
        for name in (
            *(parameter.name for parameter in route.parameters),
            *(header for header in route.headers if header != IDEMPOTENCY_KEY),
        )
    ]
    return f"| `{route.method} {_path(route)}` | {route.text} | {', '.join(wanted)} |\n"


if __name__ == "__main__":
    print(table(ROUTES), end="")
