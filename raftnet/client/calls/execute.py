"""Transactions: lists of operations that are executed atomically.

An operation is a dict such as `{"ack": receipts}` or `{"lease": "mail", "seconds": 30}`. A *reader*
decodes the result of one operation.
"""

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
    # A call that resumes this one is matched with it by `marked`, so that must not vary with time.
    marked = command
    if any(fixed_delay(operation.get("delay")) for operation in operations):  # a datetime as delay
        marked, _ = encode_list(_with_fixed_delays(operations), when)
    newest = command
    if any("lease" in operation for operation in operations):
        # Try the newer form of LEASE first, which has a fuller result. Also use readers that attach
        # the client and the queue to each leased message.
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
    if settings:  # if a node is too old for some of the settings, let the error name them
        return queues.naming_newer_settings(steps, settings)
    return steps


def _with_fixed_delays(operations: list[dict]) -> list[dict]:
    """Return the operations with a constant in the place of each delay that is a datetime.

    The time until that datetime shrinks, so a repeated call would give a different command. These
    operations always give the same one, which identifies the call when it is resumed.
    """
    fixed_operations = []
    for operation in operations:
        stand_in_s = fixed_delay(operation.get("delay"))  # None unless the delay is a datetime
        if stand_in_s:
            fixed_operations.append(operation | {"delay": stand_in_s})
        else:
            fixed_operations.append(operation)
    return fixed_operations


def _reader_of_lease(caller: CallerState, operation: dict) -> Reader:
    """Return the reader of a lease operation. Its messages can be settled through this client."""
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
                    delay = None  # stands for the queue's backoff
                ending = checked_ending(verb, delay, operation.get("reason", ""))
            messages = leases.messages_of(caller, operation[verb])
            note_outcomes(messages, outcome, ending)
