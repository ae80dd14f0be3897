"""Transactions: lists of operations that are executed atomically."""

from typing import Any, Literal

from raftnet.client.calls import leases, queues
from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import Command, Steps, in_newest_form
from raftnet.client.calls.transactions import Reader, decode_outcomes, encode_list
from raftnet.client.values.checks import queue_name
from raftnet.client.values.endings import Verb, checked_ending
from raftnet.client.values.options import fixed_delay
from raftnet.client.values.receipts import note_outcomes
from raftnet.client.values.settings import normalized
from raftnet.client.values.times import to_seconds

_LEASE_VERBS: tuple[Verb | Literal["extend"], ...] = ("ack", "nack", "release", "reject", "extend")


def execute(caller: CallerState, operations: list[dict], when: list[dict] | None) -> Steps[list]:
    """Run all operations if all conditions in `when` hold, and return a value for each."""
    command, readers = encode_list(operations, when)
    marked = command  # identifies the transaction when it is resumed
    if any(fixed_delay(operation.get("delay")) for operation in operations):
        marked, _ = encode_list(_with_fixed_delays(operations), when)
    newest = command
    if any("lease" in operation for operation in operations):
        # A lease has a newer form, and its messages must know their client and queue.
        newest, _ = encode_list(operations, when, newest=True)
        for index, operation in enumerate(operations):
            if "lease" in operation:
                readers[index] = _reader_of_lease(caller, operation)

    def ask(form: bytes) -> Command[list]:
        return Command(form, read, marked=marked)

    def read(_: int, payload: bytes) -> list:
        outcomes = decode_outcomes(payload, readers)
        for operation, outcome in zip(operations, outcomes, strict=True):
            _note_settled(caller, operation, outcome)
        return outcomes

    steps = in_newest_form(caller, command, ask, newest)
    settings: dict[str, object] = {}
    for operation in operations:
        if "configure" in operation:
            settings.update(normalized(operation["settings"]))
    if settings:
        return queues.naming_newer_settings(steps, settings)
    return steps


def _with_fixed_delays(operations: list[dict]) -> list[dict]:
    """Return the operations with a constant in the place of each delay that is a datetime. The real
    delay would differ when the call is repeated."""
    fixed_operations = []
    for operation in operations:
        fixed_s = fixed_delay(operation.get("delay"))
        if fixed_s:
            fixed_operations.append(operation | {"delay": fixed_s})
        else:
            fixed_operations.append(operation)
    return fixed_operations


def _reader_of_lease(caller: CallerState, operation: dict) -> Reader:
    return leases.reader(
        caller, queue_name(operation["lease"]), to_seconds(operation["seconds"], "seconds")
    )


def _note_settled(caller: CallerState, operation: dict, outcome: Any) -> None:
    """Record the outcomes on the messages whose leases the operation settled or extended."""
    for verb in _LEASE_VERBS:
        if verb in operation:
            delay = operation.get("delay", 0.0)
            if verb == "extend":
                ending = None  # the lease continues
            else:
                if delay == "backoff":
                    delay = None
                ending = checked_ending(verb, delay, operation.get("reason", ""))
            messages = leases.messages_of(caller, operation[verb])
            note_outcomes(messages, outcome, ending)
