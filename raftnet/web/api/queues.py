"""Routes that describe, configure, purge, delete and list queues.

`call.queue` is the queue in the request's path, and `call.given` has the query parameters.

This process acknowledges a dequeued message a moment after its response. `acks.settled` waits for
those acknowledgements, so that such a message is not counted any more.
"""

from collections.abc import AsyncGenerator, AsyncIterator
from typing import Any

from raftnet.client.calls import queues as calls
from raftnet.client.internal.shardmap import queues_page, shard_of
from raftnet.client.transactions import JsonObject, json_object
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.settings import normalized, setting_value
from raftnet.config import WireConfig
from raftnet.errors import MalformedError
from raftnet.input.jsonbounds import TooManyValuesError
from raftnet.input.jsontext import read_json
from raftnet.input.quoting import shown_json
from raftnet.report.jsonforms import (
    description_object,
    listed_object,
    settings_object,
    text_object,
)
from raftnet.report.textrows import description_rows
from raftnet.web.api import answers, messages
from raftnet.web.api.bodies import JSON_BYTES_MAX, read_json_body
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import (
    AFTER,
    LIMIT,
    PREFIX,
    SHORT,
    number,
    numbers,
    short,
)
from raftnet.web.api.routes import IDEMPOTENCY_KEY, KEY_REUSED, Answer, Parameter, Route
from raftnet.web.api.schemas import LINES, as_json, listed, ref
from raftnet.web.http.messages import JSON, TEXT, Problem, Response
from raftnet.wire.queuecommands import Setting
from raftnet.wire.slots import subject_of_prefix

_PAGE = 1_000  # queues fetched per request
_DEFAULT_PEEK = 10  # default number of messages for `peek`
_NAME_BYTES_MAX = WireConfig().queue_name_bytes_max
SETTINGS_VALUES_MAX = 1_000  # far more than there are settings
# For `curl -T FILE`, which sends a PUT.
_PUT_HINT = "PUT changes the queue's settings; to enqueue a message, use POST"
_ESCAPED_NAME_LENGTH_MAX = len("\\xff") * _NAME_BYTES_MAX


async def describe_queue(call: Call) -> Response:
    """Return a queue's counts and settings, or with `peek` its first messages."""
    await call.service.acks.settled(shard=call.shard)
    if "peek" in call.given:
        return await messages.peek(call.queue, call.given["peek"])
    queue = call.queue
    description = await queue.describe()
    if call.wants_json:
        name_fields = text_object("queue", to_bytes(queue.name))
        return answers.document(description_object(queue.name, description) | name_fields)
    return answers.rows(description_rows(queue.name, description))


def check_another(call: Call, name: object) -> None:
    """Raise Problem if `name`, a destination for dead letters, is the call's own queue."""
    if isinstance(name, str) and name == call.queue.name:
        raise Problem(422, "a queue cannot send dead letters to itself: name a different queue")


async def configure_queue(call: Call) -> Response:
    """Change the settings that the body names, and return their new values."""
    settings = await read_json_body(call, _read_settings)
    # The client may have copied the dead-letter queue's name from a response, which escapes bytes
    # that are not UTF-8. To recognize such a name, this may read the current settings.
    await _unescape_dead_letter(call, settings)
    check_another(call, settings.get("dead_letter"))  # raises if that is this queue itself
    name = call.queue.name
    # For the response, convert each setting to the pair that the cluster stores: (id, value).
    changed = dict(setting_value(setting, value) for setting, value in settings.items())
    await call.queue.configure(**settings)
    return answers.document(settings_object(changed, name))


def _read_settings(body: bytes) -> dict[str, Any]:
    """Convert a JSON body to keyword arguments for `Queue.configure`. The body may also use the
    field names that GET returns, such as `ttl_ms` instead of `ttl`."""
    try:
        document = read_json(body, json_object, values_max=SETTINGS_VALUES_MAX)
    except TooManyValuesError as error:
        raise MalformedError(f"the JSON {error} ({_PUT_HINT})") from error
    except MalformedError as error:
        raise MalformedError(f"{error} ({_PUT_HINT})") from error
    if not isinstance(document, JsonObject) or not document:
        raise MalformedError('expected a JSON object with settings, such as {"max_messages": 1000}')
    if document.twice is not None:  # the name of a member that the JSON object repeats
        raise MalformedError(f"{shown_json(document.twice)} is given twice")
    settings = normalized(document)
    for name, value in settings.items():
        if not (name == "dead_letter" and _may_be_escaped_name(value)):
            setting_value(name, value)  # raises now, so that no large value waits for the cluster
    return settings


def _may_be_escaped_name(value: object) -> bool:
    """Return whether the value may be a queue's name with escapes, as a response shows it."""
    return isinstance(value, str) and "\\x" in value and len(value) <= _ESCAPED_NAME_LENGTH_MAX


async def _unescape_dead_letter(call: Call, settings: dict[str, Any]) -> None:
    """Undo the escaping of `settings["dead_letter"]`, if the client copied it from a response.

    Responses show bytes that are not UTF-8 as backslash escapes. If a client sends that text back,
    it would name a different queue. So if the text equals the escaped name of the current
    dead-letter queue, replace it with the real name.
    """
    given = settings.get("dead_letter")
    if not _may_be_escaped_name(given):
        return
    name = call.queue.name
    current = (await call.service.client.queue(name).describe()).settings
    if settings_object(current, name)["dead_letter"] == given:
        stored = current[Setting.DEAD_LETTER]
        assert isinstance(stored, bytes)
        settings["dead_letter"] = stored.decode("utf-8", "surrogateescape")


async def delete_queue(call: Call) -> Response:
    """Delete an empty queue."""
    await call.service.acks.settled(shard=call.shard)
    if await call.queue.delete():
        return Response(204)
    raise Problem(
        404, "there is no such queue: a queue exists only while it has messages or settings"
    )


async def purge_queue(call: Call) -> Response:
    """Remove all messages that are not leased, and return their number in a header."""
    removed = await call.queue.purge()
    return Response(204, headers={"Removed": str(int(removed))})


async def list_queues(call: Call) -> Response:
    """List the queues that the query selects."""
    # Find the shard that holds all names with the prefix. It is 0 if they may be on any shard, and
    # `settled` then waits for the acks of all shards.
    shard = shard_of(call.client, subject_of_prefix(call.given.get("prefix", b"")))
    await call.service.acks.settled(shard=shard)
    pages = _pages(call)
    if call.wants_json:
        return await answers.pieces(answers.json_list(_object_pages(pages)), JSON)
    return await answers.pieces(_text_pieces(pages), TEXT)


async def _pages(call: Call) -> AsyncIterator[calls.Names]:
    """Yield pages of the matching queues, ordered by name. Each queue is its name and its number of
    ready messages."""
    given = call.given
    prefix = given.get("prefix", b"")
    search = given.get("search", b"")
    # A page has the names after the cursor, so start just before the first name with the prefix.
    cursor = max(given.get("after", b""), _last_name_before(prefix))
    remaining = given.get("limit")  # None if there is no limit
    while remaining != 0:
        page, cursor = await queues_page(call.client, cursor, _PAGE, prefix)
        matches = [
            (name, count) for name, count in page if name.startswith(prefix) and search in name
        ]
        matches = matches[:remaining]
        if matches:
            yield matches
        if remaining is not None:
            remaining -= len(matches)
        if not cursor:  # that was the last page
            return
        if cursor > prefix and not cursor.startswith(prefix):  # past all names with the prefix
            return


def _last_name_before(prefix: bytes) -> bytes:
    """Return the last possible name that sorts before all names with this prefix.

    For b"ab", that is b"aa" followed by 0xFF bytes up to the maximum length of a name.
    """
    if not prefix:
        return b""
    start = prefix[:-1]
    last_byte = prefix[-1]
    if last_byte == 0:  # no name sorts between `start` and `start` plus a zero byte
        return start
    padding = b"\xff" * (_NAME_BYTES_MAX - len(prefix))
    return start + bytes((last_byte - 1,)) + padding


async def _object_pages(pages: AsyncIterator[calls.Names]) -> AsyncIterator[list[dict[str, Any]]]:
    """Yield each page of queues as JSON objects, with base64 for names that are not UTF-8."""
    async for page in pages:
        yield [
            listed_object(name.decode("utf-8", "surrogateescape"), count)
            | text_object("queue", name)
            for name, count in page
        ]


async def _text_pieces(pages: AsyncIterator[calls.Names]) -> AsyncGenerator[bytes]:
    """Yield each page of queues as text, with a name and a count on each line."""
    async for page in pages:
        yield "".join([f"{answers.name_text(name)}\t{count}\n" for name, count in page]).encode()


def _read_peek_count(text: str) -> int:
    if not text:  # `?peek` without a value
        return _DEFAULT_PEEK
    return number("dequeue_count_max")(text)


_ABSENT = "there is no such queue"
ROUTES = (
    Route(
        "GET",
        "/queues/{queue}",
        describe_queue,
        "get a queue's message counts and settings",
        {
            200: Answer(
                "one name and value per line; with `peek`, a list of messages",
                LINES | as_json({"anyOf": [ref("Queue"), listed("PeekedMessage")]}),
            )
        },
        (
            Parameter(
                "peek",
                _read_peek_count,
                "return this many messages from the front of the queue "
                f"without removing them ({_DEFAULT_PEEK} if no number is given)",
                numbers("dequeue_count_max"),
            ),
        ),
    ),
    Route(
        "PUT",
        "/queues/{queue}",
        configure_queue,
        "change a queue's settings",
        {
            200: Answer("the changed settings", as_json(ref("Settings"))),
            409: "the queue is a topic, which cannot be paused",
            422: f"{KEY_REUSED}, or the queue would be its own dead-letter queue",
        },
        body='the settings as JSON, such as {"max_messages": 1000, "ttl": "5m"}',
        body_bytes_max=JSON_BYTES_MAX,
        body_schema=ref("GivenSettings"),
        headers=(IDEMPOTENCY_KEY,),
    ),
    Route(
        "DELETE",
        "/queues/{queue}",
        delete_queue,
        "delete an empty queue",
        {204: "success", 404: _ABSENT, 409: "the queue has messages or waiting consumers"},
        headers=(IDEMPOTENCY_KEY,),
    ),
    Route(
        "DELETE",
        "/queues/{queue}/messages",
        purge_queue,
        "purge a queue: delete all messages that are not leased",
        {204: Answer("success", headers=("Removed",))},
    ),
    Route(
        "GET",
        "/queues",
        list_queues,
        "list queues, sorted by name",
        {
            200: Answer(
                "one line per queue, with its name and number of ready messages",
                LINES | as_json(listed("ListedQueue")),
            )
        },
        (
            Parameter("search", short, "only names that contain this text", SHORT),
            PREFIX,
            AFTER,
            LIMIT,
        ),
    ),
)
