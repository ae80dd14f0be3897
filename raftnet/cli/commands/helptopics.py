"""The `help` command. It needs no client, so commandline.py and shell.py call `explain`."""

import argparse
import os
import sys
from collections.abc import Collection

import raftnet
from raftnet.cli.commands import PROGRAMS, Commands, Section, argument
from raftnet.cli.editing import completion, unknownwords
from raftnet.cli.nextcommand import PROGRAM

COMMANDS = Commands()
COMPAT, ALL = "compat", "all"  # topics that are not commands
TOPICS = (ALL, COMPAT, *PROGRAMS)  # all that no parser knows
_COMPAT_ALIAS = "words"
_COMPAT_TEXT = """\
These spellings are accepted for compatibility:

  execute enqueue 1                same as `enqueue 1`; works for any command
  execute("enqueue", "1")          same as `enqueue 1`
  queue("1") -> queue("2")         same as `enqueue 1`, then `enqueue 2`
  remove_server_from_list IP PORT  same as `remove IP:PORT`

The arrow -> can also be the Unicode arrow (U+2192). In a shell, put single
quotes around the whole chain of calls.

To migrate from zatt, a replicated dictionary for Python:

  zatt import DIRECTORY            copy a zatt node's data into the cluster
"""
_RUN_PROGRAM = (
    "import sys; sys.path.append(sys.argv.pop(1)); from raftnet.__main__ import main; main()"
)

COMMANDS.add(
    "help",
    (Section.SHELL, 2, "show the help for a command"),
    "Show the help for a command, or list the commands.",
    argument(
        "topic",
        metavar="COMMAND",
        nargs="*",
        help="a command such as enqueue, kv put or "
        "node; all for every command, the common options and the exit statuses; or compat "
        "for alternative spellings (default: list the everyday commands)",
    ),
    at_prompt=False,
)


def explain(
    parser: argparse.ArgumentParser, topic: list[str], in_shell_only: Collection[str] = ()
) -> str:
    """Return the help of the command that `topic` names; raise ValueError if there is none. The
    caller answers `help all`. The prompt passes the commands that it lacks as `in_shell_only`."""
    if topic[:1] in ([COMPAT], [_COMPAT_ALIAS]):
        return _COMPAT_TEXT
    if topic and topic[0] in PROGRAMS:
        return _program_help(topic[0])
    for place, word in enumerate(topic):
        commands = completion.subcommands(parser)
        if commands is None:  # the remaining words are arguments
            break
        if word not in commands and place:
            raise ValueError(unknownwords.not_a_subcommand(topic[place - 1], word, commands))
        if word in in_shell_only and not place:
            raise ValueError(shell_only(word))
        if word not in commands:
            raise ValueError(
                unknownwords.not_a_command(
                    word, [*commands, *in_shell_only, *TOPICS], at_prompt=bool(in_shell_only)
                )
            )
        parser = commands[word]
    return parser.format_help().replace("usage:  ", "usage: ", 1)  # the prompt has no name


def shell_only(name: str) -> str:
    """Return the error for a command that the prompt does not have."""
    return f"{name} does not work at the prompt; run it from your shell, as `{PROGRAM} {name}`"


def _program_help(name: str) -> str:
    """Ask the program itself, because the client does not import the server's code."""
    import subprocess  # slow to load, seldom needed

    root = os.path.dirname(os.path.dirname(os.path.abspath(raftnet.__file__)))
    done = subprocess.run(
        [sys.executable, "-P", "-c", _RUN_PROGRAM, root, name, "--help"],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:  # for example a node on Windows
        raise ValueError(done.stderr.strip())
    return done.stdout
