"""The commands that end soon, and so may load their modules late (start.py)."""

import argparse

from raftnet.cli.arguments import means_stdin

# A command that is not listed loads its code before it begins, which is always safe.
# fmt: off
NAMES = frozenset({
    "enqueue", "dequeue", "peek", "ack", "nack", "reject", "extend", "cancel", "promote",
    "size", "queues", "describe", "leases", "configure", "delete", "inspect", "pause", "unpause",
    "tasks", "groups", "result", "send", "subscribe", "unsubscribe", "subscriptions",
    "schedule", "unschedule", "schedules", "kv get", "kv put", "kv delete", "kv list", "kv cas",
    "status", "stats", "members", "ready", "token create", "token list", "token url",
    "token revoke", "shards where", "help", "completion",
})
# fmt: on
_WAITING_OPTIONS = ("follow", "wait", "set")
_WAITING_WORDS = {"-", *(f"--{option}" for option in _WAITING_OPTIONS)}
_TIMEOUT_MIN_S = 1.0  # late imports would use up a noticeable part of a shorter timeout
_TIMEOUT_MAX_S = 120.0  # the default on a slow network


def may_be_short(argv: list[str]) -> bool:
    """Guess from the unparsed words whether the command is short. A wrong guess only costs time."""
    if _WAITING_WORDS.intersection(argv):
        return False
    return any(name.split()[0] in argv for name in NAMES)


def is_short(arguments: argparse.Namespace) -> bool:
    """Return whether the parsed command waits for nothing but the replies to its requests."""
    command = getattr(arguments, "command", None)  # None: the prompt
    if command is None or command.name not in NAMES:
        return False
    if arguments.timeout is not None and not _TIMEOUT_MIN_S <= arguments.timeout <= _TIMEOUT_MAX_S:
        return False
    if any(getattr(arguments, option, None) for option in _WAITING_OPTIONS):
        return False
    if command.name == "kv delete" and arguments.prefix:
        return False  # it may ask for a confirmation
    return not _reads_stdin(arguments)


def _reads_stdin(arguments: argparse.Namespace) -> bool:
    for value in vars(arguments).values():
        words = value if isinstance(value, list) else [value]
        if any(map(means_stdin, words)):
            return True
    return False
