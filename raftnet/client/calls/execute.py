"""Transactions: lists of operations that are executed atomically."""

import functools
from typing import Any

from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import Command, Steps, in_newest_form
from raftnet.client.calls.transactions import Reader, decode_outcomes, encode_list
from raftnet.client.values.receipts import as_messages, note_outcomes, read_leased
from raftnet.client.values.times import to_seconds


def execute(caller: CallerState, operations: list[dict], when: list[dict] | None) -> Steps[list]:
    """Run all operations if all conditions in `when` hold, and return a value for each."""
    command, readers = encode_list(operations, when)
    newest = command
    if any("lease" in operation for operation in operations):
        newest, _ = encode_list(operations, when, newest=True)
        readers = [_reader_of_lease(caller, operation) if "lease" in operation else reader
                   for operation, reader in zip(operations, readers, strict=True)]

    def ask(form: bytes) -> Command[list]:
        return Command(form, read, marked=command)

    def read(_: int, payload: bytes) -> list:
        outcomes = decode_outcomes(payload, readers)
        for operation, outcome in zip(operations, outcomes, strict=True):
            _note_settled(caller, operation, outcome)
        return outcomes

    return in_newest_form(caller, command, ask, newest)


def _reader_of_lease(caller: CallerState, operation: dict) -> Reader:
    """Return a decoder whose messages know their client and the length of their lease."""
    return functools.partial(read_leased, client=caller.client_state.client(),
                             lease_s=to_seconds(operation["seconds"], "seconds"))


def _note_settled(caller: CallerState, operation: dict, outcome: Any) -> None:
    """Record the outcomes on the messages that were passed to ack, nack or extend."""
    for verb in ("ack", "nack", "extend"):
        if verb in operation:
            messages = as_messages(operation[verb], caller.client_state.handed_over)
            note_outcomes(messages, outcome, ends=verb != "extend")
