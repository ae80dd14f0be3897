"""Routes that add, remove and list subscriptions. To publish, a client enqueues to the topic.

Each queue that is subscribed to a topic gets a copy of the topic's messages. `call.queue` is the
queue in the path, `call.name` returns a path parameter, and `call.given` has the query parameters.
"""

from raftnet.client.values.checks import to_bytes
from raftnet.report.jsonforms import subscription_object
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import NAME, QUEUE, read_name
from raftnet.web.api.routes import IDEMPOTENCY_KEY, Answer, Parameter, Route
from raftnet.web.api.schemas import LINES, as_json, listed
from raftnet.web.http.messages import Problem, Response


async def subscribe(call: Call) -> Response:
    """Subscribe the queue to the topic."""
    is_new = await call.queue.subscribe(call.name("topic"))
    if is_new:
        return Response(201)
    return Response(204)


async def unsubscribe(call: Call) -> Response:
    """Remove the queue's subscription to the topic."""
    if await call.queue.unsubscribe(call.name("topic")):
        return Response(204)
    raise Problem(
        404,
        "this queue is not subscribed to the topic "
        f"{answers.name_text(call.names['topic'])}: see GET /subscriptions",
    )


async def list_subscriptions(call: Call) -> Response:
    """List the subscriptions that the query selects."""
    subscriptions = await call.client.subscriptions(
        call.given.get("topic"), call.given.get("queue")
    )
    if call.wants_json:
        return await answers.objects(subscriptions, subscription_object)
    return await answers.table(subscriptions, _cells)


def _cells(topic_and_queue: tuple[str, str]) -> list[str]:
    return [answers.name_text(to_bytes(name)) for name in topic_and_queue]


ROUTES = (
    Route(
        "PUT",
        "/queues/{queue}/topics/{topic}",
        subscribe,
        "subscribe a queue to a topic",
        {
            201: "success",
            204: "the queue was already subscribed",
            409: "the topic's name belongs to a queue with messages or waiting consumers",
        },
        headers=(IDEMPOTENCY_KEY,),
    ),
    Route(
        "DELETE",
        "/queues/{queue}/topics/{topic}",
        unsubscribe,
        "unsubscribe a queue from a topic",
        {204: "success", 404: "the queue is not subscribed"},
        headers=(IDEMPOTENCY_KEY,),
    ),
    Route(
        "GET",
        "/subscriptions",
        list_subscriptions,
        "list subscriptions, sorted by topic",
        {
            200: Answer(
                "one line per subscription, with its topic and queue",
                LINES | as_json(listed("Subscription")),
            )
        },
        (Parameter("topic", read_name, "only the subscriptions to this topic", NAME), QUEUE),
    ),
)
