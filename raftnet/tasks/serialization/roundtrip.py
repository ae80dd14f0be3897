"""Checks that a value survives being written and read, and says which part does not.

`sent` is the original value, and `received` is the result of reading its JSON.
"""

from collections import abc
from datetime import datetime
from typing import Any

from raftnet.input.dicts import DICTS
from raftnet.tasks.serialization.contents import (
    COLLECTIONS,
    UNMATCHED,
    aligned,
    fields_of,
    layout_of,
)
from raftnet.tasks.serialization.conversion import (
    CONVERSION,
    DEPTH,
    Misfit,
    Place,
    show,
)

# The classes that refer to a job, such as TaskJob, by name. `values.add_handle` adds them.
HANDLES: dict[str, type] = {}


def compare(sent: Any, received: Any, place: Place) -> None:
    """Raise Misfit unless the values are equal, and each part has arrived as a permitted class.

    A part may arrive as its own class, as a base class, or as a class that a converter has allowed.
    The parts are compared before the whole is refused, so that the error names the innermost part
    that differs. For speed, the branches are not functions of their own.
    """
    kind: Any = type(received)
    layout = layout_of(kind)
    conversion = place[CONVERSION]
    is_permitted = (
        isinstance(sent, kind)
        or (id(sent), kind) in conversion
        or (id(type(sent)), kind) in conversion
    )
    if not is_permitted:
        raise Misfit(sent, place, _describe_change(sent, received))

    parts: abc.Iterable[tuple[Any, Any, Any]] = ()  # of (key, sent part, received part)
    if layout.dataclass_fields is not None:
        if kind in HANDLES.values():  # its JSON may omit fields, so they are not compared
            return
        # For the same class, the fields decide below. An instance of a subclass must also be equal.
        matches = type(sent) is kind or sent == received
        parts = [
            (name, getattr(sent, name), getattr(received, name)) for name in layout.dataclass_fields
        ]
    elif layout.is_model:
        matches = sent == received
        if not matches:  # look for the field that differs
            received_fields = fields_of(received)
            parts = [
                (name, part, received_fields.get(name, part))
                for name, part in fields_of(sent).items()
            ]
    elif isinstance(received, DICTS):
        matches = len(sent) == len(received)
        if matches:  # compare the keys, and then the values
            parts = zip([*sent, *sent], [*sent, *sent.values()], [*received, *received.values()])
    elif isinstance(received, (set, frozenset)):
        matches = sent == received
        if matches:  # equal items may still differ in their classes
            parts = zip(received, aligned(set(sent), received), received)
    elif isinstance(received, COLLECTIONS):
        sent_items = aligned(sent, received)
        matches = len(sent) == len(received)
        if matches and sent_items is not sent:  # a set has arrived as a sequence
            matches = UNMATCHED not in sent_items
        if matches:
            parts = zip(range(len(received)), sent_items, received)
    else:
        matches = _is_equal(sent, received)

    for key, sent_part, received_part in parts:
        if sent_part is not received_part:
            compare(sent_part, received_part, (conversion, place[DEPTH] + 1, key, place))
    if not matches:
        raise Misfit(sent, place, _describe_change(sent, received))


def _is_equal(sent: Any, received: Any) -> bool:
    """Compare two values that have no parts. Objects without __eq__ need equal attributes."""
    if isinstance(received, datetime):
        # In the hour that repeats when clocks go back, == is always false if the values have
        # different tzinfo objects. So also accept the same clock time and offset.
        return sent == received or sent.isoformat() == received.isoformat()
    if sent == received:
        return True
    compares_by_identity = type(sent) is type(received) and type(sent).__eq__ is object.__eq__
    return compares_by_identity and vars(sent) == vars(received)


def _describe_change(sent: Any, received: Any) -> str:
    """Return the rest of an error's sentence that starts with the sent value."""
    if hasattr(sent, "get_secret_value"):
        return (
            "is a secret, and all readers of the queue could see it; pass an id with which the "
            "task looks it up, or pass get_secret_value() and annotate its type"
        )
    if type(sent) is type(received) and show(sent) == show(received):
        return "would not be equal after its arrival; pass its data as plain fields, or as text"
    return (
        f"would arrive as the {type(received).__name__} {show(received)}; convert it, or "
        "change the annotation"
    )
