"""All commands by name, and their overview for --help and for `help` at the prompt."""

from collections.abc import Container

from raftnet.cli.commands import (
    Section,
    cluster,
    completion,
    execute,
    helptopics,
    keys,
    lock,
    log,
    messages,
    queues,
    results,
    schedules,
    security,
    singlemessages,
    topics,
    watch,
    work,
    zatt,
)

_FILES = (messages, singlemessages, queues, results, topics, schedules, execute, keys, log, watch,
          lock, cluster, security, work, zatt, helptopics, completion)
COMMANDS = {command.name: command for file in _FILES for command in file.COMMANDS}
_COLUMNS = 79


def _sections(names: Container[str]) -> list[tuple[str, list[tuple[str, str]]]]:
    """Return each heading that has any of these commands, with their names and summaries."""
    summaries = [(*each.summary, name) for name, each in COMMANDS.items()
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
