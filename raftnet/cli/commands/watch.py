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
from raftnet.report.jsonforms import watched_object

COMMANDS = Commands()
_WHATS = {"key": watching.KEY, "prefix": watching.PREFIX, "queue": watching.QUEUE}
_LISTED = "listed"          # what a listing found, in the place of the type
_TEXT = """print what changes, as it happens, an event a line: index, type, key, version, value.
Types are put, deleted and expired; gone says that changes were missed, then follow all keys that
are there as listed; of a queue only size: messages ready, leased, delayed, and bytes of the ready
ones. A key begins with what it is now; a prefix begins with nothing, only changes follow: to have
all keys first and no gap behind them, list them with kv list PREFIX --verbose, which says an index
(so does kv get), then watch prefix PREFIX --from INDEX. With the index of a line it goes on behind
that line: nothing is missed, and what was printed before may come again (changes of one log entry,
a listing that was not ended), with a version no higher than before. A watch outlives its node and
goes on at the next leader; it ends with Ctrl-C"""


def name_of(what: str, name: str) -> bytes:
    """What is watched, as bytes; raises MalformedError."""
    if what == "queue":
        return queue_name(name)
    return key_name(name) if what == "key" else short_text(name, "a prefix")


def what_of(what: str) -> int:
    """The WatchWhat of that word."""
    return _WHATS[what]


@COMMANDS.add(
    "watch", (Section.KEYS, 2, "see changes as they come"), " ".join(_TEXT.split()),
    argument("what", metavar="key|prefix|queue", choices=_WHATS, help="what to watch"),
    argument("name", metavar="NAME",
             help="of the key or queue, or the prefix of keys ('' for all)"),
    argument("--from", dest="from_index", metavar="INDEX", type=kinds.positive, default=0,
             help="the changes after this index first, as kv list --verbose or a line of watch says"
             " one (default: a key as it is, of a prefix what comes; a queue always as it is)"),
    argument("--count", dest="events", metavar="N", type=kinds.positive, default=0,
             help="end after this many events (default: never)"),
    local_option("this node's own state, leader or not"))
def watch(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print events."""
    name = name_of(arguments.what, arguments.name)
    left = arguments.events
    with watching.watch(client, what_of(arguments.what), name, arguments.from_index,
                        arguments.local, output.say) as events:
        for event in events:
            if output.as_json:
                output.document(watched_object(event))
            else:
                output.line(_line(event))
            left -= 1
            if not left:
                break
    return DONE


def _line(event: watching.Event) -> bytes:
    kind = _LISTED if event.listed else event.type
    value = event.value
    if event.type == watching.SIZE:
        value = "leased {} delayed {} bytes {}".format(*event.sizes).encode()
    return b"%d\t%b\t%b\t%d\t%b" % (event.index, kind.encode(), event.name, event.version, value)
