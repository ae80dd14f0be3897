"""The lines in the leader's text log that say who purges, deletes or configures a queue.

A line is written when the request arrives, because the replicated log does not record tokens. So
the line does not say whether the command has succeeded, and a retry gets another line.
"""

import contextlib
from itertools import islice

from raftnet.errors import MalformedError
from raftnet.node.logs.actionlog import ActionLog
from raftnet.wire import commands, transactions
from raftnet.wire.fields import take_name
from raftnet.wire.operations import AUDITED, LISTS, Operation
from raftnet.wire.requests import REQUEST_HEAD_BYTES
from raftnet.wire.text.describevalues import describe_name

_NAMES_MAX = 20  # in one line


def log_audited(actions: ActionLog, sender: str, body: bytes) -> None:
    """Write a line for each kind of audited command in a REQUEST. `sender` begins the line."""
    queues_by_verb: dict[str, dict[bytes, None]] = {}  # each value is an ordered set
    for command in _audited_commands(body):
        with contextlib.suppress(MalformedError):  # such a command has no effect
            queue, _ = take_name(command)
            verb = Operation(command[0]).row.display_name
            queues_by_verb.setdefault(verb, {})[queue] = None
    for verb, queues in queues_by_verb.items():
        line = f"{sender} asks to {verb} {_listed(queues)}"
        # The log limits the lines of one kind. With the line as its kind, only repeats are omitted.
        actions.say(line, line)


def _audited_commands(body: bytes) -> list[bytes]:
    """Return the audited commands of a REQUEST, including those in its transactions."""
    found = []
    try:
        sent = commands.split_commands(body, REQUEST_HEAD_BYTES)
    except MalformedError:
        return []
    for command in filter(None, sent):
        if command[0] in AUDITED:
            found.append(command)
        elif command[0] in LISTS:
            with contextlib.suppress(MalformedError):
                _, inner_commands = transactions.decode_list(command)
                found += [inner for inner in inner_commands if inner and inner[0] in AUDITED]
    return found


def _listed(queues: dict[bytes, None]) -> str:
    """Return a text such as "the queues mail, billing"."""
    names = ", ".join(map(describe_name, islice(queues, _NAMES_MAX)))
    if len(queues) == 1:
        return f"the queue {names}"
    if len(queues) > _NAMES_MAX:
        names += f" and {len(queues) - _NAMES_MAX} more"
    return f"the queues {names}"
