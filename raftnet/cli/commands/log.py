"""The commands that print the log: log and request_log."""

import argparse

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import Commands, Section, argument, local_option
from raftnet.cli.exitstatus import DONE
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.raft.entry import EntryKind
from raftnet.report.entries import entry_commands, entry_lines

COMMANDS = Commands()
_OPTIONS = (
    argument("--from", dest="first", metavar="INDEX", type=kinds.positive, default=1,
             help="begin at this index (default: the first that is still held)"),
    argument("--limit", metavar="COUNT", type=kinds.positive, help="at most this many entries"),
    local_option("the log that this node knows, whoever leads"))


@COMMANDS.add(
    "log", (Section.FILES, 3, "the log, for programs"),
    "print the leader's committed log: index.offset term command, a line each", *_OPTIONS)
def log(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print committed entries, a line for each command in them."""
    first = True
    for entry in client.log(arguments.first, arguments.limit, arguments.local):
        if first and entry.index > arguments.first:
            output.say(f"entries before {entry.index} are kept in a snapshot only")
        first = False
        if not output.as_json:
            output.lines(entry_lines(entry))
            continue
        for offset, text in enumerate(entry_commands(entry)):
            output.document({"index": entry.index, "offset": offset, "term": entry.term,
                             "kind": EntryKind(entry.kind).name.lower(), "command": text})
    return DONE


@COMMANDS.add(
    "request_log", (Section.FILES, 4, "the log, for people"),
    "print the leader's log for people: with the results of commands, and memberships as changes. "
    "With --json as log", *_OPTIONS)
def request_log(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """The same with results, which need all entries from the first on."""
    if output.as_json:
        return log(client, arguments, output)
    from raftnet.cli.display import readablelog, replayed   # slow to load, seldom needed
    first, limit = arguments.first, arguments.limit
    readable, replay = readablelog.ReadableLog(), replayed.Replay()
    begins = 1 if first <= replayed.ENTRIES_MAX else first
    shown = unseen = 0
    for entry in client.log(begins, limit and limit + first - begins, arguments.local):
        told = replay.over
        done = replay.apply(entry)
        if replay.over != told:
            output.say(f"no results are shown from entry {max(entry.index, first)} on: "
                       f"{replay.over}")
        lines = readable.lines(entry, done)
        if entry.index < first:
            continue
        output.lines(lines if shown else [readablelog.heading(entry.index), *lines])
        shown, unseen = shown + 1, unseen + (not lines)
        if shown == limit:
            break
    if not shown:
        output.say(f"the log has no entry from {first} on")
    if unseen:
        output.say(f"entries without a line: {unseen}, which end clients' sessions or let time "
                   "pass; log prints them too")
    return DONE
