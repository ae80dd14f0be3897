"""The dashboard's own routes. To change queues, keys and nodes, it uses the public API."""

from typing import Any

from raftnet.client.values.checks import to_bytes
from raftnet.client.values.statistics import ORDERS
from raftnet.errors import MalformedError
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.routes import Parameter, Route
from raftnet.web.http.messages import Problem, Response
from raftnet.web.page import files, keys, log, queues
from raftnet.web.page.stream import Stream

_EVENTS = "text/event-stream; charset=utf-8"
_COUNT_MAX = 500
_DAY_S = 86_400


def _number(most: int) -> Any:
    def read(text: str) -> int:
        if not (text.isascii() and text.isdecimal() and int(text[:20]) <= most):
            raise MalformedError(f"expected a number from 0 to {most}, got {text[:50]!a}")
        return int(text)
    return read


def _order(text: str) -> str:
    if text not in ORDERS:
        raise MalformedError(f"expected one of {', '.join(ORDERS)}, got {text[:50]!a}")
    return text


def _shown(call: Call) -> Stream:
    page = call.service.page
    if page is None:
        raise Problem(404, "this web process does not serve the dashboard")
    return page


async def index(call: Call) -> Response:
    """Serve the dashboard's HTML."""
    return files.serve(files.INDEX, call.request)


async def file(call: Call) -> Response:
    """Serve a static file."""
    return files.serve(call.names["file"].decode(errors="replace"), call.request)


async def stream(call: Call) -> Response:
    """Stream the moments."""
    return Response(200, _shown(call).follow(), {"Content-Type": _EVENTS})


async def events(call: Call) -> Response:
    """Return the cluster's timeline."""
    return answers.document(_shown(call).events.all)


async def list_queues(call: Call) -> Response:
    """Return a page of the queue list."""
    given = call.given
    return answers.document(await queues.list_queues(
        _shown(call), given.get("limit", 100), given.get("order", "ready"),
        given.get("find", ""), "backlog" in given, given.get("after", "")))


async def plot_all(call: Call) -> Response:
    """Return the plot of all queues together."""
    return answers.document(queues.plot(_shown(call), b"", call.given.get("span", 0)))


async def plot_queue(call: Call) -> Response:
    """Return the plot of one queue."""
    return answers.document(queues.plot(_shown(call), call.names["queue"],
                                        call.given.get("span", 0)))


async def queue(call: Call) -> Response:
    """Return the details of one queue."""
    return answers.document(await queues.one_queue(_shown(call), call.client, call.names["queue"]))


async def message(call: Call) -> Response:
    """Return the full text of a message."""
    text = await queues.whole_message(_shown(call), call.client, call.names["queue"],
                                      _number(2**64)(call.names["id"].decode(errors="replace")))
    if text is None:
        raise Problem(404, "this message is no longer near the front of its queue")
    return answers.document({"text": text})


async def read_log(call: Call) -> Response:
    """Return log entries, the newest first."""
    given = call.given
    return answers.document(await log.read_logs(
        _shown(call), call.client, given.get("before"), given.get("limit", 100),
        given.get("find", ""), given.get("node") or None))


async def folder(call: Call) -> Response:
    """List the keys in a folder."""
    return answers.document(await keys.list_folder(
        _shown(call), call.client, call.given.get("in", b""), call.given.get("after", b"")))


def _get(path: str, answer: Any, *parameters: Parameter) -> Route:
    return Route("GET", path, answer,
                 "data for the dashboard", {200: "the data"}, parameters)


_LIMIT = Parameter("limit", _number(_COUNT_MAX), "maximum number of results")
_SPAN = Parameter("span", _number(_DAY_S), "length of the period, in seconds")
_FIND = Parameter("find", str, "only results that contain this text")

ROUTES = (
    _get("/", index),
    _get("/page/stream", stream),
    _get("/page/events", events),
    _get("/page/queues", list_queues, _LIMIT, _FIND,
         Parameter("order", _order, "column to sort by"),
         Parameter("backlog", str, "only queues with ready messages"),
         Parameter("after", str, "the `more` value of the previous page")),
    _get("/page/plot", plot_all, _SPAN),
    _get("/page/queues/{queue}", queue),
    _get("/page/queues/{queue}/plot", plot_queue, _SPAN),
    _get("/page/queues/{queue}/messages/{id}", message),
    _get("/page/log", read_log, _LIMIT, _FIND,
         Parameter("before", _number(2**64), "only entries before this index"),
         Parameter("node", str, "read only this node's log")),
    _get("/page/keys", folder, Parameter("in", to_bytes, "the folder to list"),
         Parameter("after", to_bytes, "only keys after this key")),
    _get("/page/{file}", file),
)
