"""Routes for single messages: listing, searching, cancelling and promoting them."""

import asyncio
import contextlib
from typing import Any
from urllib.parse import urlencode

from raftnet.client.aio.queue import AsyncQueue
from raftnet.client.calls.messages import STATES
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.messages import IdOutcomes, MessagePage
from raftnet.client.values.statuses import is_too_old
from raftnet.client.values.tracebacks import candidates
from raftnet.config import MachineConfig, WireConfig
from raftnet.errors import ErrorCode, MalformedError, RaftnetError, RefusedError
from raftnet.report.jsonforms import (
    Object,
    default_dead_letter,
    history_object,
    id_outcome_objects,
    inspected_object,
    message_object,
    printable,
    text_object,
)
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.envelopes import strip_envelopes, without_envelope
from raftnet.web.api.parameters import (
    DELAY,
    GROUP,
    IDS,
    SHORT,
    flag,
    number,
    numbers,
    read_id,
    short,
)
from raftnet.web.api.routes import IDEMPOTENCY_KEY, Answer, Parameter, Route
from raftnet.web.api.schemas import LINES, as_json, ref
from raftnet.web.http.messages import Problem, Response
from raftnet.wire.commands import Status
from raftnet.wire.jobs import JOB_QUEUE_BYTES_MAX
from raftnet.wire.listings import Listed
from raftnet.wire.queuecommands import Setting

_DEAD = "dead"
_STATES = (*STATES, _DEAD)
_LISTED = 100  # default number of messages in a page
_REQUESTS_MAX = 20  # to the cluster for one page; each examines at most page_work_max
_BODIES_BYTES = WireConfig().result_bytes_max  # with more, a page gets no further request
_ROW_BYTES = 200  # about the JSON of one message without its body, or of one event
_IDS_MAX = MachineConfig().ids_per_command_max
_TRACEBACK_S = 5.0  # then a message is returned without its traceback
_NAMED = 10  # failed ids in the text of an error
_REASONS = {
    "unknown": "is not in this queue",
    "leased": "is leased",
    "ready": "is already ready",
    "behind": "is waiting for its turn in a group",
}


# --- reading


async def list_messages(call: Call) -> Response:
    """Return one page of the messages that the query selects."""
    await call.service.acks.settled(shard=call.shard)
    given, queue = call.given, call.queue
    state = given.get("state", "all")
    dead = await _dead_letter_queue(call, is_needed=state == _DEAD)
    source = dead if dead is not None and state == _DEAD else queue
    now_ms, page = await _page(
        source,
        given.get("limit", _LISTED),
        "ready" if state == _DEAD else state,
        given.get("find"),
        given.get("after") or None,
        given.get("group"),
    )
    counted = page if source is queue else (await _inspect(queue, 1, preview=1))[1]
    summary = text_object("queue", to_bytes(source.name)) | {
        "counts": counted.by_state
        | {_DEAD: None if dead is None else (await dead.size()).messages},
        "after": page.after,
    }
    # A link with only a query also works behind a proxy that adds a prefix to the path.
    query = urlencode(given | {"after": page.after}, errors="surrogateescape")
    link = {"Link": f'<?{query}>; rel="next"'}
    return answers.stored(
        lambda: (
            summary
            | {"messages": [_listed_object(message, now_ms, state == _DEAD) for message in page]}
        ),
        sum(map(_json_bytes, page)),
        link if page.after else None,
    )


async def get_message(call: Call) -> Response:
    """Return one message in any state, even if it has become a dead letter."""
    found = await _locate(call, _id(call))
    if found is None:
        raise _absent(call)
    queue, now_ms, message = found
    example = await _traceback(call, queue, message)
    return answers.stored(
        lambda: (
            text_object("queue", to_bytes(queue.name))
            | _listed_object(message, now_ms, queue.name != call.queue.name)
            | example
        ),
        _json_bytes(message),
    )


async def _traceback(call: Call, queue: AsyncQueue, message: Listed) -> Object:
    """Return the field `traceback`, or no field if there is none that can be read."""
    for stored in candidates(to_bytes(queue.name), message):
        with contextlib.suppress(RaftnetError, TimeoutError):
            async with asyncio.timeout(_TRACEBACK_S):
                if item := await call.client.kv_get(stored.key):
                    return {"traceback": stored.document(item.value)}
    return {}


async def peek(queue: AsyncQueue, count: int) -> Response:
    """Return the first ready messages. Dead letters also have their origin and history."""
    messages = await queue.peek(count)
    strip_envelopes(messages)
    now_ms, page = 0, MessagePage()
    try:
        if messages:
            now_ms, page = await _page(queue, len(messages), "ready")
    except RefusedError as error:
        if not is_too_old(error):
            raise
    dead = {message.id: message for message in page if message.origin}
    return answers.stored(
        lambda: [
            message_object(message)
            | (history_object(dead[message.id], now_ms) if message.id in dead else {})
            for message in messages
        ],
        sum([len(message.data) for message in messages]) + sum(map(_json_bytes, dead.values())),
    )


async def _page(
    queue: AsyncQueue,
    limit: int,
    state: str,
    find: bytes | None = None,
    after: str | None = None,
    group: str | None = None,
) -> tuple[int, MessagePage]:
    """Return the cluster's time and up to `limit` messages, with bounded work and memory."""
    found, body_bytes = MessagePage(), 0
    for _ in range(_REQUESTS_MAX):
        now_ms, page = await _inspect(
            queue, limit - len(found), state=state, find=find, after=after, group=group
        )
        found += page
        found.counts, found.waiting, found.after = page.counts, page.waiting, page.after
        after = page.after
        body_bytes += sum([message.size for message in page])
        if after is None or len(found) == limit or body_bytes >= _BODIES_BYTES:
            break
    return now_ms, found


async def _inspect(queue: AsyncQueue, limit: int, **query: Any) -> tuple[int, MessagePage]:
    """Read one page from the cluster."""
    return await queue.inspect(limit, requests_max=1, **query)


async def _locate(call: Call, message_id: int) -> tuple[AsyncQueue, int, Listed] | None:
    """Return the queue that holds a message of the call's queue, the time, and the message."""
    await call.service.acks.settled(shard=call.shard)
    queue = call.queue
    now_ms, page = await _inspect(queue, 1, id=message_id)
    if page:
        return queue, now_ms, page[0]
    dead = await _dead_letter_queue(call)
    if dead is not None:
        now_ms, page = await _inspect(dead, 1, id=message_id)
        if page and page[0].origin == call.names["queue"]:  # other queues may share `dead`
            return dead, now_ms, page[0]
    return None


async def _dead_letter_queue(call: Call, is_needed: bool = False) -> AsyncQueue | None:
    """Return the dead-letter queue of the call's queue. If there is none, or if it is outside the
    token's prefix, return None, or with `is_needed` raise Problem."""
    configured = (await call.queue.describe()).settings[Setting.DEAD_LETTER]
    assert isinstance(configured, bytes)
    name, grant = configured or default_dead_letter(call.names["queue"]), call.service.grant
    if name and (grant is None or name.startswith(grant.prefix)):
        return call.client.queue(name.decode("utf-8", "surrogateescape"))
    if not is_needed:
        return None
    if not name:
        raise Problem(
            404,
            "this queue has no dead-letter queue: if it is one itself, list its "
            "dead letters with state=ready",
        )
    raise Problem(
        403,
        f"the dead-letter queue {printable(name)!r} is outside your token's prefix: "
        "use a token with more rights",
        code=ErrorCode.FORBIDDEN.name,
    )


def _listed_object(message: Listed, now_ms: int, is_dead: bool) -> Object:
    found = inspected_object(without_envelope(message), now_ms)
    return found | ({"state": _DEAD} if is_dead else {})


def _json_bytes(message: Listed) -> int:
    return len(message.message) + _ROW_BYTES * (1 + len(message.history))


def _id(call: Call) -> int:
    return read_id(call.names["id"].decode(errors="replace"))


def _absent(call: Call) -> Problem:
    return Problem(
        404,
        f"this queue has no message {_id(call)}: it was consumed or deleted, or "
        "the id belongs to another queue",
    )


def _state(text: str) -> str:
    if text not in _STATES:
        raise MalformedError(f"expected one of {', '.join(_STATES)}, got {text[:50]!a}")
    return text


# --- changing


async def delete_message(call: Call) -> Response:
    """Cancel the message that `get_message` returns."""
    message_id, running = _id(call), _stops_running(call)
    found = await _locate(call, message_id)
    # The cancel is sent in any case, because a retry with an Idempotency-Key needs its reply.
    outcomes = await (found[0] if found else call.queue).cancel(message_id, running=running)
    if outcomes[message_id] == "unknown":
        raise _absent(call)
    _check(outcomes, "cancelled")
    return Response(204)


async def cancel(call: Call) -> Response:
    """Remove the messages that are not leased, and with `running` stop the others."""
    running = _stops_running(call)
    queue, ids = await _selection(call)
    return _outcomes(call, await queue.cancel(ids, running=running), "cancelled")


def _stops_running(call: Call) -> bool:
    if running := call.given.get("running", False):
        if len(call.names["queue"]) > JOB_QUEUE_BYTES_MAX:
            raise Problem(
                409,
                f"a queue whose name has more than {JOB_QUEUE_BYTES_MAX} bytes "
                "cannot stop running jobs: cancel without `running`",
            )
        # An Idempotency-Key covers only one command. A retry is safe without it.
        call.client, call.has_key = call.service.client, False
    return running


async def promote(call: Call) -> Response:
    """Make delayed messages ready."""
    queue, ids = await _selection(call)
    return _outcomes(call, await queue.promote(ids, delay=call.given.get("delay", 0)), "promoted")


async def _selection(call: Call) -> tuple[AsyncQueue, list[int]]:
    """Return the queue and the ids of a cancel or promote, which must fit in one command."""
    ids = list(dict.fromkeys(call.given.get("ids", ())))
    if not ids:
        raise Problem(400, "the message ids are missing: add ?ids=3,17")
    if len(ids) > _IDS_MAX:
        raise Problem(
            400,
            f"there are {len(ids)} ids, but the maximum is {_IDS_MAX}: split them "
            "over several requests",
            code=Status.LIMIT.name,
            limit="ids_per_command_max",
        )
    if call.has_key:
        # A stored reply has no ids. With other ids, the key must not get that reply.
        path = f"{call.request.path}/{','.join(map(str, ids))}"
        call.client = call.service.idempotency.client_of(call.request._replace(path=path))
    await call.service.acks.settled(shard=call.shard)
    return call.queue, ids


def _check(outcomes: IdOutcomes, done: str) -> None:
    """Raise Problem, with the outcome for each id, unless all succeeded."""
    if failed := outcomes.failed:
        reasons = ", ".join(
            [f"message {number} {_REASONS[outcomes[number]]}" for number in failed[:_NAMED]]
        )
        raise Problem(
            409,
            f"{reasons}; {len(outcomes) - len(failed)} of {len(outcomes)} {done}",
            code=Status.WRONG_STATE.name,
            outcomes=id_outcome_objects(outcomes),
        )


def _outcomes(call: Call, outcomes: IdOutcomes, done: str) -> Response:
    _check(outcomes, done)
    if call.wants_json:
        return answers.document({"outcomes": id_outcome_objects(outcomes)})
    return answers.line("\n".join([f"{number} {word}" for number, word in outcomes.items()]))


def _changed(done: str) -> dict[int, Answer | str]:
    return {
        200: Answer(
            f"all were {done}: one line per message, with its id and outcome",
            LINES | as_json(ref("IdOutcomes")),
        ),
        409: f"not all were {done}; `outcomes` has the outcome for each id",
    }


_KEY = (IDEMPOTENCY_KEY,)
_IDS = IDS._replace(text=f"the ids of 1 to {_IDS_MAX} messages, such as `3,17`", is_required=True)
_RUNNING = Parameter(
    "running",
    flag,
    "also stop a job that is running in a worker pool, and cancel a workflow's children",
    {"type": "boolean"},
)
_ABSENT = "the queue has no such message"
ROUTES = (
    Route(
        "GET",
        "/queues/{queue}/messages",
        list_messages,
        "list or search a queue's messages, with their state and history",
        {
            200: Answer(
                "a page of messages, the cursor of the next page, and the count per state",
                as_json(ref("MessagePage")),
                ("Link",),
            ),
            404: "with `state=dead`: the queue has no dead-letter queue",
        },
        (
            Parameter(
                "state",
                _state,
                f"only messages in this state: {', '.join(_STATES)} "
                "(default: all, which does not include dead)",
                {"enum": list(_STATES)},
            ),
            Parameter(
                "find",
                short,
                "only messages with this text in their body or in a failure "
                "reason; the case of ASCII letters is ignored",
                SHORT,
            ),
            GROUP._replace(text="only messages of this group"),
            Parameter("after", str, "continue after this cursor or message id"),
            Parameter(
                "limit",
                number("shown_count_max"),
                f"maximum number of messages (default: {_LISTED})",
                numbers("shown_count_max"),
            ),
        ),
    ),
    Route(
        "GET",
        "/queues/{queue}/messages/{id}",
        get_message,
        "get a message in any state, including a dead letter of this queue",
        {
            200: Answer("the message, with its state and history", as_json(ref("LocatedMessage"))),
            404: _ABSENT,
        },
    ),
    Route(
        "DELETE",
        "/queues/{queue}/messages/{id}",
        delete_message,
        "delete a message that is not leased, or a dead letter of this queue",
        {204: "success", 404: _ABSENT, 409: "the message is leased"},
        (_RUNNING,),
        _KEY,
    ),
    Route(
        "POST",
        "/queues/{queue}/cancel",
        cancel,
        "delete messages that are not leased",
        _changed("cancelled"),
        (_IDS, _RUNNING),
        _KEY,
    ),
    Route(
        "POST",
        "/queues/{queue}/promote",
        promote,
        "make delayed messages ready now",
        _changed("promoted"),
        (_IDS, DELAY),
        _KEY,
    ),
)
