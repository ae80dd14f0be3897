"""The parsers of mqclient's command line; the prompt and the tools use them too."""

import argparse
import functools

from raftnet import CLIENT_COMMAND, CLIENT_NAME, IS_CHECKOUT, VERSION, manual
from raftnet.cli import arguments as kinds
from raftnet.cli.commands import PROGRAMS, catalog
from raftnet.cli.display import helpformat
from raftnet.cli.editing import completion, typos, unknownwords
from raftnet.cli.exitstatus import WRONG_ARGUMENTS
from raftnet.cli.nextcommand import PROGRAM
from raftnet.cli.terminal.text import one_line
from raftnet.client.core.endpoint import (SECRET_VARIABLE, SERVERS_DEFAULT, SERVERS_VARIABLE,
                                          URL_VARIABLE)
from raftnet.input.quoting import shortened, shown
from raftnet.input.redaction import hide_tokens
from raftnet.input.repeats import MESSAGE_MAX, RepeatWarningParser
from raftnet.input.suggestions import did_you_mean

_INTRODUCTION = "raftnet is a replicated message queue, key-value store and task queue."
# All options are named, in argparse's layout, because tools look for them in --help.
_SHORT_HELP_END = f"""\
options:
  -s, --servers ADDRESS,...  the cluster's nodes (default: the local cluster)
  --secret FILE, --timeout TIME, --json, --no-redirect, --version, -h, --help

`{PROGRAM} help all` shows the other commands, and explains the
options. `{PROGRAM} help COMMAND` explains one command.
Without a command, you get an interactive prompt.
The manual starts with tutorial.md, in this folder:
{manual.FOLDER}
"""
_COMPATIBILITY = f"""\
compatibility (see `help compat`):
  zatt import              copy a zatt node's data into the cluster
  remove_server_from_list  another spelling of remove

To run a node with the command line of zatt's server, use the separate program
`{"python3 -m raftnet.zatt.zattd" if IS_CHECKOUT else "zattd"}`."""
_EPILOG = """\
A TIME is a duration such as 10s, 5m, 1h30m or 250ms. A SIZE is a size such as
64M or 1.5G. A number without a unit means seconds or bytes.

exit status:
  0  success
  1  the request was refused; the reason is on stderr
  2  invalid arguments
  3  nothing was found, for example in an empty queue
  4  timeout; stderr shows whether the outcome is known, and how to resume"""


class CommandParser(RepeatWarningParser):
    """Says what a wrong word is like; and how a text that begins with - is given, where one was
    taken for an option."""

    _words: list[str] = []
    _warnings: tuple[str, ...] = ()
    is_main = False         # the parser of the whole command line, not of a command or the prompt

    def format_help(self) -> str:
        """Return the help; the main parser's has only the everyday commands."""
        if not self.is_main:
            return super().format_help()
        everyday = catalog.everyday_overview(catalog.EVERYDAY)
        return f"{self.format_usage()}\n{_INTRODUCTION}\n\n{everyday}\n\n{_SHORT_HELP_END}"

    def format_full_help(self) -> str:
        """Return the text of `help all`. It is built only now, because it loads every command."""
        self.description = "\n\n".join([
            f"{_INTRODUCTION}\n`{PROGRAM} help COMMAND` explains one command.",
            catalog.overview([*PROGRAMS, *commands_of(self)]), _COMPATIBILITY])
        return super().format_help()

    def warn(self, text: str) -> None:
        """Keep a warning for `take_warnings`."""
        self._warnings += (text,)

    def take_warnings(self) -> list[str]:
        """Return each new warning once, even if several commands of one line caused it."""
        found, self._warnings = self._warnings, ()
        return list(dict.fromkeys(found))

    def parse_known_args(self, args=None, namespace=None):
        """Parse the words, except for those of a command to run."""
        self._words = list(args or [])
        command = self.get_default("command")
        if command is None or not command.takes_command:
            return super().parse_known_args(args, namespace)
        end = self._words.index("--") if "--" in self._words else len(self._words)
        own, words = self._words[:end], self._words[end + 1:]
        asks_help = any(word == "-h" or len(word) > 2 and "--help".startswith(word) for word in own)
        if not (own and words and words[0] or asks_help):
            self.exit(WRONG_ARGUMENTS, f"{CLIENT_NAME}: expected a name, then -- and the command "
                      f"to run, as in: {PROGRAM} {command.examples[0]}\n")
        parsed, unknown = super().parse_known_args(own, namespace)
        parsed.words = words
        return parsed, unknown

    def error(self, message: str):
        """Ends the process with status 2."""
        message = shortened(message, MESSAGE_MAX)
        words = self._words[:self._words.index("--")] if "--" in self._words else self._words
        taken = [word for word in words if len(word) > 1 and word.startswith("-")
                 and (word in message if "unrecognized" in message
                      else word not in self._option_string_actions)]
        like = self._like_an_option(message) if "unrecognized" in message else ""
        if taken and typos.takes_text([*self.prog.split(), *words]) and (
                "required: " in message or "unrecognized" in message):
            message += (f"{like} (to pass text that starts with -, put it after --: -- "
                        f"{shortened(taken[0])})")
        else:
            message += like or typos.hint(message, [*self.prog.split(" ")[1:], *words])
        if self.prog[:1] in ("", " "):      # at the prompt
            self.exit(WRONG_ARGUMENTS, f"{CLIENT_NAME}: {one_line(hide_tokens(message))}; see "
                      f"`help {self.prog.strip() or 'COMMAND'}`\n")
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
        if action.metavar == "COMMAND" and value in PROGRAMS:
            raise argparse.ArgumentError(None, f"{value} has options of its own, which must follow "
                                         f"its name: run `{PROGRAM} {value} [OPTION...]`")
        if action.metavar == "COMMAND":
            raise argparse.ArgumentError(None, unknownwords.not_a_command(
                str(value), [*action.choices, *PROGRAMS], at_prompt=not self.prog))
        if isinstance(action, argparse._SubParsersAction):
            raise argparse.ArgumentError(None, unknownwords.not_a_subcommand(
                self.prog.split()[-1], str(value), action.choices))
        raise argparse.ArgumentError(action, f"expected one of {', '.join(action.choices)}, got "
                                     f"{shown(value)}{did_you_mean(str(value), action.choices)}")


class _UnnamedParser:
    """In the place of a command's parser: it takes every argument, option and group, and keeps
    none."""

    def __init__(self, **_):
        pass

    def __getattr__(self, name: str):
        return lambda *_, **__: self


def build_parser(words: list[str] | None = None, listed: bool = False) -> CommandParser:
    """The whole command line. With `words`, only these can be parsed: the parser knows just the
    names of the other commands, and with `listed` their help lines, which completion needs."""
    parser = CommandParser(
        prog=CLIENT_COMMAND, formatter_class=helpformat.main_formatter, epilog=_EPILOG)
    _add_general(parser)
    parser.add_argument("--version", action="version", version=f"raftnet {VERSION}")
    parser.set_defaults(action=None, servers=None, timeout=None, json=False,
                        no_redirect=False, build_parser=build_parser)   # the last for `completion`
    add_commands(parser, general=True, words=words, listed=listed)
    parser.usage = "%(prog)s [OPTION...] COMMAND ..."      # not before: commands would repeat it
    parser.is_main = True
    return parser


def commands_of(parser: argparse.ArgumentParser) -> dict[str, argparse.ArgumentParser]:
    """Each command's parser, by its name."""
    return completion.subcommands(parser) or {}


def _add_general(parser: argparse.ArgumentParser) -> None:
    """The options that stand before or behind a command; the defaults are the main parser's."""
    group = parser.add_argument_group("common options")
    add = functools.partial(group.add_argument, default=argparse.SUPPRESS)
    add("-s", "--servers", dest="servers", metavar="ADDRESS,...", type=kinds.servers,
        help="nodes to connect to, each as host:port, or a raftnet:// URL (default: "
        f"${URL_VARIABLE}, then ${SERVERS_VARIABLE}, then {SERVERS_DEFAULT})")
    _add_secret(group, parser.prog)
    add("--timeout", metavar="TIME", type=kinds.duration,
        help="how long to wait for a reply, including retries (default: 30s; up to 2m on a slow "
        "network)")
    add("--json", action="store_true", help="print results as JSON")
    add("--no-redirect", action="store_true",
        help="contact only the first server; if it is not the leader, print its refusal and the "
        "leader's address")


def _add_secret(group, prog: str) -> None:
    """Add --secret. Each parser has its own `dest`, or a command's list would replace the one
    before the command's name."""
    group.add_argument(
        "--secret", dest=f"{completion.SECRET}{prog}", metavar="FILE", type=kinds.secret_file,
        action="append", default=argparse.SUPPRESS, help="connect with full rights (as root), "
        "using the cluster's secret file; while you rotate the secret, pass the option "
        f"twice, new file first (default: ${SECRET_VARIABLE}, unless ${URL_VARIABLE} is set)")


def secret_files(arguments: argparse.Namespace) -> list[str]:
    """Return the values of --secret, in the order in which they were typed."""
    return [path for name, paths in vars(arguments).items() if name.startswith(completion.SECRET)
            for path in paths]


def build_prompt_parser() -> CommandParser:
    """The commands alone, for a line of the prompt."""
    parser = CommandParser(prog="", add_help=False, usage=argparse.SUPPRESS)
    _add_secret(parser, parser.prog)
    add_commands(parser, required=True, with_secret=True)
    return parser


def add_commands(parser: argparse.ArgumentParser, required: bool = False, general: bool = False,
                 words: list[str] | None = None, with_secret: bool = False,
                 listed: bool = True) -> None:
    """Every command with its arguments; the parsed `action` performs it. `words`, `listed`: see
    `build_parser`. `with_secret` adds --secret, but no other general option."""
    def make_parser(prog: str, **options) -> argparse.ArgumentParser | _UnnamedParser:
        named = words is None or prog.split()[-1] in words
        return (type(parser) if named else _UnnamedParser)(prog=prog, **options)

    commands = parser.add_subparsers(
        metavar="COMMAND", title="commands", required=required, parser_class=make_parser,
        help=argparse.SUPPRESS if general else None)        # the description has them by groups

    within = {"": commands}
    program = PROGRAM if general else "" if with_secret else None       # in the examples
    loaded = catalog.load(None if listed else words)
    for whole_name in catalog.NAMES:
        parent, _, name = whole_name.rpartition(" ")
        command = loaded.get(whole_name)
        if command is None:
            if not parent:
                commands.add_parser(name)
            continue
        if not general and not command.at_prompt:
            continue
        line = {"help": helpformat.first_sentence(command)} if command.summary or parent else {}
        added = within[parent].add_parser(
            name, description=command.description, epilog=helpformat.epilog(command, program),
            usage="%(prog)s [OPTION...] NAME -- COMMAND..." if command.takes_command else None,
            formatter_class=helpformat.HelpFormatter, **line)
        added.set_defaults(command=command, action=command.action)
        if general:
            _add_general(added)
        elif with_secret:
            _add_secret(added, added.prog)
        for add_to in command.arguments:
            add_to(added)
        if name in catalog.PARENTS and not parent:      # its subcommands follow
            within[name] = added.add_subparsers(metavar="SUBCOMMAND", title="subcommands",
                                                required=command.action is None)
