"""mqclient watch: its arguments, and what it prints.

Rules: one line an event, flushed at once: index, type, key, version, value, with tabs between them;
a key and a value are written byte for byte. With --json an object a line. It ends after --count
events, or with Ctrl-C. How watching works: client/watching.py.
"""

import argparse

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import Commands, Section, argument, local_option
from raftnet.cli.exitstatus import DONE
from raftnet.cli.output import Output
from raftnet.client import watching
from raftnet.client.client import Client
from raftnet.client.values.checks import key_name, queue_name, short_text
from raftnet.client.values.watchevents import SIZE, WatchEvent
from raftnet.report.jsonforms import watched_object

COMMANDS = Commands()
_WHATS = {"key": watching.KEY, "prefix": watching.PREFIX, "queue": watching.QUEUE}
_LISTED = "listed"          # what a listing found, in the place of the type
_TEXT = (
    "Print changes to a key, a key prefix or a queue as they happen. Each line is one event, with "
    "its log index, type, key, version and value. The watch runs until Ctrl-C, and continues on "
    "the next leader if its node fails.\n\n"
    'For keys, the event types are "put", "deleted" and "expired". A "gone" event means that '
    'changes were missed; it is followed by a "listed" event for each existing key. For a queue, '
    'the only type is "size", which shows the numbers of ready, leased and delayed messages, and '
    'the bytes of the ready messages.\n\n'
    "A watch on a key starts with the key's current state. A watch on a prefix prints only new "
    'changes, unless you pass --current. It then starts with a "listed" event for each existing '
    'key, and prints a "synced" event whenever a listing is complete.\n\n'
    "To resume a watch, pass the index of its last line to --from. No change is missed, but the "
    "changes of one log entry, or an unfinished listing, may be printed again. A repeated event "
    "never has a higher version than before.")


def name_of(what: str, name: str) -> bytes:
    """What is watched, as bytes; raises MalformedError."""
    if what == "queue":
        return queue_name(name)
    return key_name(name) if what == "key" else short_text(name, "a prefix")


def what_of(what: str) -> int:
    """The WatchWhat of that word."""
    return _WHATS[what]


@COMMANDS.add(
    "watch", (Section.KEYS, 2, "print changes to keys or a queue as they happen"), _TEXT,
    argument("what", metavar="key|prefix|queue", choices=_WHATS,
             help="watch one key, all keys with a prefix, or a queue"),
    argument("name", metavar="NAME",
             help="the key, the prefix ('' for all keys) or the queue name"),
    argument("--current", action="store_true",
             help="start a watch on a prefix with the existing keys; with --from, resume such a "
             "watch"),
    argument("--from", dest="from_index", metavar="INDEX", type=kinds.positive, default=0,
             help="start with the changes after this log index, as printed by watch, or by kv get "
             "or kv list with --verbose (default: start now); a watch on a queue always starts "
             "with the current size"),
    argument("--count", dest="events", metavar="N", type=kinds.positive, default=0,
             help="exit after this many events (default: unlimited)"),
    local_option("watch this node instead of the leader; its state may be stale"),
    examples=("watch key colour", "watch prefix config/ --current", "watch queue jobs"))
def watch(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print events."""
    name = name_of(arguments.what, arguments.name)
    left = arguments.events
    with watching.watch(client, what_of(arguments.what), name, arguments.from_index,
                        arguments.local, output.say, arguments.current) as events:
        for event in events:
            if output.as_json:
                output.document(watched_object(event))
            else:
                output.line(_line(event))
            left -= 1
            if not left:
                break
    return DONE


def _line(event: WatchEvent) -> bytes:
    kind = _LISTED if event.listed else event.type
    value = event.value
    if event.type == SIZE:
        value = "leased {} delayed {} bytes {}".format(*event.sizes).encode()
    return b"%d\t%b\t%b\t%d\t%b" % (event.index, kind.encode(), event.name, event.version, value)
