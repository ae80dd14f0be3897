"""The parsers of mqclient's command line; the prompt and the tools use them too."""

import argparse
import functools

from raftnet import CLIENT_COMMAND, CLIENT_NAME, IS_CHECKOUT, NODE_COMMAND, VERSION
from raftnet.cli import (actions, arguments as kinds, helptexts, memberactions, statsactions,
                         watchactions, workaction, zattactions)
from raftnet.cli.editing import completion, typos
from raftnet.cli.nextcommand import PROGRAM
from raftnet.cli.queueparsers import QUEUE, QUEUE_NEEDED, add_kv_commands, add_queue_commands
from raftnet.cli.terminal.text import one_line
from raftnet.client.core.endpoint import SERVERS_DEFAULT, SERVERS_VARIABLE
from raftnet.input.repeats import RepeatWarningParser
from raftnet.input.suggestions import did_you_mean

QUEUE_DEFAULT = "default"
UNLISTED = {"remove_server_from_list", "zatt"}      # OTHER_WORDS has it

OTHER_WORDS = """\
other words for:
  execute enqueue 1                enqueue 1; so with every command
  queue("1") -> queue("2")         enqueue 1, then enqueue 2; a real arrow does
                                   as well (a shell needs single quotes around)
  remove_server_from_list IP PORT  remove IP:PORT

for those who come from zatt:
  zatt import DIRECTORY            copy what a node of it has kept"""
# Of `raftnet`, beside the commands.
PROGRAMS = () if IS_CHECKOUT else ("cluster", "node", "web")
_PROGRAMS = """\
other programs, each with --help:
  raftnet cluster                  a cluster on this machine, until Ctrl-C
  raftnet node ADDRESS             one node, until Ctrl-C
  raftnet web                      HTTP for curl, browsers and other languages
  zattd                            the same, started as a node of zatt

"""
_UNITS = """\
a TIME is 10s, 5m, 1h30m or 250ms, a SIZE is 64M or 1.5G; numbers alone are
seconds and bytes"""
_EXIT = """\
exit status: 0 done; 1 refused, with the reason; 2 wrong arguments; 3 nothing
there; 4 no answer in time (the line says whether the outcome is known, and
how to resume)"""


class CommandParser(RepeatWarningParser):
    """Says what a wrong word is like; and how a text that begins with - is given, where one was
    taken for an option."""

    _words: list[str] = []
    _warnings: tuple[str, ...] = ()

    def warn(self, text: str) -> None:
        """Keep a warning for `take_warnings`."""
        self._warnings += (text,)

    def take_warnings(self) -> list[str]:
        """Return each new warning once, even if several commands of one line caused it."""
        found, self._warnings = self._warnings, ()
        return list(dict.fromkeys(found))

    def parse_known_args(self, args=None, namespace=None):
        """As argparse does it."""
        self._words = list(args or [])
        return super().parse_known_args(args, namespace)

    def error(self, message: str):
        """Ends the process with status 2."""
        words = self._words[:self._words.index("--")] if "--" in self._words else self._words
        taken = [word for word in words if len(word) > 1 and word.startswith("-")
                 and (word in message if "unrecognized" in message
                      else word not in self._option_string_actions)]
        like = self._like_an_option(message) if "unrecognized" in message else ""
        if taken and typos.TAKE_TEXT.intersection((*self.prog.split(), *words)) and (
                "required: " in message or "unrecognized" in message):
            message += f"{like} (put a text that begins with - after --, as in: -- {taken[0]})"
        else:
            message += like or typos.hint(message, [*self.prog.split()[1:], *words])
        if self.prog[:1] in ("", " "):      # at the prompt
            self.exit(2, f"{CLIENT_NAME}: {one_line(message)}; help "
                      f"{self.prog.strip() or 'COMMAND'} shows what it takes\n")
        super().error(one_line(message))

    def _like_an_option(self, message: str) -> str:
        """Of the command that was given."""
        place = completion.find_place(self, self._words)
        options = completion.options_of(self if place is None else place.parser)
        found = (did_you_mean(word.partition("=")[0], options) for word in self._words
                 if word in message and word not in options)
        return next(filter(None, found), "")

    def _check_value(self, action: argparse.Action, value: object) -> None:
        """Whether it is one of the choices; argparse lists all of them, however many."""
        if action.choices is None or value in action.choices:
            return
        if action.metavar == "COMMAND":
            like = did_you_mean(str(value), (*action.choices, *PROGRAMS))
            raise argparse.ArgumentError(None, f"{value!r} is not a command"
                                         + (like or "; --help lists them"))
        like = did_you_mean(str(value), action.choices)
        if isinstance(action, argparse._SubParsersAction):
            raise argparse.ArgumentError(None, f"{value!r} is not a word of {self.prog.split()[-1]}"
                                         + (like or f"; there are {', '.join(action.choices)}"))
        raise argparse.ArgumentError(action, f"{value!r}: one of {', '.join(action.choices)} is "
                                     f"needed{like}")


class _MemberInWords(argparse.Action):
    """One member, as one word or two."""

    def __call__(self, parser, namespace, values, option_string=None):
        try:
            setattr(namespace, self.dest, kinds.member_in_words(values))
        except argparse.ArgumentTypeError as error:
            raise argparse.ArgumentError(self, str(error)) from error


class _UnnamedParser:
    """In the place of a command's parser: it takes every argument, option and group, and keeps
    none."""

    def __init__(self, **_):
        pass

    def __getattr__(self, name: str):
        return lambda *_, **__: self


def build_parser(words: list[str] | None = None) -> CommandParser:
    """The whole command line. With `words`, only these can be parsed: the arguments of the commands
    that they do not name are left out, which would take longer than all else."""
    parser = CommandParser(
        prog=CLIENT_COMMAND, formatter_class=argparse.RawDescriptionHelpFormatter,
        epilog="\n\n".join([("" if IS_CHECKOUT else _PROGRAMS) + OTHER_WORDS, _UNITS, _EXIT]))
    _add_general(parser)
    parser.add_argument("--version", action="version", version=f"raftnet {VERSION}")
    parser.set_defaults(action=None, servers=None, timeout=None, json=False,
                        no_redirect=False)
    add_commands(parser, general=True, words=words)
    parser.usage = "%(prog)s [OPTION...] COMMAND ..."      # not before: commands would repeat it
    parser.description = "\n".join([
        "Client of a raftnet cluster. Without a command: a prompt. More about a command:",
        f"{PROGRAM} COMMAND --help", "", *helptexts.side_by_side(commands_of(parser))])
    return parser


def commands_of(parser: argparse.ArgumentParser) -> dict[str, argparse.ArgumentParser]:
    """Each command's parser, by its name."""
    return completion.subcommands(parser) or {}


def _add_general(parser: argparse.ArgumentParser) -> None:
    """The options that stand before or behind a command; the defaults are the main parser's."""
    group = parser.add_argument_group("options of every command")
    add = functools.partial(group.add_argument, default=argparse.SUPPRESS)
    add("-s", "--servers", dest="servers", metavar="ADDRESS,...", type=kinds.server_list,
        help=f"nodes to ask, host:port each (default: ${SERVERS_VARIABLE}, else "
        f"{SERVERS_DEFAULT})")
    add("--timeout", metavar="TIME", type=kinds.duration,
        help="time limit, as 10s, 5m or 250ms (default: 30s, up to 120s on a slow network)")
    add("--json", action="store_true", help="print results as JSON")
    add("--no-redirect", action="store_true",
        help="ask the first server only, and show its refusal and the leader")


def build_prompt_parser() -> CommandParser:
    """The commands alone, for a line of the prompt."""
    parser = CommandParser(prog="", add_help=False, usage=argparse.SUPPRESS)
    add_commands(parser, required=True)
    return parser


def add_commands(parser: argparse.ArgumentParser, required: bool = False, general: bool = False,
                 words: list[str] | None = None) -> None:
    """Every command with its arguments; the parsed `action` performs it. `words`: see
    `build_parser`."""
    def make_parser(prog: str, **options) -> argparse.ArgumentParser | _UnnamedParser:
        named = words is None or prog.split()[-1] in words
        return (type(parser) if named else _UnnamedParser)(prog=prog, **options)

    commands = parser.add_subparsers(
        metavar="COMMAND", title="commands", required=required, parser_class=make_parser,
        help=argparse.SUPPRESS if general else None)        # the description has them by groups

    def command(name: str, action, text: str, queue: int = 0, within=commands,
                epilog: str | None = None) -> argparse.ArgumentParser:
        listed = {} if name in UNLISTED else {"help": text}
        added = within.add_parser(name, description=text, epilog=epilog, **listed,
                                  formatter_class=argparse.RawDescriptionHelpFormatter if epilog
                                  else argparse.HelpFormatter)
        if action is not None:
            added.set_defaults(action=action)
        if general:
            _add_general(added)
        if queue == QUEUE:
            added.add_argument("-q", "--queue", dest="queue", metavar="QUEUE",
                               default=QUEUE_DEFAULT, type=kinds.queue,
                               help=f"name of the queue (default: {QUEUE_DEFAULT})")
        elif queue == QUEUE_NEEDED:
            added.add_argument("-q", "--queue", dest="queue", metavar="QUEUE", required=True,
                               type=kinds.queue, help="name of the queue")
        return added

    add_queue_commands(command)
    add_kv_commands(command)
    log = command("log", actions.log,
                  "print the leader's committed log: index.offset term command, a line each")
    request_log = command("request_log", actions.log, "print the leader's log for people: with the "
                          "results of commands, and memberships as changes. With --json as log")
    for added, for_people in ((log, False), (request_log, True)):
        added.set_defaults(for_people=for_people)
        added.add_argument("--from", dest="first", metavar="INDEX", type=kinds.positive, default=1,
                           help="begin at this index (default: the first that is still held)")
        added.add_argument("--limit", metavar="COUNT", type=kinds.positive,
                           help="at most this many entries")
        added.add_argument("--local", metavar="ADDRESS", type=kinds.node_address,
                           help="the log that this node knows, whoever leads")
    watchactions.add_commands(command)
    _add_cluster_commands(command)
    if general:
        workaction.add_command(command, QUEUE)
        zattactions.add_command(command)
        command("help", None, "list the commands, or explain one").add_argument(
            "topic", metavar="COMMAND", nargs="*", help="for example enqueue, kv put or node")
        from raftnet.cli import completionscripts   # which asks this module
        completionscripts.add_arguments(command(
            "completion", completionscripts.tell, "print a script that makes Tab know the "
            "commands, their options, and the queues, keys and nodes that there are. In ~/.bashrc: "
            f"source <({PROGRAM} completion bash)"))


def _add_cluster_commands(command) -> None:
    """Those about the cluster itself; `command` makes the parser of one."""
    status = command("status", memberactions.status, "ask each node for its role, term and indexes")
    status.add_argument("address", metavar="ADDRESS", nargs="*", type=kinds.node_address,
                        help="these nodes alone (default: the servers and all members)")
    statsactions.add_command(command)
    members = command("members", memberactions.members, "print who belongs to the cluster, as the "
                      "leader sees it; with --set: change it, one step after the other. Columns "
                      "that do not fit the terminal are left out; a pipe and --json get all")
    members.add_argument("--set", metavar="ADDRESS,...", type=kinds.member_list,
                         help="make exactly these nodes the members, all of them voters, and wait "
                         "until it is done; the leader goes on by itself, also after a fail-over. "
                         "Nodes that are no members yet must run, and be empty")
    add = command("add", memberactions.add, "add a node and wait until it is a voter. It "
                  f"must run, and be empty: {NODE_COMMAND} ADDRESS --join LEADER starts one that "
                  "joins by itself")
    add.add_argument("address", metavar="ADDRESS", type=kinds.node_address,
                     help="where it runs, host:port")
    add.add_argument("--learner", action="store_true", help="as a permanent learner: it receives "
                     "everything and has no vote (start it without --join)")
    for waiting in (members, add):
        waiting.add_argument("--no-wait", action="store_true",
                             help="return at once; the change goes on by itself")
    remove = command("remove", memberactions.remove, "remove a member for ever; its process runs "
                     "until you stop it")
    remove.add_argument("member", metavar="ADDRESS|NODE_ID", type=kinds.member,
                        help="host:port, or the 16 hexadecimal digits that members shows")
    remove = command("remove_server_from_list", memberactions.remove, "other words for remove; "
                     "ADDRESS may be two words, host and port")
    remove.add_argument("member", metavar="ADDRESS", nargs="+", action=_MemberInWords,
                        help="host:port, or host port")
    transfer = command("transfer", memberactions.transfer, "hand the leadership over to a voter")
    transfer.add_argument("address", metavar="ADDRESS", type=kinds.node_address,
                          help="the new leader")
    _add_snapshot_commands(command)
    command("why", memberactions.why, "ask all nodes what is wrong and what "
            "to do: a finding a line, the most important first. Exit status: 0 "
            "all is well, 1 something is wrong, 4 no node answers")


def _add_snapshot_commands(command) -> None:
    snapshot = command("snapshot", memberactions.snapshot, "make a snapshot of everything "
                       "acknowledged so far; prints a line each. (Nodes make them by themselves, "
                       "whenever their logs have grown.) With addresses, one node after the other")
    snapshot.add_argument("address", metavar="ADDRESS", nargs="*", type=kinds.node_address,
                          help="these nodes, each of what it has applied (default: the leader)")
    backup = command("backup", memberactions.backup, "read a consistent snapshot of the running "
                     "cluster into a file: everything acknowledged so far. The time limit counts "
                     "from the last byte; it follows a change of leader by itself. Exit status 1 "
                     "where the file cannot be written: then there is none")
    backup.add_argument("path", metavar="FILE", type=kinds.file_name, help="must not exist; it is "
                        "written as FILE.partial beside it, and renamed when it is whole")
    backup.add_argument("--local", metavar="ADDRESS", type=kinds.node_address,
                        help="from this node, whoever leads: what it has applied, which may be "
                        "old. For when a majority is lost")
    backup.add_argument("--force", action="store_true", help="replace FILE where it exists")
