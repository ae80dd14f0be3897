"""All commands by name, and their overviews for --help and for `help` at the prompt.

A file of commands is imported only when it is needed, so that a short command starts quickly. That
happens while the command line is parsed or the prompt opens, never while a command runs.

A subcommand's name includes its parent, as in "kv get". PROGRAMS are the servers (cluster, node and
web), which have a line in the overviews but no file of commands.
"""

import importlib
import itertools
from collections.abc import Container
from typing import TYPE_CHECKING

from raftnet.cli.commands import PROGRAMS, Command, Section

if TYPE_CHECKING:  # for the check of import cycles, and for tools like PyInstaller
    from raftnet.cli.commands import (  # noqa: F401
        cluster,
        completion,
        events,
        execute,
        exports,
        helptopics,
        keys,
        listing,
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
        tasks,
        topics,
        watch,
        work,
        zatt,
    )

# fmt: off
# The commands that each file declares, in that order.
FILES = {
    "messages": ("enqueue", "dequeue", "peek", "ack", "nack", "reject", "extend"),
    "singlemessages": ("cancel", "promote"),
    "queues": ("size", "queues", "describe", "leases", "configure", "purge", "delete", "redrive"),
    "listing": ("inspect",),
    "pausing": ("pause", "unpause"),
    "tasks": ("tasks", "groups"),
    "results": ("result",),
    "events": ("send",),
    "topics": ("subscribe", "unsubscribe", "subscriptions"),
    "schedules": ("schedule", "unschedule", "schedules"),
    "execute": ("execute",),
    "keys": ("kv", "kv get", "kv put", "kv delete", "kv list", "kv cas"),
    "log": ("log", "request_log"),
    "watch": ("watch",),
    "lock": ("lock",),
    "cluster": ("status", "stats", "members", "add", "remove", "remove_server_from_list",
                "transfer", "snapshot", "backup", "why"),
    "exports": ("export", "import"),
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
# fmt: on
NAMES = tuple(itertools.chain.from_iterable(FILES.values()))
PARENTS = {name.split()[0] for name in NAMES if " " in name}  # the commands that have subcommands
EVERYDAY = (
    *PROGRAMS,
    "work",
    "enqueue",
    "dequeue",
    "queues",
    "inspect",
    "redrive",
    "schedule",
    "kv",
    "why",
    "status",
    "backup",
    "help",
)


def load(words: Container[str] | None = None) -> dict[str, Command]:
    """Import files of commands, and return their commands by name.

    Without `words`, all files are imported. With the `words` of a command line, only the files that
    declare one of the words are imported. For a name such as "kv get", the word "get" is enough.
    """
    commands = {}
    for file, names in FILES.items():
        if words is None or any(name.split()[-1] in words for name in names):
            module = importlib.import_module(f"{__package__}.{file}")
            for command in module.COMMANDS:
                commands[command.name] = command
    return commands


def _summaries(names: Container[str]) -> list[tuple[str, str, str]]:
    """Return the heading, name and summary of each of these commands, in the overview's order."""
    # A command's `summary` is (section, position in the section, help line).
    summaries = {name: command.summary for name, command in load().items() if command.summary}

    def overview_order(name: str) -> tuple[int, int]:
        section, position, _ = summaries[name]
        return list(Section).index(section), position

    rows = [("servers", name, text) for name, text in PROGRAMS.items()]
    for name in sorted(summaries, key=overview_order):
        section, _, text = summaries[name]
        rows.append((section.value, name, text))
    return [(heading, name, text) for heading, name, text in rows if name in names]


def _table(rows: list[tuple[str, str, str]]) -> str:
    """Format rows of (heading, name, summary) as one paragraph for each heading."""
    width = max(len(name) for _, name, _ in rows)
    paragraphs = []
    for heading, group in itertools.groupby(rows, lambda row: row[0]):
        lines = [f"  {name:{width}}  {text}" for _, name, text in group]
        paragraphs.append("\n".join([f"{heading}:", *lines]))
    return "\n\n".join(paragraphs)


def overview(names: Container[str]) -> str:
    """Return a text that lists the named commands by section, each with its summary."""
    return _table(_summaries(names))


def everyday_overview(names: Container[str]) -> str:
    """Return a text that lists the EVERYDAY commands among `names`, each with its summary."""
    texts = {name: text for _, name, text in _summaries(names)}
    return _table([("everyday commands", name, texts[name]) for name in EVERYDAY if name in texts])
