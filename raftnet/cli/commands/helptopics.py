"""The `help` command. It needs no client, so its callers use `explain` directly.

The *prompt* is raftnet's interactive mode. It lacks some commands, which work only in the system's
shell. PROGRAMS are the servers (cluster, node and web), which have their own parsers.
"""

import argparse
import os
import sys
from collections.abc import Collection

import raftnet
from raftnet.cli.commands import PROGRAMS, Commands, Section, argument
from raftnet.cli.editing import completion, unknownwords
from raftnet.cli.nextcommand import PROGRAM

COMMANDS = Commands()
# Two topics that are not commands.
COMPAT = "compat"
ALL = "all"
TOPICS = (ALL, COMPAT, *PROGRAMS)  # the help topics that no parser knows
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
    """Return the help of the command that the words of `topic` name, such as ["kv", "put"].

    Raise ValueError if there is no such command. The caller handles `help all` itself. At the
    prompt, `in_shell_only` has the commands that are unavailable there. Otherwise it is empty.
    """
    if topic[:1] in ([COMPAT], [_COMPAT_ALIAS]):  # `help compat` lists alternative spellings
        return _COMPAT_TEXT
    if topic and topic[0] in PROGRAMS:
        return _program_help(topic[0])
    # Descend from the main parser to that of the command, and then to that of the subcommand.
    for index, word in enumerate(topic):
        commands = completion.subcommands(parser)
        if commands is None:  # the remaining words are arguments
            break
        if index > 0 and word not in commands:
            raise ValueError(unknownwords.not_a_subcommand(topic[index - 1], word, commands))
        if index == 0 and word in in_shell_only:
            raise ValueError(shell_only(word))
        if word not in commands:
            valid_words = [*commands, *in_shell_only, *TOPICS]
            raise ValueError(
                unknownwords.not_a_command(word, valid_words, at_prompt=bool(in_shell_only))
            )
        parser = commands[word]
    # At the prompt the program's name is empty, which leaves two spaces in the usage line.
    return parser.format_help().replace("usage:  ", "usage: ", 1)


def shell_only(name: str) -> str:
    """Return the error for a command that the prompt does not have."""
    return f"{name} does not work at the prompt; run it from your shell, as `{PROGRAM} {name}`"


def _program_help(name: str) -> str:
    """Run `raftnet NAME --help` for one of PROGRAMS, and return its output.

    This takes a subprocess, because the client does not import the server's code.
    """
    import subprocess  # slow to load, seldom needed

    # _RUN_PROGRAM adds this folder to the import path, and then calls raftnet's `main`.
    root = os.path.dirname(os.path.dirname(os.path.abspath(raftnet.__file__)))
    process = subprocess.run(
        [sys.executable, "-P", "-c", _RUN_PROGRAM, root, name, "--help"],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    if process.returncode:  # for example a node on Windows
        raise ValueError(process.stderr.strip())
    return process.stdout
