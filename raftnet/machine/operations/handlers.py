"""The table of handlers. Each operation has one: a method that is marked with `@handles`.

A handler decodes and checks a command, and raises nothing but MalformedError. It returns (OK,
(function, name, argument)), where `function(name, argument)` performs the command, or (status,
text) to refuse it.
"""

import inspect
from collections.abc import Callable

from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation

# The statuses as plain integers, because looking up a member of an enum is too slow for a command.
(
    OK,
    EMPTY,
    MALFORMED,
    UNKNOWN,
    LIMIT,
    REPLY_FULL,
    CANCELLED,
    STALE,
    FULL,
    CONFLICT,
    IN_USE,
    ABORTED,
    FORBIDDEN,
    WRONG_STATE,
    MOVED,
) = map(int, Status)

Result = tuple[int, bytes]
Prepared = tuple[int, tuple | bytes]


def handles[Method](*operations: Operation) -> Callable[[Method], Method]:
    """Mark a method as the handler of these operations."""

    def mark(method: Method) -> Method:
        vars(method)["operations"] = operations
        return method

    return mark


def handlers_of(*parts: object) -> dict[int, Callable[[bytes], Prepared]]:
    """Return the marked methods of these objects, by operation number."""
    handlers = {}
    for part in parts:
        for name, method in inspect.getmembers(type(part), inspect.isfunction):
            for operation in getattr(method, "operations", ()):
                handlers[int(operation)] = getattr(part, name)
    return handlers
