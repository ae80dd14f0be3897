"""All commands by name, and their overview for --help and for `help` at the prompt.

A file of commands is imported only when it is needed, so that a short command starts quickly. That
happens while the command line is parsed or the prompt opens, never while a command runs.
"""

import importlib
from collections.abc import Container
from typing import TYPE_CHECKING

from raftnet.cli.commands import Command, Section

if TYPE_CHECKING:       # for the check of import cycles, and for tools like PyInstaller
    from raftnet.cli.commands import (  # noqa: F401
        cluster,
        completion,
        execute,
        helptopics,
        keys,
        lock,
        log,
        messages,
        pausing,
        queues,
        ready,
        results,
        schedules,
        security,
        shards,
        singlemessages,
        topics,
        watch,
        work,
        zatt,
    )

# The commands that each file declares, in that order.
FILES = {
    "messages": ("enqueue", "dequeue", "peek", "ack", "nack", "reject", "extend"),
    "singlemessages": ("cancel", "promote"),
    "queues": ("size", "queues", "describe", "leases", "inspect", "configure", "purge", "delete",
               "redrive"),
    "pausing": ("pause", "unpause"),
    "results": ("result",),
    "topics": ("subscribe", "unsubscribe", "subscriptions"),
    "schedules": ("schedule", "unschedule", "schedules"),
    "execute": ("execute",),
    "keys": ("kv", "kv get", "kv put", "kv delete", "kv list", "kv cas"),
    "log": ("log", "request_log"),
    "watch": ("watch",),
    "lock": ("lock",),
    "cluster": ("status", "stats", "members", "add", "remove", "remove_server_from_list",
                "transfer", "snapshot", "backup", "why"),
    "ready": ("ready",),
    "security": ("secret", "secret new", "token", "token create", "token list", "token url",
                 "token revoke", "pipe"),
    "shards": ("shards", "shards add", "shards where", "shards move", "shards rebalance",
               "shards remove", "shards sync"),
    "work": ("work",),
    "zatt": ("zatt", "zatt import"),
    "helptopics": ("help",),
    "completion": ("completion",),
}
NAMES = tuple(name for names in FILES.values() for name in names)
PARENTS = {name.split()[0] for name in NAMES if " " in name}
_COLUMNS = 79


def load(words: Container[str] | None = None) -> dict[str, Command]:
    """Return the commands by name: all of them, or those of the files that these words need."""
    files = (file for file, names in FILES.items()
             if words is None or any(name.split()[-1] in words for name in names))
    return {command.name: command for file in files
            for command in importlib.import_module(f"{__package__}.{file}").COMMANDS}


def _sections(names: Container[str]) -> list[tuple[str, list[tuple[str, str]]]]:
    """Return each heading that has any of these commands, with their names and summaries."""
    summaries = [(*each.summary, name) for name, each in load().items()
                 if each.summary and name in names]
    summaries.sort(key=lambda summary: summary[1])
    found = [(f"{heading.value}:", [(name, text) for section, _, text, name in summaries
                                    if section is heading]) for heading in Section]
    return [(heading, rows) for heading, rows in found if rows]


def overview(names: Container[str]) -> str:
    """Return these commands by section, each on a line with its summary."""
    sections = _sections(names)
    width = max(len(name) for _, rows in sections for name, _ in rows)
    return "\n\n".join("\n".join([heading, *(f"  {name:{width}}  {text}" for name, text in rows)])
                       for heading, rows in sections)


def compact_overview(names: Container[str]) -> str:
    """Return only the names of these commands, by section."""
    import textwrap  # only help needs it
    sections = _sections(names)
    width = max(len(heading) for heading, _ in sections) + 2
    return "\n".join(textwrap.fill(", ".join(name for name, _ in rows), _COLUMNS,
                                   initial_indent=heading.ljust(width),
                                   subsequent_indent=" " * width) for heading, rows in sections)
