"""The dashboard's own routes. To change queues, keys and nodes, it uses the public API.

`call` is the HTTP request, with its path parameters in `names` and its query parameters in `given`.
`stream_of(call)` is the object that polls the cluster for all open dashboards. `answers.document`
makes a JSON response.
"""

from raftnet.client.values.checks import to_bytes
from raftnet.client.values.statistics import ORDERS
from raftnet.errors import MalformedError
from raftnet.report.jsonforms import Object
from raftnet.security.credentials import read_token
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import short
from raftnet.web.api.routes import Parameter
from raftnet.web.auth.tokenheader import token_of
from raftnet.web.dashboard import (
    files,
    groups,
    history,
    jobview,
    keys,
    keyview,
    log,
    queues,
    queueview,
    schedules,
    tasks,
    taskview,
    workers,
)
from raftnet.web.dashboard.plots import Period
from raftnet.web.dashboard.rings import ALL
from raftnet.web.dashboard.routing import number_up_to, page_route, stream_of
from raftnet.web.http.messages import Response

_EVENT_STREAM_TYPE = "text/event-stream; charset=utf-8"
_COUNT_MAX = 500
_DAY_S = 86_400


def _parse_order(text: str) -> str:
    if text not in ORDERS:
        raise MalformedError(f"expected one of {', '.join(ORDERS)}, got {text[:50]!a}")
    return text


def _period(call: Call) -> Period:
    """Return the period to plot: the shortest one that covers the requested `span` of seconds."""
    return Period.of_span(stream_of(call).rings, call.given.get("span", 0))


def _login(call: Call) -> Object | None:
    """Return the name and role of the request's token, or None if the cluster has no tokens."""
    grant = call.service.grant
    if grant is None:
        return None
    name, _ = read_token(token_of(call.request))
    return {"name": name, "role": grant.role.name.lower()}


async def index(call: Call) -> Response:
    """Serve the dashboard's HTML."""
    return files.serve(files.INDEX, call.request)


async def file(call: Call) -> Response:
    """Serve a static file."""
    return files.serve(call.names["file"].decode(errors="replace"), call.request)


async def stream(call: Call) -> Response:
    """Send the dashboard's live updates (moment.py) as server-sent events."""
    updates = stream_of(call).follow(_login(call))
    return Response(200, updates, {"Content-Type": _EVENT_STREAM_TYPE})


async def events(call: Call) -> Response:
    """Return the cluster's timeline."""
    return answers.document(stream_of(call).events.all)


async def list_queues(call: Call) -> Response:
    """Return a page of the queue list."""
    given = call.given
    return answers.document(
        await queues.list_queues(
            stream_of(call),
            limit=given.get("limit", 100),
            order=given.get("order", "ready"),
            find=given.get("find", b"").decode("utf-8", "surrogateescape"),
            backlog="backlog" in given,
            after=given.get("after", ""),
        )
    )


async def plot_all(call: Call) -> Response:
    """Return the plot of all queues together."""
    return answers.document(_period(call).plot(ALL))


async def plot_queue(call: Call) -> Response:
    """Return the plot of one queue."""
    return answers.document(_period(call).plot(call.names["queue"]))


async def read_log(call: Call) -> Response:
    """Return log entries, the newest first."""
    given = call.given
    return answers.document(
        await log.read_logs(
            stream_of(call),
            call.client,
            given.get("after"),
            given.get("limit", 100),
            given.get("find", ""),
            given.get("node") or None,
        )
    )


async def folder(call: Call) -> Response:
    """List the keys and subfolders in a folder, which is a key prefix that ends in a slash. The
    stream supplies the address of the leader, from which the keys are read."""
    return answers.document(
        await keys.list_folder(
            stream_of(call), call.client, call.given.get("in", b""), call.given.get("after", b"")
        )
    )


async def search_keys(call: Call) -> Response:
    """Search the keys below a folder, which is a key prefix that ends in a slash. One request
    examines a limited number of keys, and returns a cursor for the next request."""
    given = call.given
    return answers.document(
        await keys.search(
            stream_of(call),
            call.client,
            given.get("in", b""),
            given.get("find", b""),
            given.get("after", b""),
        )
    )


_LIMIT = Parameter("limit", number_up_to(_COUNT_MAX), "maximum number of results")
_SPAN = Parameter("span", number_up_to(_DAY_S), "length of the period, in seconds")
_FIND = Parameter("find", str, "only results that contain this text")

ROUTES = (
    page_route("/", index),
    page_route("/page/stream", stream),
    page_route("/page/events", events),
    page_route(
        "/page/queues",
        list_queues,
        _LIMIT,
        Parameter("find", short, "only queues whose name contains this text"),
        Parameter("order", _parse_order, "column to sort by"),
        Parameter("backlog", str, "only queues with ready messages"),
        Parameter("after", str, "the `more` value of the previous page"),
    ),
    page_route("/page/plot", plot_all, _SPAN),
    *queueview.ROUTES,
    *jobview.ROUTES,
    *keyview.ROUTES,
    *history.ROUTES,
    *groups.ROUTES,
    *tasks.ROUTES,
    *taskview.ROUTES,
    *workers.ROUTES,
    *schedules.ROUTES,
    page_route("/page/queues/{queue}/plot", plot_queue, _SPAN),
    page_route(
        "/page/log",
        read_log,
        _LIMIT,
        _FIND,
        Parameter("after", number_up_to(2**64), "the `more` value of the previous page"),
        Parameter("node", str, "read only this node's log"),
    ),
    page_route(
        "/page/keys",
        folder,
        Parameter("in", to_bytes, "the folder to list"),
        Parameter("after", keys.key_of_cursor, "the `more` value of the previous page"),
    ),
    page_route(
        "/page/keys/search",
        search_keys,
        Parameter("in", to_bytes, "the folder to search"),
        Parameter("find", short, "only keys whose name contains this text"),
        Parameter("after", keys.key_of_cursor, "the `more` value of the previous response"),
    ),
    page_route("/page/{file}", file),
)
