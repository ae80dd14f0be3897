"""One run of `raftnet import`, which writes the records of a file to a cluster.

Every step can be repeated. positions.py sees to that for messages. Any other record is compared
with the cluster: it is written if the cluster lacks it, and *kept* as it is if the cluster has a
different one.

Messages and keys are collected into batches. Subscriptions and schedules wait for the end of the
file, so that their new messages come after the imported ones.
"""

import contextlib
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from raftnet.cli.exports import keyitems
from raftnet.cli.exports.parsing import Numbered
from raftnet.cli.exports.positions import QueueImport
from raftnet.cli.exports.records import Header, Key, Messages, QueueSettings, Subscription
from raftnet.cli.output import Output
from raftnet.client.calls import schedules
from raftnet.client.calls.operation import Command
from raftnet.client.calls.queues import read_changed
from raftnet.client.calls.topics import as_text
from raftnet.client.client import Client
from raftnet.client.internal.running import perform
from raftnet.errors import RefusedError, StateRefusedError
from raftnet.limits import MIB, MachineConfig
from raftnet.report.words import shown_name
from raftnet.wire import queuecommands
from raftnet.wire.commands import Status
from raftnet.wire.queuecommands import Setting
from raftnet.wire.reservedkeys import DECLARED_SCHEDULES, OwnKey
from raftnet.wire.schedules import Schedule, encode_schedule

# A batch has at most this size before its last record, which is at most a block and a message.
_BATCH_BYTES = MIB // 4
_MESSAGE_BYTES = 40  # what a message adds to the size besides its body; this bounds their number
# The same for a record, so that a batch has fewer of them than a transaction may have operations.
_RECORD_BYTES = _BATCH_BYTES // (MachineConfig().execute_operations_max - 2) + 1
_KEPT_NAMED_MAX = 20
_SCHEDULE_FIELDS = Schedule._fields.index("message") + 1  # the later ones are about its ticks


class Import:
    """`again` is the user's name for another import of the same file, or ""."""

    def __init__(
        self,
        client: Client,
        read_items: keyitems.ReadItems,
        output: Output,
        overwrite: bool,
        again: str,
    ) -> None:
        self.counts = Counter[str]()  # of the written records, by their kind
        self.skipped = 0  # messages that an earlier run has imported
        self.kept = 0
        self.refused = 0  # subscriptions
        self._client = client
        self._read_items = read_items
        self._output = output
        self._overwrite = overwrite
        self._again = again
        self._source = ""
        self._queues: dict[bytes, QueueImport] = {}
        # The batch. Each record follows the number of its line.
        self._keys: dict[bytes, tuple[int, Key]] = {}
        self._messages = defaultdict[bytes, list[tuple[int, Messages]]](list)
        self._batch_bytes = 0
        self._subscriptions: list[tuple[int, Subscription]] = []
        self._schedules: list[tuple[int, Schedule]] = []

    def run(self, records: Iterable[Numbered | None]) -> None:
        """Import the records. A None among them means that no input is available yet."""
        for numbered in records:
            if numbered is not None:
                self._add(*numbered)
            if numbered is None or self._batch_bytes >= _BATCH_BYTES:
                self._write_batch()
        self._write_batch()
        for queue_import in self._queues.values():
            queue_import.finish()
        self._write_subscriptions()
        for line, schedule in self._schedules:
            with _naming(line):
                self._write_schedule(schedule)

    def _add(self, line: int, record: object) -> None:
        match record:
            case Messages(options, bodies):
                self._messages[options.queue].append((line, record))
                names = options.queue, options.origin, options.reason, options.group
                self._batch_bytes += _RECORD_BYTES + sum(map(len, names))
                self._batch_bytes += sum(map(len, bodies)) + _MESSAGE_BYTES * len(bodies)
            case Key(name, value):
                if name in self._keys:
                    self._write_batch()
                self._keys[name] = line, record
                self._batch_bytes += _RECORD_BYTES + len(value)
            case QueueSettings():
                with _naming(line):
                    self._write_settings(record)
            case Subscription():
                self._subscriptions.append((line, record))
            case Schedule():
                self._schedules.append((line, record))
            case Header(source):
                self._source = source

    def _write_batch(self) -> None:
        for batch in keyitems.batches(self._client, self._keys.values(), lambda row: row[1][:2]):
            lines, keys = zip(*batch, strict=True)
            with _naming(lines[0], lines[-1]):
                self._write_keys(keys)
        for queue, batch_of_queue in self._messages.items():
            lines, runs = zip(*batch_of_queue, strict=True)
            with _naming(lines[0], lines[-1] + len(runs[-1].bodies) - 1):
                self._write_messages(queue, list(runs))
        self._keys.clear()
        self._messages.clear()
        self._batch_bytes = 0

    def _keep(self, description: str) -> None:
        self.kept += 1
        if self.kept <= _KEPT_NAMED_MAX:
            self._output.say(f"kept {description}, because the cluster's differs from the file's")

    # --- the kinds of records

    def _write_messages(self, queue: bytes, runs: list[Messages]) -> None:
        if queue not in self._queues:
            # A second export of the same messages has the same identity. So a pipe from `export`
            # to `import` can be repeated too.
            identity = self._again, self._source, runs[0].first_id, runs[0].bodies[0]
            self._queues[queue] = QueueImport(self._client, queue, ascii(identity).encode())
        added = self._queues[queue].add(runs)
        self.counts["message"] += added
        self.skipped += sum(len(run.bodies) for run in runs) - added

    def _write_keys(self, keys: Iterable[Key]) -> None:
        keys = list(keys)
        while keys:
            conditions = None
            if not self._overwrite:
                keys = self._absent_among(keys)
                conditions = [{"kv": key.name, "absent": True} for key in keys]
            try:
                if keys:
                    self._client.execute(list(map(_put, keys)), conditions)
            except StateRefusedError as error:
                if error.status != Status.CONFLICT:
                    raise
                continue  # another program has just created one of the keys
            self.counts["key"] += len(keys)
            return

    def _absent_among(self, keys: list[Key]) -> list[Key]:
        items = self._read_items(key.name for key in keys)
        absent = []
        for key, item in zip(keys, items, strict=True):
            if item is None:
                absent.append(key)
            elif item.value != key.value:
                self._keep(f"the value of the key {shown_name(key.name)}")
        return absent

    def _write_settings(self, settings: QueueSettings) -> None:
        queue, values = settings
        current = self._client.queue(as_text(queue)).describe()
        if current.configured:
            if all(current.settings[number] == value for number, value in values.items()):
                return
            if not self._overwrite:
                self._keep(f"the configuration of the queue {shown_name(queue)}")
                return
        self._send(queuecommands.encode_configure(queue, values))
        self.counts["settings"] += 1
        if values.get(Setting.PAUSED):
            self._output.say(f"the queue {shown_name(queue)} is paused, as in the file")

    def _write_subscriptions(self) -> None:
        # A queue with messages can become a topic only by subscribing to itself.
        self._subscriptions.sort(key=lambda row: row[1].topic != row[1].queue)
        for line, (topic, queue) in self._subscriptions:
            try:
                is_new = self._client.queue(as_text(queue)).subscribe(as_text(topic))
            except RefusedError as error:  # nothing else depends on it, so continue
                self.refused += 1
                self._output.say(f"line {line}: {error}")
            else:
                self.counts["subscription"] += is_new

    def _write_schedule(self, schedule: Schedule) -> None:
        current = perform(self._client, lambda _: schedules.get(*schedule[:2]))
        if current is not None:
            if current[:_SCHEDULE_FIELDS] == schedule[:_SCHEDULE_FIELDS]:
                return
            if not self._overwrite:
                self._keep(
                    f"the schedule {shown_name(schedule.name)} of {shown_name(schedule.queue)}"
                )
                return
        self._send(encode_schedule(schedule))
        self.counts["schedule"] += 1

    def _send(self, command: bytes) -> None:
        perform(self._client, lambda _: Command(command, read_changed))


def _put(key: Key) -> dict[str, object]:
    """Return the operation that writes a key."""
    name: str | bytes = key.name
    if key.name.endswith(DECLARED_SCHEDULES.folder_bytes):  # the one guarded key that is exported
        name = OwnKey(as_text(key.name))
    return {"put": name, "value": key.value, "ttl": key.ttl_ms / 1000}


@contextlib.contextmanager
def _naming(first_line: int, last_line: int = 0) -> Iterator[None]:
    """Add the numbers of the lines that are being written to the text of a refusal."""
    try:
        yield
    except RefusedError as error:
        lines = f"line {first_line}"
        if last_line > first_line:
            lines = f"lines {first_line} to {last_line}"
        error.args = (f"{lines}: {error}",)
        raise
