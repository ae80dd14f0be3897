"""All commands by name, and their overview for --help and for `help` at the prompt."""

import itertools
from collections.abc import Container

from raftnet.cli.commands import (
    Section,
    cluster,
    completion,
    execute,
    helptopics,
    keys,
    log,
    messages,
    queues,
    security,
    watch,
    work,
    zatt,
)

_FILES = (messages, queues, execute, keys, log, watch, cluster, security, work, zatt, helptopics,
          completion)
COMMANDS = {command.name: command for file in _FILES for command in file.COMMANDS}
TEXT_COLUMNS = 24       # the longest help line with which the overview fits a screen of 80 x 24


def overview(names: Container[str]) -> list[str]:
    """Return the help lines of these commands by section, in two columns of similar length."""
    summaries = [(*each.summary, name) for name, each in COMMANDS.items() if each.summary]
    summaries.sort(key=lambda summary: summary[1])
    name_columns = max(len(name) for *_, name in summaries)
    lines: list[str] = []
    ends: list[int] = []
    for heading in Section:
        rows = [f"  {name:{name_columns}}  {text}" for section, _, text, name in summaries
                if section is heading and name in names]
        if rows:
            lines += [f"{heading.value}:", *rows, ""]
            ends.append(len(lines))
    half = min(ends, key=lambda end: abs(2 * end - len(lines)))
    pairs = itertools.zip_longest(lines[:half - 1], lines[half:-1], fillvalue="")
    return [f"{left:{2 + name_columns + 2 + TEXT_COLUMNS}} {right}".rstrip()
            for left, right in pairs]
