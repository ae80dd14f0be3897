"""The commands that print the log: log and request_log."""

import argparse

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import Commands, Section, argument, local_option
from raftnet.cli.exitstatus import DONE
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.raft.entry import EntryKind
from raftnet.report.entries import aligned_lines, entry_commands, entry_lines, heading

COMMANDS = Commands()
_OPTIONS = (
    argument("--from", dest="first", metavar="INDEX", type=kinds.positive, default=1,
             help="index of the first entry to print (default: the oldest entry in the log)"),
    argument("--limit", metavar="COUNT", type=kinds.positive,
             help="maximum number of entries to print"),
    local_option("read this node's log instead of the leader's; may be stale"))


@COMMANDS.add(
    "log", (Section.FILES, 3, "print the committed log"),
    "Print the leader's committed log, one command per line. This includes internal commands such "
    "as close (a client's session ends) and time (cluster time advances). A terminal shows a "
    "table. In a pipe, each line is INDEX.OFFSET TERM COMMAND, with times in milliseconds.",
    *_OPTIONS, examples=("log --from 100 --limit 20",))
def log(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print committed entries, a line for each command in them."""
    first = True
    for entry in client.log(arguments.first, arguments.limit, arguments.local):
        if first and entry.index > arguments.first:
            output.say(f"entries before {entry.index} were compacted into a snapshot")
        if first and output.readable:
            output.line(heading(entry.index))
        first = False
        if output.readable:
            output.lines(aligned_lines(entry, entry_commands(entry, readable=True)))
            continue
        if not output.as_json:
            output.lines(entry_lines(entry))
            continue
        for offset, text in enumerate(entry_commands(entry)):
            output.document({"index": entry.index, "offset": offset, "term": entry.term,
                             "kind": EntryKind(entry.kind).name.lower(), "command": text})
    return DONE


@COMMANDS.add(
    "request_log", (Section.FILES, 4, "print the log with each command's result"),
    "Print the leader's committed log with the result of each command. Membership entries show "
    "which nodes were added or removed, and internal entries are hidden. With --json, the output "
    "is the same as that of the log command.", *_OPTIONS, examples=("request_log --from 100",))
def request_log(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """The same with results, which need all entries from the first on."""
    if output.as_json:
        return log(client, arguments, output)
    from raftnet.cli.display import readablelog, replayed   # slow to load, seldom needed
    first, limit = arguments.first, arguments.limit
    readable, replay = readablelog.ReadableLog(output.readable), replayed.Replay()
    begins = 1 if first <= replayed.ENTRIES_MAX else first
    shown = unseen = 0
    for entry in client.log(begins, limit and limit + first - begins, arguments.local):
        told = replay.over
        done = replay.apply(entry)
        if replay.over != told:
            output.say(f"results are not shown for entry {max(entry.index, first)} and later: "
                       f"{replay.over}")
        lines = readable.lines(entry, done)
        if entry.index < first:
            continue
        output.lines(lines if shown else [heading(entry.index), *lines])
        shown, unseen = shown + 1, unseen + (not lines)
        if shown == limit:
            break
    if not shown:
        output.say(f"the log has no entries at index {first} or later")
    if unseen:
        output.say(f"{unseen} internal {'entry' if unseen == 1 else 'entries'} hidden; the log "
                   "command prints all entries")
    return DONE
