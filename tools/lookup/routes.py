"""The table of HTTP routes."""

import re

from raftnet.web.api.routes import IDEMPOTENCY_KEY, Route
from raftnet.web.api.table import ROUTES
from tools.lookup import markdown


def part(_name: str, _previous: str) -> str:
    """Return a table with a row for each route."""
    return markdown.table(("route", "description", "parameters"), map(row, ROUTES))


def row(route: Route) -> tuple[str, str, str]:
    """Return the route's cells. The last one lists the query parameters and the request headers,
    except for Idempotency-Key."""
    names = [parameter.name for parameter in route.parameters]
    names += [header for header in route.headers if header != IDEMPOTENCY_KEY]
    parameters = ", ".join(f"`{name}`" for name in names)
    return f"`{route.method} {_path(route)}`", route.text, parameters


def _path(route: Route) -> str:
    """Return the route's path as the manual writes it, with QUEUE in place of {queue}."""
    return re.sub(r"\{(\w+)\*?\}", lambda found: found[1].upper(), route.path)
