"""Which queues exist for SQS, and the key QUEUE/sqs that stores a queue's attributes and tags.

A queue exists if it has that key, holds messages, or is a topic. Without the key it has the default
attributes. MessageRetentionPeriod and RedrivePolicy are settings of the queue, and not in the key.
"""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field, replace
from typing import Any, NamedTuple

from raftnet.client.aio.client import AsyncClient
from raftnet.client.core.clocks import clock
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.messages import KeyItem
from raftnet.client.values.settings import Settings
from raftnet.errors import StateRefusedError
from raftnet.web.sqs import attributes
from raftnet.web.sqs.errors import SqsError, invalid, shown
from raftnet.web.sqs.fields import read_fields
from raftnet.wire import reservedkeys
from raftnet.wire.commands import Status
from raftnet.wire.fields import TEXT_BYTES_MAX
from raftnet.wire.queueresults import Description

CACHE_S = 1.0
_CACHED_MAX = 1_000


@dataclass(frozen=True)
class Record:
    """The value of a queue's key. Times are Unix times, and 0 if the queue has no key."""

    attributes: dict[str, str] = field(default_factory=dict)  # only those that were set
    tags: dict[str, str] = field(default_factory=dict)
    created: int = 0
    modified: int = 0
    # The cluster keeps the deduplication ids of a queue that is deleted while a consumer waits.
    # The next FIFO queue of that name puts this text before its ids, so that they are all new.
    dedup_prefix: str = ""
    needs_group_limit: bool = False  # it was created on a cluster that had no groups yet

    def number(self, name: str) -> int:
        """Return a numeric attribute."""
        return int(self.attributes.get(name) or attributes.DEFAULTS[name])


class Entry(NamedTuple):
    """The current state of a queue name, whether or not it exists for SQS."""

    name: str
    record: Record | None  # None if the key is absent, or holds something else
    version: int  # of the key; 0 if it is absent
    description: Description

    @property
    def exists(self) -> bool:
        """Whether SQS clients see the queue."""
        return self.record is not None or _is_in_use(self.description)

    @property
    def settings(self) -> Settings:
        """The queue's settings."""
        return Settings(self.description.settings)


class Catalog:
    """Reads and changes the records. All tokens share it, and each uses its own client."""

    def __init__(self) -> None:
        self._cache: dict[str, tuple[Record, float]] = {}  # with the time at which it expires
        self._deleting: list[str] = []

    async def recent(self, client: AsyncClient, name: str) -> Record:
        """Return a queue's record, at most CACHE_S old. Raises SqsError if there is no queue."""
        cache, now = self._cache, clock()
        record, expires = cache.get(name, (None, 0.0))
        if name in self._deleting:
            raise not_found(name)
        if record is not None and now < expires:
            return record
        record = await lookup(client, name)
        if record is None or name in self._deleting:
            raise not_found(name)
        if len(cache) >= _CACHED_MAX:
            cache.clear()
        cache[name] = record, now + CACHE_S
        return record

    @contextmanager
    def deleting(self, name: str) -> Iterator[None]:
        """Hide a queue from `recent`. A message sent after its purge would keep it in existence."""
        self._deleting.append(name)
        try:
            yield
        finally:
            self._deleting.remove(name)

    async def store(
        self, client: AsyncClient, entry: Entry, record: Record | None, settings: dict[str, Any]
    ) -> bool:
        """Write or delete a queue's key, and change its settings, in one transaction. Returns False
        and changes nothing if the key has changed since `entry` was read."""
        if not all(name in entry.settings for name in settings):
            raise SqsError(
                "UnsupportedOperation",
                "standard queues require state version 3 and "
                "FIFO queues require state version 4, but at least one node is older: "
                "upgrade raftnet on all nodes",
            )
        key = _key_of(entry.name)
        may_write = key is not None and (entry.record is not None or not entry.version)
        operations: list[dict] = []
        if record is not None:
            if not may_write:
                reason = "holds other data" if key else f"would be over {TEXT_BYTES_MAX} bytes long"
                raise invalid(
                    f"cannot store the attributes of {shown(entry.name)}, because the "
                    f"key QUEUE/sqs {reason}: use another queue name"
                )
            operations.append({"put": key, "value": json.dumps(asdict(record))})
            # The cluster lists an empty queue only if it has settings.
            if not settings and not entry.description.configured:
                settings = {"delivery_limit": entry.settings["delivery_limit"]}
        elif may_write:
            operations.append({"delete": key})
            if len(to_bytes(moves := moves_key(entry.name))) <= TEXT_BYTES_MAX:
                operations.append({"delete": moves})
        if settings:
            operations.append({"configure": entry.name, "settings": settings})
        try:
            if operations:
                await client.execute(
                    operations, [{"kv": key, "version": entry.version}] if key else []
                )
        except StateRefusedError as error:
            if error.status != Status.CONFLICT:
                raise
            return False
        finally:
            self._cache = {}  # reads that are in flight fill the old dict, which nobody uses
        return True

    async def add_group_limit(self, client: AsyncClient, name: str) -> None:
        """Set the group limit that CreateQueue could not set, if the cluster has groups by now."""
        entry = await read_entry(client, name)
        if entry.record and entry.record.needs_group_limit and "group_limit" in entry.settings:
            await self.store(
                client,
                entry,
                replace(entry.record, needs_group_limit=False),
                attributes.fair_settings(entry.settings),
            )


async def lookup(client: AsyncClient, name: str) -> Record | None:
    """Return a queue's current record, or None if the queue does not exist."""
    record = _read_record(name, await _item_of(client, name))
    if record is None and _is_in_use(await client.queue(name).describe()):
        return Record()
    return record


async def read_entry(client: AsyncClient, name: str) -> Entry:
    """Read a queue's key, counts and settings."""
    item = await _item_of(client, name)
    return Entry(
        name,
        _read_record(name, item),
        item.version if item else 0,
        await client.queue(name).describe(),
    )


def moves_key(name: str) -> str:
    """Return the key that stores the message move tasks of a queue."""
    return reservedkeys.SQS_MOVES.key(name)


def not_found(name: str) -> SqsError:
    """Return the error for a queue that does not exist."""
    return SqsError(
        "QueueDoesNotExist", f"the queue {shown(name)} does not exist: create it with CreateQueue"
    )


def _is_in_use(found: Description) -> bool:
    return bool(found.ready or found.delayed or found.leased or found.behind or found.subscribers)


def _key_of(name: str) -> str | None:
    key = reservedkeys.SQS_QUEUE.key(name)
    return key if len(to_bytes(key)) <= TEXT_BYTES_MAX else None


async def _item_of(client: AsyncClient, name: str) -> KeyItem | None:
    key = _key_of(name)
    return await client.kv_get(key) if key else None


def _read_record(name: str, item: KeyItem | None) -> Record | None:
    """Parse a key's value. Any program can write the key, so it is checked like a request."""
    if item is None:
        return None
    try:
        found = read_fields(item.value)
        prefix = found.optional("dedup_prefix", str) or ""
        if None in (found.optional("attributes", dict), found.optional("tags", dict)) or (
            len(prefix) > 8 or not prefix.isascii()
        ):
            return None
        return Record(
            attributes.checked(name, found.mapping("attributes", str)),
            found.mapping("tags", str),
            found.required("created", int),
            found.required("modified", int),
            prefix,
            bool(found.optional("needs_group_limit", bool)),
        )
    except SqsError:
        return None
