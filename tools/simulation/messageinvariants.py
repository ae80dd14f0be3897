"""The invariants of cancel and promote.

jobinvariants.py calls these checks for each entry. They compare the replies with the machine's
contents, without the reference model. Its own checks show that a group continues in order.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress

from raftnet.errors import MalformedError
from raftnet.machine.machine import Applied, Machine
from raftnet.raft.entry import Entry, EntryKind
from raftnet.wire import (
    commands,
    jobs,
    messagecommands,
    queuecommands,
    receives,
    requests,
    transactions,
)
from raftnet.wire.messagecommands import IdOutcome
from raftnet.wire.operations import LISTS, Operation
from tools.simulation.observations import DELAYED, LEASED, Executed, Held, held_by
from tools.simulation.promises import InvariantError

CANCELLED, PROMOTED = "cancelled messages", "promoted messages"  # counters in `used`
_GONE = "a cancelled message is never delivered"
_RETURNING = (Operation.NACK, Operation.RELEASE, Operation.REJECT, Operation.SETTLE)


class MessageInvariants:
    """The checker of one machine. Call `prepare` before each entry and `check` after a batch."""

    def __init__(self, machine: Machine, used: Counter[str]) -> None:
        self._machine = machine
        self._used = used
        self.cancelled: set[int] = set()
        self._named: dict[int, Held] = {}  # that the entry tries to cancel, as they were
        self._delayed: dict[int, int] = {}  # due times after the previous entry, by id

    def prepare(self, entry: Entry) -> None:
        """Note the messages that the next entry names in a CANCEL_MESSAGES, executed or not."""
        ids = set(_ids_to_cancel(entry)) if entry.kind == EntryKind.BATCH else set()
        self._named = {
            one.message.id: one
            for one in (held_by(self._machine, 0) if ids else ())
            if one.message.id in ids
        }

    def check(
        self, executed: list[Executed], held: list[Held], applied: Applied, touched_keys: set[bytes]
    ) -> None:
        """Check the entry. Clients have changed `touched_keys`. Raises InvariantError."""
        cancelled = _succeeded(executed, Operation.CANCEL_MESSAGES)
        if cancelled or self._named:
            held = held_by(self._machine, 0)
        after = {one.message.id: one for one in held}
        delivered = {number for one in executed for number, _ in one.delivered()}
        if again := self.cancelled & (delivered | cancelled.keys()):
            self._fail(_GONE, f"{min(again)} was delivered or cancelled again")
        self.cancelled |= cancelled.keys()
        self._used[CANCELLED] += len(cancelled)
        dequeued = {
            number
            for one in executed
            if one.did(Operation.DEQUEUE)
            for number, _ in one.delivered()
        }
        if staying := self.cancelled & (dequeued | after.keys()):
            self._fail(_GONE, f"{min(staying)} is still in a queue, or was dequeued")
        for number, before in self._named.items():
            if number in cancelled:
                self._check_not_leased(before, executed)
                if before.queue == cancelled[number].name:
                    self._check_result(
                        before, applied, touched_keys, is_first=cancelled[number] is executed[0]
                    )
            elif number not in after and number not in dequeued:
                self._check_not_lost(before, executed)
        self._check_delays(executed, after, delivered)

    def _fail(self, invariant: str, text: str) -> None:
        raise InvariantError(f"{invariant}: {text}, at index {self._machine.applied_index}")

    def _check_not_leased(self, before: Held, executed: list[Executed]) -> None:
        if (
            before.state == LEASED
            and before.due_ms > self._machine.time_ms
            and not any(one.did(*_RETURNING) for one in executed)
        ):
            self._fail(
                "a leased message is not cancelled",
                f"{before.message.id} was leased until {before.due_ms} ms",
            )

    def _check_result(
        self, before: Held, applied: Applied, touched_keys: set[bytes], is_first: bool
    ) -> None:
        """Check a cancelled job's key. Earlier commands of the entry may have made the job fail."""
        message = before.message
        key = jobs.job_key(before.queue, message.id)
        if not message.keep_ms or message.origin or key in touched_keys:
            return
        values = [value for _, changed, _, value in applied.changes if changed == key]
        wanted = jobs.encode_job_value(jobs.FAILED, b"cancelled") if is_first else jobs.FAILED
        if not values or not values[-1].startswith(wanted):
            self._fail("a cancelled job fails as cancelled", f"{key!r} became {values}")

    def _check_not_lost(self, before: Held, executed: list[Executed]) -> None:
        """Check that a message that is gone, but was not reported cancelled, has another reason."""
        message = before.message
        if not (
            0 < message.expires_ms <= self._machine.time_ms
            or message.id in _acknowledged(executed)
            or any(one.did(Operation.PURGE, Operation.PURGE_WITH) for one in executed)
        ):
            self._fail(
                "a refused or aborted cancel removes nothing",
                f"{message.id} was {before.state} in {before.queue!r}, and is gone",
            )

    def _check_delays(
        self, executed: list[Executed], after: dict[int, Held], delivered: set[int]
    ) -> None:
        promoted = _succeeded(executed, Operation.PROMOTE)
        self._used[PROMOTED] += len(promoted)
        delayed = {number: one.due_ms for number, one in after.items() if one.state == DELAYED}
        changed = promoted | _succeeded(executed, Operation.PROMOTE_WITH)
        for number, due_ms in self._delayed.items():
            if (
                due_ms > self._machine.time_ms
                and number not in changed
                and (number in delivered or number in after and number not in delayed)
            ):
                self._fail(
                    "only a promoted message is ready early",
                    f"{number} was due at {due_ms} ms, and it is {self._machine.time_ms} ms",
                )
        staying = promoted.keys() & delayed.keys()
        if staying and not any(one.did(*_RETURNING) for one in executed):
            self._fail("a promoted message is no longer delayed", f"{min(staying)} still is")
        self._delayed = delayed


def _ids_to_cancel(entry: Entry) -> Iterator[int]:
    for body in commands.decode_batch(entry.payload):
        for piece in commands.split_commands(body, requests.REQUEST_HEAD_BYTES):
            with suppress(MalformedError):
                for command in transactions.decode_list(piece)[1] if piece[0] in LISTS else [piece]:
                    if command[0] == Operation.CANCEL_MESSAGES:
                        yield from messagecommands.decode_ids(command)[1]


def _succeeded(executed: list[Executed], operation: Operation) -> dict[int, Executed]:
    """Return the ids for which this operation was reported as done, each with its command."""
    return {
        number: one
        for one in executed
        if one.did(operation)
        for number, outcome in zip(
            messagecommands.decode_ids(one.command)[1],
            messagecommands.decode_id_outcomes(one.payload),
            strict=True,
        )
        if outcome == IdOutcome.DONE
    }


def _acknowledged(executed: list[Executed]) -> Iterator[int]:
    for one in executed:
        if one.did(Operation.ACK):
            yield from (number for number, _ in queuecommands.decode_ack(one.command))
        elif one.did(Operation.ACK_WITH):
            yield jobs.decode_ack_with(one.command)[0][0]
        elif one.did(Operation.SETTLE):
            settle = receives.decode_settle(one.command)
            yield from (number for number, _ in settle.receipts if settle.lease_ms is None)
