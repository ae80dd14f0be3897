"""Refuses a program's write to a key that the jobs of a queue would overwrite or delete.

Such a key has the shape of a family in GUARDED, and its owner is a queue that exists, or that an
app of this client declares. Only a key of that shape costs a request, which describes its owner.
raftnet's own writes use an OwnKey, or do not pass through the methods of Client.
"""

import re
from collections.abc import Iterable

from raftnet.client.calls import queues
from raftnet.client.calls.operation import Command, Operation, Steps
from raftnet.client.calls.state import CallerState, ClientState
from raftnet.client.values.checks import queue_name
from raftnet.errors import ErrorCode, NoAnswerError, RefusedError
from raftnet.input.quoting import shown
from raftnet.wire.queueresults import Description
from raftnet.wire.reservedkeys import GUARDED, OwnKey

_ENDINGS = "|".join(re.escape(family.folder[1:]) + family.name_pattern for family in GUARDED)
# Matches the slash after an owner. `a/steps/1/jobs/2` has two owners: `a` and `a/steps/1`.
_OWNER_END = re.compile(rf"(?s)/(?=(?:{_ENDINGS})\Z)")


def guarded[Result](
    state: ClientState, write: Command[Result], keys: Iterable[str | bytes]
) -> Operation[Result]:
    """Return an operation that sends `write`, which sets these keys, unless one is reserved."""
    keys_by_owner: dict[str, str] = {}
    for key in keys:
        if key.__class__ is OwnKey:
            continue
        text = key.decode(errors="surrogateescape") if isinstance(key, bytes) else key
        if _OWNER_END.search(text, 1):  # spares an ordinary key the call
            keys_by_owner |= dict.fromkeys(owners_of(text), text)
    # A resumed write may have been executed already, so it must get its stored result.
    if not keys_by_owner or state.resumed:
        return write
    return _checked_write(state, write, keys_by_owner)


def owners_of(key: str) -> list[str]:
    """Return the queues for which a key would be reserved if they were in use."""
    return [key[: owner_end.start()] for owner_end in _OWNER_END.finditer(key, 1)]


def is_in_use(queue: Description) -> bool:
    """Return whether a queue reserves its keys."""
    has_messages = queue.ready or queue.delayed or queue.leased or queue.behind
    return bool(queue.configured or has_messages or queue.waiting)


def _checked_write[Result](
    state: ClientState, write: Command[Result], keys_by_owner: dict[str, str]
) -> Steps[Result]:
    declared = {queue for app in state.apps for queue in app.queues}
    for owner, key in keys_by_owner.items():
        if owner in declared or (yield from _exists(state, queue_name(owner))):
            raise RefusedError(
                ErrorCode.BAD_REQUEST,
                f"the key {shown(key)} is reserved for the queue {shown(owner)}, whose jobs or "
                "workers would overwrite it: choose another name",
            )
    return (yield write)


def _exists(state: ClientState, queue: bytes) -> Steps[bool]:
    """Return whether a queue is in use. A queue outside the token's prefix counts as absent, or the
    token with the prefix `users/` could never write `users/events/12`."""
    describe = queues.describe(queue, None)
    # The read gets a CallerState of its own. Otherwise it would advance the program's `read_index`,
    # and a watch from that index would miss changes.
    unnoticed = describe._replace(read=lambda _, body: describe.read(CallerState(state), body))
    try:
        found = yield unnoticed
    except RefusedError as error:
        if error.code != ErrorCode.FORBIDDEN:
            raise
        return False
    except NoAnswerError as error:
        raise NoAnswerError(
            f"the write was not executed: {error}", known=True, problem=error.problem
        ) from None
    return is_in_use(found)
