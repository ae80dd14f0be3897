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
    newest = marked = command
    if any(fixed_delay(operation.get("delay")) for operation in operations):
        marked, _ = encode_list(
            [
                one | {"delay": fixed} if (fixed := fixed_delay(one.get("delay"))) else one
                for one in operations
            ],
            when,
        )
    if any("lease" in operation for operation in operations):
        newest, _ = encode_list(operations, when, newest=True)
        readers = [
            _reader_of_lease(caller, operation) if "lease" in operation else reader
            for operation, reader in zip(operations, readers, strict=True)
        ]

    def ask(form: bytes) -> Command[list]:
        return Command(form, read, marked=marked)

    def read(_: int, payload: bytes) -> list:
        outcomes = decode_outcomes(payload, readers)
        for operation, outcome in zip(operations, outcomes, strict=True):
            _note_settled(caller, operation, outcome)
        return outcomes

    steps = in_newest_form(caller, command, ask, newest)
    settings = {
        name: value
        for operation in operations
        if "configure" in operation
        for name, value in normalized(operation["settings"]).items()
    }
    return queues.naming_newer_settings(steps, settings) if settings else steps


def _reader_of_lease(caller: CallerState, operation: dict) -> Reader:
    return leases.reader(
        caller, queue_name(operation["lease"]), to_seconds(operation["seconds"], "seconds")
    )


def _note_settled(caller: CallerState, operation: dict, outcome: Any) -> None:
    """Record the outcomes on the messages whose leases the operation settled or extended."""
    for verb in _LEASE_VERBS:
        if verb in operation:
            delay = operation.get("delay", 0.0)
            ending = (
                None
                if verb == "extend"
                else checked_ending(
                    verb, None if delay == "backoff" else delay, operation.get("reason", "")
                )
            )
            messages = leases.messages_of(caller, operation[verb])
            note_outcomes(messages, outcome, ending)
