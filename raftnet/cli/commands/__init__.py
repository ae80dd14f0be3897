"""The commands, in one file per group. To add one, decorate its action with `@COMMANDS.add(...)`,
and list its name in catalog.py.

The parsers, the help, completion, typo hints and the prompt all follow from that declaration. An
action prints its result and returns the exit status. It lets errors propagate: run.py turns them
into a message and an exit status.

The *prompt* is the interactive mode, which reads one command per line. An `Argument` is a function
that adds one argument or option to an argparse parser.
"""

import argparse
import enum
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal

from raftnet.cli import arguments as kinds
from raftnet.cli.output import Output
from raftnet.client.client import Client

Action = Callable[[Client, argparse.Namespace, Output], int]
Argument = Callable[[Any], object]  # adds itself to a parser, or to a group of options

# raftnet/__main__.py and mqclient.py start these before any parser is built.
PROGRAMS = {
    "cluster": "run a cluster on this machine, with the dashboard",
    "node": "run one node of a cluster",
    "web": "serve the HTTP API and the dashboard",
}


class Section(enum.Enum):
    """A heading in the overview that `help all` prints."""

    MESSAGES = "messages"
    QUEUES = "queues"
    JOBS = "results, topics, schedules"
    KEYS = "keys and transactions"
    CLUSTER = "cluster"
    FILES = "backups and the log"
    SHELL = "other"


Summary = tuple[Section, int, str]  # section, position in it, help line


@dataclass(eq=False, repr=False)
class Command:
    """The declaration of a command, or of a subcommand such as "kv get".

    An instance is also a decorator: the decorated function becomes the command's `action`.
    """

    name: str
    summary: Summary | None  # None: not in the overview
    description: str  # its first sentence is the summary in lists of subcommands
    arguments: tuple[Argument, ...]
    action: Action | None = None
    epilog: str | None = None
    examples: tuple[str, ...] = ()  # command lines, without the program's name
    at_prompt: bool = True  # also available at the prompt and in tools/encode.py
    takes_text: bool = False  # an argument may be any text, even one that looks like an option
    takes_command: bool = False  # the words after -- are not parsed, but become `words`
    creates_names: bool = False  # may create a queue or key, so odd names are refused
    # The likely meaning of an unexpected extra argument. typos.py chooses its hint by this.
    stray_word: Literal["", "message", "port", "queue", "count"] = ""
    # The exit statuses after which a hint names the dead-letter queue (display/hints.py).
    dead_letter_hint: tuple[int, ...] = ()
    is_polled: bool = False  # scripts call the command in a loop
    needs_cluster: bool = True  # if False, the client has default settings and no credential
    shows_progress: bool = True
    # The action contacts all nodes itself, so the client cannot tell which reply is awaited.
    asks_all_nodes: bool = False

    def __call__(self, action: Action) -> Action:
        self.action = action
        return action


class Commands(list[Command]):
    """The commands of one file, in the order of their declaration."""

    def add(
        self,
        name: str,
        summary: Summary | None,
        description: str,
        *arguments: Argument,
        **traits: Any,
    ) -> Command:
        """Declare a command. `traits` are the optional fields of Command."""
        self.append(Command(name, summary, description, arguments, **traits))
        return self[-1]


def argument(*names: str, **options: Any) -> Argument:
    """Declare an argument or option, with the parameters of argparse's `add_argument`."""
    return lambda parser: parser.add_argument(*names, **options)


def one_of(*options: Argument) -> Argument:
    """Declare options that exclude each other."""

    def add(parser: argparse.ArgumentParser) -> None:
        group = parser.add_mutually_exclusive_group()
        for option in options:
            option(group)

    return add


def local_option(
    text: str = "read from this node instead of the leader; the result may be stale, "
    "and stderr shows the log index that it reflects",
    more: str = "",
) -> Argument:
    """Declare --local, which asks one node instead of the leader. Its help is `text + more`."""
    return argument("--local", metavar="ADDRESS", type=kinds.node_address, help=text + more)


def resume_option(kind: Callable[[str], object] = kinds.resumed, more: str = "") -> Argument:
    """Declare --resume, for a command that changes something in one request.

    An interrupted command prints a token that identifies its request. With --resume TOKEN, the
    user gets the outcome of that request, which is not executed twice. `kind` parses the token, and
    `more` is appended to the option's help.
    """
    return argument(
        "--resume",
        metavar="TOKEN",
        type=kind,
        help="resume an interrupted request and print its outcome; pass the token "
        f"that the earlier command printed, and the same arguments{more}",
    )


QUEUE = argument(
    "-q",
    "--queue",
    metavar="QUEUE",
    type=kinds.queue,
    default="default",
    help='queue name (default: "default")',
)
