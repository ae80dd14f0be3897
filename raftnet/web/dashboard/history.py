"""The data and route for a queue's finished jobs.

A queue's *history* has a *record* for each finished job. `call` is the HTTP request, and
`call.given` has its query parameters. `perform` runs an operation on a client.
"""

import time

from raftnet.client.internal.running import perform
from raftnet.report.finishedjobs import (
    period_text,
    record_call,
    record_object,
    searched_text,
)
from raftnet.report.jsonforms import Object
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import short
from raftnet.web.api.routes import Parameter
from raftnet.web.dashboard.routing import number_up_to, page_route
from raftnet.web.http.messages import Response
from raftnet.workers.activity.history.records import MESSAGE_BYTES, Record
from raftnet.workers.activity.history.search import Cursor, Found, Query, search

_LIMIT_MAX = 100
_REQUESTS_MAX = 50  # the most requests to the nodes for one HTTP request


async def list_finished(call: Call) -> Response:
    """Return matching records, the newest first. The response's `after` is a cursor, which the
    dashboard sends back to get the next page."""
    given = call.given
    query = Query(
        find=given.get("find", b"").decode("utf-8", "surrogateescape"),
        task=given.get("task", ""),
        call_of=record_call,
    )
    limit = given.get("limit") or _LIMIT_MAX
    found: Found = await perform(
        call.client,
        lambda _: search(
            call.queue.name, query, limit, given.get("after"), requests_max=_REQUESTS_MAX
        ),
    )
    document: Object = {"jobs": [record_row(match.record) for match in found.matches]}
    if found.after is not None:  # the search has not reached the end of the history
        document["after"] = str(found.after)
    elif found.period is not None:  # the time that the history covers
        document["period"] = period_text(found.period, time.time())
    # If the history is empty or turned off, the search ends at once, and has no period.
    has_history = found.after is not None or found.period is not None
    if query.find and has_history:
        document["searched"] = searched_text(query.find)  # which parts of a job are searched
    return answers.document(document)


async def find_by_id(call: Call, job_id: int) -> Found:
    """Search the history for a job. The result has the job's newest record, or else says how far
    back the history goes."""
    found: Found = await perform(
        call.client, lambda _: search(call.queue.name, Query(id=job_id), limit=1)
    )
    return found


def record_row(record: Record) -> Object:
    """Return the row that shows a finished job."""
    row = record_object(record) | {"call": record_call(record)}
    if record.outcome == "cancelled":  # its reason would only repeat that, as a failure
        row["reason"] = ""
    return row


ROUTES = (
    page_route(
        "/page/queues/{queue}/history",
        list_finished,
        Parameter(
            "find",
            short,
            "only jobs with this text in their task, their reason, or the first "
            f"{MESSAGE_BYTES} bytes of their message",
        ),
        Parameter("task", str, "only jobs of this task"),
        Parameter("limit", number_up_to(_LIMIT_MAX), "maximum number of jobs"),
        Parameter("after", Cursor.parse, "the `after` value of the previous response"),
    ),
)
