"""Imports each message of a file once, however often the import is interrupted and repeated.

A *position* is the number of a queue's messages in the file that have been imported, and their
checksum. Each transaction adds some messages to one queue and stores the new position, on the
condition that the stored one is unchanged. A repeated import skips that many messages, and checks
that they are the same.

The position is in the key QUEUE/imported/DIGEST, so tokens and shards treat it like its queue. It
counts messages, not lines, so a user may repair or remove a later line.
"""

import hashlib
import zlib
from typing import NamedTuple

from raftnet.cli.exports.records import Messages
from raftnet.client.calls.operation import Command
from raftnet.client.calls.topics import as_text
from raftnet.client.calls.transactions import ABSENT
from raftnet.client.client import Client
from raftnet.client.internal.running import perform
from raftnet.client.values.checks import to_bytes
from raftnet.errors import MalformedError, StateRefusedError
from raftnet.report.words import shown_name
from raftnet.wire import kvcommands, restores, transactions
from raftnet.wire.commands import Status
from raftnet.wire.kvcommands import Condition, ConditionKind
from raftnet.wire.reservedkeys import DIGEST_LENGTH, IMPORT_POSITION, KEY_BYTES_MAX

KEPT_DAYS = 30
_KEPT_MS = KEPT_DAYS * 86_400_000
_OWNER_BYTES_MAX = KEY_BYTES_MAX - len(IMPORT_POSITION.folder) - DIGEST_LENGTH


class Position(NamedTuple):
    """A number of messages, and the checksum of their bodies."""

    messages: int = 0
    checksum: int = 0

    def after(self, bodies: list[bytes]) -> Position:
        """Return the position after some further messages."""
        checksum = zlib.crc32(b"\n".join([*bodies, b""]), self.checksum)
        return Position(self.messages + len(bodies), checksum)

    def encode(self) -> bytes:
        """Return the value of the position's key."""
        return b"%d %d" % self


class QueueImport:
    """Imports the messages of one queue. `identity` is the same in each repeat of the import."""

    __slots__ = ("_client", "_key", "_queue", "_read", "_stored")

    def __init__(self, client: Client, queue: bytes, identity: bytes) -> None:
        self._client = client
        self._queue = queue
        digest = hashlib.sha256(queue + b"\0" + identity).hexdigest()[:DIGEST_LENGTH]
        self._key = to_bytes(IMPORT_POSITION.key(as_text(queue[:_OWNER_BYTES_MAX]), digest))
        self._read = Position()  # of the messages that `add` has handled
        self._stored = self._read_position()

    def add(self, runs: list[Messages]) -> int:
        """Import the file's next messages, which must fit into one transaction. Return how many of
        them had not been imported before."""
        while runs := self._skip_imported(runs):
            bodies = [body for run in runs for body in run.bodies]
            position = self._read.after(bodies)
            if self._store(runs, position):
                self._read = self._stored = position
                return len(bodies)
            # Another import of this file is running, or a killed one's last request came late.
            self._stored = self._read_position()
        return 0

    def finish(self) -> None:
        """Check that the file has all the messages that were imported before."""
        if self._read != self._stored:
            raise self._mismatch()

    def _skip_imported(self, runs: list[Messages]) -> list[Messages]:
        """Return the messages after the stored position."""
        remaining = []
        for options, bodies, _ in runs:
            skipped = max(self._stored.messages - self._read.messages, 0)
            self._read = self._read.after(bodies[:skipped])
            if len(bodies) > skipped:
                remaining.append(Messages(options, bodies[skipped:]))
        if remaining:
            self.finish()
        return remaining

    def _store(self, runs: list[Messages], position: Position) -> bool:
        """Add the messages and store the position. Return False if the stored one has changed."""
        unchanged = ABSENT
        if self._stored.messages:
            unchanged = Condition(ConditionKind.EQUALS, self._stored.encode())
        commands = [restores.encode_restore(run.options, run.bodies) for run in runs]
        commands.append(kvcommands.encode_kv_put(self._key, position.encode(), _KEPT_MS))
        condition = transactions.KeyCondition(self._key, unchanged)
        transaction = Command(transactions.encode_transact([condition], commands), lambda *_: None)
        try:
            perform(self._client, lambda _: transaction)
        except StateRefusedError as error:
            if error.status != Status.CONFLICT:
                raise
            return False
        return True

    def _read_position(self) -> Position:
        item = self._client.kv_get(self._key)
        if item is None:
            return Position()
        match item.value.split():
            case [messages, checksum] if messages.isdigit() and checksum.isdigit():
                position = Position(int(messages), int(checksum))
                if position.messages and position.encode() == item.value:
                    return position
        raise self._mismatch()

    def _mismatch(self) -> MalformedError:
        return MalformedError(
            f"an earlier import into {shown_name(self._queue)} began with the same message, but "
            "continued with others: use its file, or add --again NAME to import all of this one"
        )
