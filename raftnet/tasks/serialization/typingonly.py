"""Keeps a worker from running a job without a type that the sender has used.

A type that is imported under `TYPE_CHECKING` may be installed for the sender and not for the
worker, which would then pass the bare JSON to the task. So the argument's note lists such names.
"""

from typing import Any

from raftnet.annotations import Findings
from raftnet.tasks.serialization.notes import Note
from raftnet.tasks.serialization.values import ValueConverter, encode

_IMPORTED = "imported"  # the key in a note


def noting_imports(write: ValueConverter, findings: Findings) -> ValueConverter:
    """Return a writer that notes the imported names, unless the value needs no type."""
    if not findings.imported:
        return write
    names = sorted(findings.imported)

    def write_and_note(value: Any, note: Note | None) -> Any:
        data = write(value, note)
        if note is not None and not _is_plain_json(value):
            note[_IMPORTED] = names
        return data

    return write_and_note


def checking_imports(read: ValueConverter, findings: Findings, subject: str) -> ValueConverter:
    """Return a reader that raises TypeError if the sender has used a name that is unknown here."""
    if not findings.unknown:
        return read

    def check_and_read(data: Any, note: Note | None) -> Any:
        for name in (note or {}).get(_IMPORTED, ()):
            if name in findings.unknown:
                raise TypeError(
                    f"{subject}: this worker lacks a type that the sender has used "
                    f"({findings.unknown[name]}); install it"
                )
        return read(data, note)

    return check_and_read


def _is_plain_json(value: Any) -> bool:
    try:
        encode(value, Any, "the value")
    except TypeError:
        return False
    return True
