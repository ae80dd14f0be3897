"""Routes for the key-value store.

A key's version is its ETag (entity tag); "0" means that the key is absent. `call.names` has the
path parameters, and `call.given` the query parameters. A `node` is the address of a node whose own,
possibly stale, copy is read; None means the leader.
"""

import asyncio
import re
from collections.abc import AsyncGenerator, AsyncIterator
from typing import Any, NamedTuple

from raftnet.client.calls.transactions import ABSENT
from raftnet.client.values.checks import U64_MAX, key_name
from raftnet.client.values.messages import KeyItem, ListedKey
from raftnet.client.values.watchevents import GONE, PUT
from raftnet.errors import RaftnetError
from raftnet.report.jsonforms import item_object, key_object
from raftnet.web.api import answers, nodes
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import AFTER, LIMIT, PREFIX, TTL, WAIT
from raftnet.web.api.routes import IDEMPOTENCY_KEY, Answer, Route
from raftnet.web.api.schemas import ANY_BYTES, LINES, as_json, listed, ref
from raftnet.web.http.messages import JSON, TEXT, Problem, Response
from raftnet.wire.commands import Status
from raftnet.wire.kvcommands import NO_CONDITION, Condition, ConditionKind

_PAGE = 1_000  # keys fetched per request
_TTL_TIMEOUT_S = 2.0  # timeout for the TTL query, in case the cluster cannot write
# Versions in headers. Proxies prefix W/ when they have compressed a response.
_TAGS = re.compile(r'(?:W/)?("?)([^\s",]+)\1')
_VERSION = re.compile(r'(?:W/)?("?)(\d{1,20})\1', re.ASCII)
_IF_MATCH = "If-Match"
_IF_NONE_MATCH = "If-None-Match"


# --- one key


class _KeyState(NamedTuple):
    """The result of reading a key."""

    item: KeyItem | None  # None if the key does not exist
    log_index: int | None  # the read reflects the log up to this index

    def matches(self, tags: list[str]) -> bool:
        """Return whether the key's version matches one of these entity tags."""
        if tags == ["*"]:  # matches any version of a key that exists
            return self.item is not None
        version = self.item.version if self.item else 0
        return str(version) in tags


async def get_key(call: Call) -> Response:
    """Return the key's value.

    With `wait`, first wait until the key exists, or until its version differs from the one in
    If-None-Match. With `node`, read that node's own copy.
    """
    key = key_name(call.names["key"])
    node = await nodes.chosen(call)
    none_match_tags = _entity_tags(call, _IF_NONE_MATCH)
    match_tags = _entity_tags(call, _IF_MATCH)
    wait_s = call.given.get("wait", 0.0)
    state = await _read_key(call, key, node)
    if wait_s:
        known_tags = none_match_tags  # the versions that the client already has
        if known_tags is None:
            known_tags = ["0"]  # wait while the key is absent
        if state.matches(known_tags):
            state = await _await_change(call, key, node, state, known_tags, wait_s)

    item = state.item
    version = item.version if item else 0
    headers = {"ETag": f'"{version}"'}
    if node is not None:
        headers[nodes.APPLIED_INDEX] = str(state.log_index)
    if item is not None and match_tags is not None and not state.matches(match_tags):
        raise Problem(
            412,
            f"the key has version {item.version}, which does not match {_IF_MATCH}",
            headers,
            code=Status.CONFLICT.name,
            version=item.version,
        )
    if none_match_tags is not None and state.matches(none_match_tags):
        return Response(304, headers=headers)
    if item is None:
        raise Problem(
            404,
            f"there is no key {answers.name_text(key, safe='/')}; add ?wait=60 to wait for it",
            headers,
        )

    if not call.wants_json:
        return answers.value(item.value, headers)
    left_ms = None  # the remaining time to live; omitted with `node`, whose time may be stale
    if item.expires_ms and node is None:
        left_ms = await _time_left_ms(call, key, item)
    return answers.stored(
        lambda: item_object(key, item, left_ms, state.log_index), len(item.value), headers
    )


def _entity_tags(call: Call, name: str) -> list[str] | None:
    """Return the entity tags of a header without their quotes, or None if it is missing."""
    header = call.request.headers.get(name.lower())
    if header is None:
        return None
    return [tag for _quote, tag in _TAGS.findall(header)]


async def _read_key(call: Call, key: bytes, node: str | None) -> _KeyState:
    """Read the key, and return it with the log index at which the read was served."""
    item = await call.client.kv_get(key, node)
    return _KeyState(item, call.client.read_index)


async def _await_change(
    call: Call, key: bytes, node: str | None, state: _KeyState, known_tags: list[str], wait_s: float
) -> _KeyState:
    """Watch the key from `state` on. Return its state once its version is not in `known_tags`, or
    after `wait_s`."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + wait_s
    async with call.client.watch(key, from_index=state.log_index or 0, local=node) as events:
        while state.matches(known_tags):
            event = await events.take(deadline - loop.time())
            if event is None:  # the wait has timed out
                break
            # Read the key again if the watch has missed changes (GONE), or if the response is JSON,
            # which shows the expiry time that an event lacks.
            if event.type == GONE or (event.type == PUT and call.wants_json):
                state = await _read_key(call, key, node)
            elif event.type == PUT:
                # A plain response does not show the expiry, so 0 will do for it.
                state = _KeyState(KeyItem(event.version, 0, event.value), event.index)
            else:  # the key was deleted or has expired
                state = _KeyState(None, event.index)
    return state


async def _time_left_ms(call: Call, key: bytes, item: KeyItem) -> int | None:
    """Return the key's remaining time to live, or None if that is not available now."""
    try:
        async with asyncio.timeout(_TTL_TIMEOUT_S):
            return await call.client.kv_time_left_ms(key, item)
    except RaftnetError, TimeoutError:
        return None


async def put_key(call: Call) -> Response:
    """Set the key to the request body."""
    if not call.has_body:
        raise Problem(
            400,
            "the request has no body: send the value as in curl -X PUT -d blue "
            "(-d '' for an empty value)",
        )
    key = key_name(call.names["key"])  # an invalid key is a 400, whatever the conditions
    condition = await _condition(call)
    version = await call.client.kv_put(
        key, call.request.body, call.given.get("ttl", 0.0), condition
    )
    headers = {"ETag": f'"{version}"'}
    if call.wants_json:
        return answers.document({"version": version}, headers=headers)
    return answers.line(version, headers=headers)


async def delete_key(call: Call) -> Response:
    """Delete the key."""
    if await call.client.kv_delete(call.names["key"], await _condition(call)) is not None:
        return Response(204)
    raise Problem(404, f"there is no key {answers.name_text(call.names['key'], '/')}")


async def _condition(call: Call) -> Condition:
    """Convert the headers If-Match and If-None-Match to the condition of a write. Raises Problem if
    they are unsupported or contradict each other."""
    headers = call.request.headers
    match = headers.get(_IF_MATCH.lower())
    none_match = headers.get(_IF_NONE_MATCH.lower())
    condition = NO_CONDITION
    if match is not None:
        condition = await _if_match_condition(call, match)
    if none_match is None:
        return condition
    if none_match != "*" or call.request.method != "PUT":
        raise Problem(
            400,
            f"the only write that supports {_IF_NONE_MATCH} is a PUT with the value "
            "*, which requires that the key does not exist",
        )
    if condition not in (NO_CONDITION, ABSENT):  # `If-Match: "0"` also means ABSENT
        raise Problem(
            412,
            f"a key cannot both exist ({_IF_MATCH}) and not exist "
            f"({_IF_NONE_MATCH}): remove one of these headers",
        )
    return ABSENT


async def _if_match_condition(call: Call, header: str) -> Condition:
    """Return the condition for the value of an If-Match header. Raises Problem."""
    if header == "*":
        return Condition(ConditionKind.PRESENT)
    versions = []
    for tag in header.split(","):
        match = _VERSION.fullmatch(tag.strip())
        if match is not None and int(match[2]) <= U64_MAX:  # group 2 has the digits
            versions.append(int(match[2]))
    if not versions:
        raise Problem(400, f'{_IF_MATCH} must be * or a version from an ETag, such as "7"')
    version = versions[0]
    if len(versions) > 1:
        # A write can require only one version. So read the key, and require its current version if
        # that is in the list. If the key changes in between, the write fails. If the current
        # version is not in the list, keep the first one, so that the write fails too.
        item = await call.service.client.kv_get(call.names["key"])
        current = item.version if item else 0
        if current in versions:
            version = current
    if version == 0:
        return ABSENT
    return Condition(ConditionKind.VERSION, version)


# --- listing keys


async def list_keys(call: Call) -> Response:
    """List the keys that the query selects."""
    pages = _pages(call)
    if call.wants_json:
        response = await answers.pieces(answers.json_list(_object_pages(call, pages)), JSON)
    else:
        response = await answers.pieces(_text_pieces(pages), TEXT)
    # The index of the first page. Unlike the field `index`, it exists for an empty listing too.
    response.headers[nodes.APPLIED_INDEX] = str(call.client.read_index)
    return response


async def _pages(call: Call) -> AsyncIterator[list[ListedKey]]:
    """Yield pages of the selected keys in byte order, each key as (name, version, value)."""
    prefix = call.given.get("prefix", b"")
    after = call.given.get("after", b"")
    remaining = call.given.get("limit")  # None if there is no limit
    has_more = True
    while has_more and remaining != 0:
        count = _PAGE
        if remaining is not None:
            count = min(remaining, _PAGE)
        has_more, page = await call.client.kv_page(prefix, after, count)
        if not page:
            return
        yield page
        after = page[-1][0]  # the name of the last key
        if remaining is not None:
            remaining -= len(page)


async def _object_pages(
    call: Call,
    pages: AsyncIterator[list[ListedKey]],
) -> AsyncIterator[list[dict[str, Any]]]:
    """Yield each page of keys as a list of JSON objects."""
    # Every object gets the log index at which the first page was read. A client that watches from
    # that index misses no change, even one made while later pages were read.
    index = None
    async for page in pages:
        index = index or call.client.read_index
        yield await asyncio.to_thread(_page_objects, page, index)  # values may be long


def _page_objects(page: list[ListedKey], index: int | None) -> list[dict[str, Any]]:
    """Return a JSON object for each key of the page, with the log index of the listing. Each
    item of the page is (name, version, value)."""
    return [key_object(*item) | {"index": index} for item in page]


async def _text_pieces(
    pages: AsyncIterator[list[ListedKey]],
) -> AsyncGenerator[bytes]:
    """Yield each page of keys as text, with one name per line. The names are escaped for use in a
    URL, except for their slashes."""
    async for page in pages:
        yield "".join([f"{answers.name_text(key, safe='/')}\n" for key, _, _ in page]).encode()


_CONFLICT = "version mismatch: `version` and the ETag hold the current version"
_CHANGED = Answer("the new version", LINES | as_json(ref("Version")), ("ETag",))
ROUTES = (
    Route(
        "GET",
        "/kv/{key*}",
        get_key,
        "get a key's value, with its version as the ETag",
        {
            200: Answer(
                "the value", ANY_BYTES | as_json(ref("KeyState")), ("ETag", nodes.APPLIED_INDEX)
            ),
            304: Answer("the version still matches If-None-Match", headers=("ETag",)),
            404: "the key does not exist",
            412: _CONFLICT,
        },
        (WAIT, nodes.NODE),
        (_IF_MATCH, _IF_NONE_MATCH),
    ),
    Route(
        "PUT",
        "/kv/{key*}",
        put_key,
        "set a key's value to the body",
        {200: _CHANGED, 412: _CONFLICT},
        (TTL,),
        (_IF_MATCH, _IF_NONE_MATCH, IDEMPOTENCY_KEY),
        "the value (any bytes)",
    ),
    Route(
        "DELETE",
        "/kv/{key*}",
        delete_key,
        "delete a key",
        {204: "success", 404: "the key does not exist", 412: _CONFLICT},
        headers=(_IF_MATCH, IDEMPOTENCY_KEY),
    ),
    Route(
        "GET",
        "/kv/",
        list_keys,
        "list keys in byte order",
        {
            200: Answer(
                "one key per line; JSON includes the values",
                LINES | as_json(listed("Key")),
                (nodes.APPLIED_INDEX,),
            )
        },
        (PREFIX, AFTER, LIMIT),
    ),
)
