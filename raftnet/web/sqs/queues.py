"""The SQS operations on queues: create, list, describe, change, tag, purge and delete."""

import asyncio
import re
import secrets
import time
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from dataclasses import replace

from raftnet.client.aio.shardmap import queues_page
from raftnet.client.calls.topics import as_text
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.settings import Settings
from raftnet.errors import StateRefusedError
from raftnet.web.sqs import attributes
from raftnet.web.sqs.attributes import FIFO, REDRIVE, is_fifo
from raftnet.web.sqs.call import Call, is_name
from raftnet.web.sqs.catalog import Entry, Record, lookup, not_found, read_entry
from raftnet.web.sqs.errors import SqsError, invalid, shown
from raftnet.web.sqs.fields import Object, missing
from raftnet.wire.commands import Status
from raftnet.wire.fields import TEXT_BYTES_MAX

_NAME = re.compile(r"(?=.{1,80}\Z)[A-Za-z0-9_-]+(\.fifo)?").fullmatch
_TOKEN = re.compile(rf"(?:[0-9a-f]{{2}}){{1,{TEXT_BYTES_MAX}}}").fullmatch
_LISTED_MAX, _PAGE = 1_000, 100
_TAGS_MAX, _TAG_KEY_MAX, _TAG_VALUE_MAX = 50, 128, 256
_REPORTED = (
    "ApproximateNumberOfMessages",
    "ApproximateNumberOfMessagesNotVisible",
    "ApproximateNumberOfMessagesDelayed",
    "CreatedTimestamp",
    "LastModifiedTimestamp",
    "QueueArn",
)
_Pages = AsyncGenerator[list[bytes], None]


async def create_queue(call: Call) -> Object:
    """Create a queue, or check that the existing one has the given attributes."""
    name = call.fields.required("QueueName", str)
    # A token's prefix may have any characters, such as the dot of "shop.".
    if not _NAME(name.removeprefix(as_text(call.prefix))) and not _NAME(name):
        raise invalid(
            "QueueName must have 1 to 80 ASCII letters, digits, hyphens and underscores, "
            f"and may end in .fifo, but it is {shown(name)}"
        )
    name, given = call.allowed(name), call.fields.mapping("Attributes", str)
    if (given.get(FIFO, "").lower() == "true") != is_fifo(name):
        raise invalid(
            "a FIFO queue needs both a name that ends in .fifo and the attribute "
            "FifoQueue=true: give both or neither"
        )
    given = attributes.checked(name, given)
    given.pop(FIFO, None)
    tags = _with_tags(Record(), call.fields.mapping("tags", str)).tags
    await _check_dead_letter_queue(call, name, given)
    while True:
        entry = await read_entry(call.client, name)
        if entry.record is not None and entry.description.configured:
            _check_same(call, entry, given)
            break
        is_shared = await _has_other_clients(call, entry)
        settings = attributes.initial_settings(name, entry.settings, is_shared)
        record = _with_tags(_with_attributes(name, _record_of(entry), given), tags)
        if not is_shared and "group_limit" not in entry.settings:
            record = replace(record, needs_group_limit=True)
        if is_fifo(name) and not entry.exists and entry.description.dedup_ids:
            record = replace(record, dedup_prefix=secrets.token_hex(4))
        if await call.catalog.store(
            call.client, entry, record, settings | attributes.settings_of(name, given)
        ):
            break
    return {"QueueUrl": call.url_of(name)}


async def _has_other_clients(call: Call, entry: Entry) -> bool:
    """Return whether clients use the queue without its key, and may rely on its settings."""
    knows_waiters = "group_limit" in entry.settings  # both came with state version 4
    if entry.exists or not entry.description.waiting or not knows_waiters:
        return entry.exists and entry.record is None
    # A ReceiveMessage may still be waiting at a queue that was deleted.
    return any(
        waiter.consumer.partition(b" ")[0] != b"sqs"
        for waiter in await call.client.queue(entry.name).waiters()
    )


def _check_same(call: Call, entry: Entry, given: dict[str, str]) -> None:
    present = _attributes_of(call, entry)
    as_reported = attributes.attributes_of(attributes.settings_of(entry.name, given), call.arn_of)
    for name, value in (given | as_reported).items():
        if not attributes.is_same(name, value, present.get(name, "")):
            raise SqsError(
                "QueueNameExists",
                f"the queue {shown(entry.name)} already exists with "
                f"{name} {shown(present.get(name, ''))}: change that with "
                "SetQueueAttributes, or choose another name",
            )


async def _check_dead_letter_queue(call: Call, name: str, given: dict[str, str]) -> None:
    target, _ = attributes.read_redrive(given.get(REDRIVE, ""))
    if target in ("", name):
        return
    if is_fifo(target) != is_fifo(name):
        raise invalid(
            f"the dead-letter queue in {REDRIVE} must be a queue of the same type "
            f"(FIFO or standard), not {shown(target)}"
        )
    if not is_name(target) or await lookup(call.client, call.allowed(target)) is None:
        raise invalid(
            f"the dead-letter queue {shown(target)} in {REDRIVE} does not exist: create it first"
        )


async def get_queue_url(call: Call) -> Object:
    """Return the URL of a queue that exists."""
    name = call.allowed(call.fields.required("QueueName", str))
    if await lookup(call.client, name) is None:
        raise not_found(name)
    return {"QueueUrl": call.url_of(name)}


async def list_queues(call: Call) -> Object:
    """Return the URLs of up to 1,000 queues, sorted by name."""
    prefix = (call.fields.optional("QueueNamePrefix", str) or "").encode("utf-8", "surrogatepass")
    return await page_of(call, "QueueUrls", lambda after: _existing(call, prefix, after))


async def page_of(call: Call, field: str, names_after: Callable[[bytes], _Pages]) -> Object:
    """Return the answer to a listing of queues, whose URLs are in `field` unless there are none."""
    fields = call.fields
    limit = fields.number("MaxResults", 1, _LISTED_MAX, _LISTED_MAX)
    token = fields.optional("NextToken", str) or ""
    if token and not _TOKEN(token):
        raise invalid(f"NextToken must come from an earlier listing, but it is {shown(token)}")
    names: list[bytes] = []
    async with aclosing(names_after(bytes.fromhex(token))) as pages:
        async for page in pages:
            names += page
            if len(names) > limit:
                break
    found: Object = {}
    if names:
        found[field] = [call.url_of(as_text(name)) for name in names[:limit]]
    if len(names) > limit and fields.optional("MaxResults", int) is not None:
        found["NextToken"] = names[limit - 1].hex()
    return found


async def _existing(call: Call, prefix: bytes, after: bytes) -> _Pages:
    """Yield pages of the names that start with `prefix` and follow `after`."""
    if len(prefix) > TEXT_BYTES_MAX:
        return
    if after < prefix:  # the cluster lists only the names after the one that it is given
        after = prefix
        if prefix.startswith(call.prefix) and await _exists(call, prefix, 0):
            yield [prefix]
    while True:
        rows, after = await queues_page(call.client, after, _PAGE, prefix)
        rows = [row for row in rows if row[0].startswith(prefix)]
        found = await asyncio.gather(*[_exists(call, *row) for row in rows])
        yield [name for (name, _), exists in zip(rows, found, strict=True) if exists]
        if not after or not after.startswith(prefix):
            return


async def _exists(call: Call, name: bytes, ready: int) -> bool:
    return bool(ready) or await lookup(call.client, as_text(name)) is not None


async def sources_of(call: Call, target: str, after: bytes) -> _Pages:
    """Yield pages of the names after `after` whose RedrivePolicy names the target. They are all on
    the target's shard."""

    async def is_source(name: bytes) -> bool:
        settings = Settings((await call.client.queue(as_text(name)).describe()).settings)
        return bool(settings["delivery_limit"]) and settings["dead_letter"] == target

    while True:
        rows, after = await queues_page(call.client, after, _PAGE, b"", to_bytes(target))
        found = await asyncio.gather(*[is_source(name) for name, _ in rows])
        yield [name for (name, _), is_one in zip(rows, found, strict=True) if is_one]
        if not after:
            return


async def get_queue_attributes(call: Call) -> Object:
    """Return the requested attributes and counts."""
    names = call.fields.texts("AttributeNames")
    for name in names:
        if name != "All" and name not in attributes.SETTABLE and name not in _REPORTED:
            raise SqsError(
                "InvalidAttributeName",
                f"a queue has no attribute {shown(name)}: request All to see its attributes",
            )
    await call.service.acks.settled(shard=call.shard)
    found = _attributes_of(call, await _entry(call))
    if "All" not in names:
        found = {name: found[name] for name in names if name in found}
    return {"Attributes": found} if found else {}


def _attributes_of(call: Call, entry: Entry) -> dict[str, str]:
    record, counts = entry.record or Record(), entry.description
    reported = (
        counts.ready + counts.behind,
        counts.leased,
        counts.delayed,
        record.created,
        record.modified,
        call.arn_of(entry.name),
    )
    return (
        attributes.DEFAULTS
        | (attributes.FIFO_DEFAULTS if is_fifo(entry.name) else {})
        | record.attributes
        | attributes.attributes_of(entry.settings, call.arn_of)
        | dict(zip(_REPORTED, map(str, reported), strict=True))
    )


async def set_queue_attributes(call: Call) -> Object:
    """Change the given attributes."""
    name = call.queue_name()
    given = attributes.checked(name, call.fields.mapping("Attributes", str))
    if not given:
        raise missing("Attributes")
    if given.pop(FIFO, "true") != "true":
        raise SqsError("InvalidAttributeValue", f"{FIFO} cannot be changed: create another queue")
    await _check_dead_letter_queue(call, name, given)
    return await _update(call, lambda record: _with_attributes(name, record, given), given)


def _with_attributes(queue: str, record: Record, given: dict[str, str]) -> Record:
    stored = {
        name: value
        for name, value in (record.attributes | given).items()
        if value and not attributes.is_setting(queue, name, value)
    }
    return replace(record, attributes=stored, modified=int(time.time()))


# --- tags


async def list_queue_tags(call: Call) -> Object:
    """Return a queue's tags."""
    tags = ((await _entry(call)).record or Record()).tags
    return {"Tags": tags} if tags else {}


async def tag_queue(call: Call) -> Object:
    """Add tags, or replace their values."""
    tags = call.fields.mapping("Tags", str)
    if not tags:
        raise missing("Tags")
    return await _update(call, lambda record: _with_tags(record, tags), {})


async def untag_queue(call: Call) -> Object:
    """Remove tags."""
    keys = set(call.fields.texts("TagKeys"))
    if not keys:
        raise missing("TagKeys")
    return await _update(
        call,
        lambda record: replace(
            record, tags={key: value for key, value in record.tags.items() if key not in keys}
        ),
        {},
    )


def _with_tags(record: Record, added: dict[str, str]) -> Record:
    tags = record.tags | added
    if len(tags) > _TAGS_MAX:
        raise invalid(f"a queue can have at most {_TAGS_MAX} tags, not {len(tags)}: remove some")
    for key, value in tags.items():
        if not 1 <= len(key) <= _TAG_KEY_MAX or len(value) > _TAG_VALUE_MAX:
            raise invalid(
                f"the tag {shown(key)} must have a key of 1 to {_TAG_KEY_MAX} "
                f"characters, and a value of at most {_TAG_VALUE_MAX}"
            )
    return replace(record, tags=tags)


# --- removing messages and queues


async def purge_queue(call: Call) -> Object:
    """Remove all messages, including those in flight. A FIFO queue forgets its deduplication ids
    too, because ids expire when their window is shortened."""
    entry = await _entry(call)
    await call.client.queue(entry.name).purge(leased=True)
    if is_fifo(entry.name) and (entry.description.configured or entry.description.dedup_ids):
        await call.client.execute(
            [
                {"configure": entry.name, "settings": {"dedup_window": window}}
                for window in (0, entry.settings["dedup_window"])
            ]
        )
    return {}


async def delete_queue(call: Call) -> Object:
    """Remove a queue's subscriptions, messages, settings and key."""
    entry = await _entry(call)
    if entry.description.subscribers:
        raise SqsError(
            "UnsupportedOperation",
            f"{shown(entry.name)} is a topic: first remove its "
            "subscribers with `raftnet unsubscribe TOPIC -q QUEUE`",
        )
    with call.catalog.deleting(entry.name):
        await _remove(call, entry)
    return {}


async def _remove(call: Call, entry: Entry) -> None:
    """Remove the key last, so that a retry finds the queue, and a concurrent CreateQueue cannot
    leave a key without settings."""
    queue = call.client.queue(entry.name)
    if "group_limit" in entry.settings:  # topics also came with state version 4
        for topic, _ in await call.client.subscriptions(queue=entry.name):
            await queue.unsubscribe(topic)
    while True:
        await queue.purge(leased=True)
        settings = {}
        try:
            await queue.delete()
        except StateRefusedError as error:
            if error.status != Status.IN_USE:
                raise
            settings = attributes.native_settings(entry.settings)  # a consumer waits
        if await call.catalog.store(call.client, entry, None, settings):
            return
        entry = await read_entry(call.client, entry.name)


# --- reading and changing a queue's record


async def _entry(call: Call) -> Entry:
    """Return the current state of the queue in QueueUrl. Raises SqsError if there is none."""
    entry = await read_entry(call.client, call.queue_name())
    if not entry.exists:
        raise not_found(entry.name)
    return entry


def _record_of(entry: Entry) -> Record:
    now = int(time.time())
    return entry.record or Record(created=now, modified=now)


async def _update(call: Call, change: Callable[[Record], Record], given: dict[str, str]) -> Object:
    """Store the changed record and the settings of `given`. Repeats if another change wins."""
    while True:
        entry = await _entry(call)
        if await call.catalog.store(
            call.client, entry, change(_record_of(entry)), attributes.settings_of(entry.name, given)
        ):
            return {}
