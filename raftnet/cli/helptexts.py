"""The commands by groups, with a few words each: for --help, and for `help` at the prompt.

Rules: a new command gets a place here (a test asks for it). All of them fit on a screen of 80 x 24,
side by side: so a text has at most TEXT_COLUMNS.
"""

import itertools
from collections.abc import Container

TEXT_COLUMNS = 24
GROUPS = {
    "messages": {
        "enqueue": "append messages",
        "dequeue": "take the first messages",
        "peek": "look at the first ones",
        "ack": "leased ones are done",
        "nack": "give leased ones back",
        "extend": "make leases end later",
        "work": "a function for each"},
    "queues": {
        "queues": "list the queues",
        "size": "count ready messages",
        "describe": "all counts and settings",
        "configure": "change settings",
        "leases": "who has which message",
        "inspect": "histories, dead letters",
        "redrive": "send dead letters back",
        "purge": "remove all messages",
        "delete": "forget an empty queue"},
    "keys": {
        "kv": "get put delete list cas",
        "watch": "see changes as they come",
        "execute": "many steps, all or none"},
    "the cluster": {
        "why": "faults, and what to do",
        "status": "each node's role and log",
        "stats": "counts, limits, times",
        "members": "who belongs to it",
        "add": "take a node in",
        "remove": "remove a node for ever",
        "transfer": "choose another leader"},
    "files and the log": {
        "backup": "save all into a file",
        "snapshot": "have nodes save theirs",
        "log": "the log, for programs",
        "request_log": "the log, for people"},
    "your shell": {
        "completion": "Tab in bash and zsh",
        "help": "explain a command"},
}
_NAME_COLUMNS = max(len(name) for group in GROUPS.values() for name in group)
_HALF_COLUMNS = 2 + _NAME_COLUMNS + 2 + TEXT_COLUMNS


def side_by_side(commands: Container[str]) -> list[str]:
    """The groups that have some of these commands, in two columns of about the same length."""
    lines: list[str] = []
    ends: list[int] = []
    for title, texts in GROUPS.items():
        rows = [f"  {name:{_NAME_COLUMNS}}  {text}" for name, text in texts.items()
                if name in commands]
        if rows:
            lines += [f"{title}:", *rows, ""]
            ends.append(len(lines))
    half = min(ends, key=lambda end: abs(2 * end - len(lines)))
    pairs = itertools.zip_longest(lines[:half - 1], lines[half:-1], fillvalue="")
    return [f"{left:{_HALF_COLUMNS}} {right}".rstrip() for left, right in pairs]
