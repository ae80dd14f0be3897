"""One run of `raftnet export`, which reads a cluster and changes nothing in it.

Keys come first, because messages may need them, such as the revocations of Celery and the
attributes of SQS queues. Each queue's settings come before its messages. Subscriptions and
schedules come last.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from functools import partial

from raftnet.cli.exports import keyitems
from raftnet.cli.exports.backlog import Backlog
from raftnet.cli.exports.jobstate import JobState
from raftnet.cli.exports.records import End, Header, Key, Lines, QueueSettings, Subscription
from raftnet.cli.output import Output
from raftnet.client.calls import messages, schedules
from raftnet.client.calls.topics import as_text
from raftnet.client.client import Client
from raftnet.client.internal.running import perform
from raftnet.client.values.checks import to_bytes
from raftnet.report.jsonforms import default_dead_letter
from raftnet.report.words import shown_name
from raftnet.wire.celeryqueues import is_celery_internal
from raftnet.wire.listings import Query, State
from raftnet.wire.queuecommands import Setting
from raftnet.wire.reservedkeys import KEY_BYTES_MAX, SQS_QUEUE


class Export:
    """Writes the `queues`, and the keys with the `prefix`. If both are None, it writes all data."""

    def __init__(
        self,
        client: Client,
        read_items: keyitems.ReadItems,
        output: Output,
        queues: list[str] | None,
        prefix: str | None,
    ) -> None:
        self.counts = Counter[str]()  # of the written records, by their kind
        self.left_out = 0  # messages
        self.reserved_keys = 0  # omitted
        self._client = client
        self._read_items = read_items
        self._output = output
        self._takes_all = queues is None and prefix is None
        self._queues = list(dict.fromkeys(map(to_bytes, queues or ())))
        self._prefix = b"" if self._takes_all else None if prefix is None else to_bytes(prefix)
        self._lines = Lines(ascii_only=output.stdout.isatty())
        self._job_state = JobState(client)

    def run(self) -> None:
        """Write the whole export. After an error, it lacks its last line."""
        now = datetime.now(UTC).isoformat(timespec="seconds")
        self._write([self._lines.of(Header(self._source(), now))])
        self._write_keys()
        for queue, origins in self._selected_queues():
            self._write_queue(queue, origins)
        self._write_subscriptions()
        self._write_schedules()
        self._write([self._lines.of(End())])

    def _source(self) -> str:
        """Return the id of the cluster, or of the sharded store."""
        cluster_id = self._client.leader_status().cluster_id
        shard_map = self._client.shard_map
        return (shard_map.store_id if shard_map else cluster_id).hex()

    def _write(self, lines: list[str], kind: str = "") -> None:
        # Only a dead-letter setting can have a surrogate, and this makes a JSON escape of it.
        self._output.write("".join(lines).encode(errors="backslashreplace"))
        if kind:
            self.counts[kind] += len(lines)

    def _is_selected(self, *queues: bytes) -> bool:
        """Return whether to export a subscription or a schedule of these queues."""
        if self._takes_all:
            return not any(map(is_celery_internal, queues))
        return any(queue in self._queues for queue in queues)

    # --- keys

    def _write_keys(self) -> None:
        for batch in keyitems.batches(self._client, self._listed_keys(), lambda row: row):
            names = [name for name, _ in batch]
            items = list(self._read_items(names))
            now_ms = self._cluster_time_ms(names[0])  # a batch has the keys of one shard
            lines = []
            for name, item in zip(names, items, strict=True):
                if item is None or 0 < item.expires_ms <= now_ms:  # it is gone by now
                    continue
                if self._job_state.is_reserved(name, item):
                    self.reserved_keys += 1
                    continue
                ttl_ms = item.expires_ms - now_ms if item.expires_ms else 0
                lines.append(self._lines.of(Key(name, item.value, ttl_ms)))
            self._write(lines, "key")

    def _listed_keys(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield the name and the value of each selected key."""
        if self._prefix is not None:
            for name, _, value in self._client.kv_list(self._prefix):
                yield name, value
        for queue in self._queues:  # SQS keeps some of a queue's settings in a key
            name = queue + SQS_QUEUE.folder_bytes
            is_listed = self._prefix is not None and name.startswith(self._prefix)
            if len(name) <= KEY_BYTES_MAX and not is_listed:
                yield name, b""

    def _cluster_time_ms(self, name: bytes) -> int:
        """Return the current time on the shard of a name. Only a listing of messages has it."""
        query = Query(name, State.LEASED, body_bytes_max=0, limit=1)
        return perform(self._client, lambda _: messages.read_page(query)).now_ms

    # --- queues

    def _selected_queues(self) -> Iterable[tuple[bytes, frozenset[bytes] | None]]:
        """Return each queue to export, and the origins of its wanted dead letters (None: all)."""
        if self._takes_all:
            return ((queue, None) for queue in self._all_queues() if not is_celery_internal(queue))
        token_prefix = self._client.rights().prefix
        selected: dict[bytes, frozenset[bytes] | None] = dict.fromkeys(self._queues)
        for queue in self._queues:
            configured = self._client.queue(as_text(queue)).describe().settings[Setting.DEAD_LETTER]
            for dead in (configured, default_dead_letter(queue)):  # the setting may have changed
                if dead and dead.startswith(token_prefix):
                    selected.setdefault(dead, frozenset(self._queues))
        return selected.items()

    def _all_queues(self) -> Iterator[bytes]:
        after = b""
        while True:
            rows, after = self._client.queues_page(after)
            yield from (name for name, _ in rows)
            if not after:
                return

    def _write_queue(self, queue: bytes, origins: frozenset[bytes] | None) -> None:
        description = self._client.queue(as_text(queue)).describe()
        if description.configured:
            self._write([self._lines.of(QueueSettings(queue, description.settings))], "settings")

        name_left_out = partial(self._name_left_out, queue)
        backlog = Backlog(self._client, queue, origins, self._lines, self._job_state, name_left_out)
        for lines in backlog.batches():
            self._write(lines, "message")
        if backlog.has_changed:
            self._output.say(
                f"the queue {shown_name(queue)} changed during its export, so messages may be "
                "missing or repeated: pause it, stop its producers, and export again"
            )

    def _name_left_out(self, queue: bytes, id: int, reason: str) -> None:
        self.left_out += 1
        self._output.say(f"left out: message {id} of {shown_name(queue)} {reason}")

    # --- subscriptions and schedules

    def _write_subscriptions(self) -> None:
        for topic, queue in self._client.subscriptions():
            subscription = Subscription(to_bytes(topic), to_bytes(queue))
            if self._is_selected(*subscription):
                self._write([self._lines.of(subscription)], "subscription")

    def _write_schedules(self) -> None:
        for listed in self._client.schedules():
            queue = to_bytes(listed.queue)
            if self._is_selected(queue):
                read = schedules.get(queue, listed.name)  # a listing lacks the messages
                schedule = perform(self._client, lambda _: read)  # noqa: B023  # called at once
                if schedule is not None:
                    self._write([self._lines.of(schedule)], "schedule")
