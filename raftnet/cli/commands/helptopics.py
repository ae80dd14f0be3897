"""The `help` command. It needs no client, so commandline.py and shell.py call `explain`."""

import argparse
import os
import sys

import raftnet
from raftnet.cli.commands import Commands, Section, argument
from raftnet.cli.editing import completion
from raftnet.input.suggestions import did_you_mean

COMMANDS = Commands()
OTHER_WORDS = """\
other words for:
  execute enqueue 1                enqueue 1; so with every command
  queue("1") -> queue("2")         enqueue 1, then enqueue 2; a real arrow does
                                   as well (a shell needs single quotes around)
  remove_server_from_list IP PORT  remove IP:PORT

for those who come from zatt:
  zatt import DIRECTORY            copy what a node of it has kept"""
PROGRAMS = ("cluster", "node", "web")
INSTALLED_PROGRAMS = () if raftnet.IS_CHECKOUT else PROGRAMS
_RUN_PROGRAM = ("import sys; sys.path.append(sys.argv.pop(1)); "
                "from raftnet.__main__ import main; main()")

COMMANDS.add(
    "help", (Section.SHELL, 2, "explain a command"), "list the commands, or explain one",
    argument("topic", metavar="COMMAND", nargs="*", help="for example enqueue, kv put or node"),
    at_prompt=False)


def explain(parser: argparse.ArgumentParser, topic: list[str]) -> str:
    """Return the help of the command that `topic` names; raise ValueError if there is none."""
    if topic == ["words"]:
        return f"{OTHER_WORDS}\n"
    if topic and topic[0] in PROGRAMS:
        return _program_help(topic[0])
    for place, word in enumerate(topic):
        commands = completion.subcommands(parser)
        if commands is None:        # the remaining words are arguments
            break
        if word not in commands and place:
            raise ValueError(f"{word!r} is not a word of {topic[place - 1]}" + (
                did_you_mean(word, commands) or f"; there are {', '.join(commands)}"))
        if word not in commands:
            like = did_you_mean(word, [*commands, *PROGRAMS])
            raise ValueError(f"{word!r} is not a command{like or '; help lists them'}")
        parser = commands[word]
    return parser.format_help().replace("usage:  ", "usage: ", 1)       # the prompt has no name


def _program_help(name: str) -> str:
    """Ask the program itself, because the client does not import the server's code."""
    import subprocess  # slow to load, seldom needed
    root = os.path.dirname(os.path.dirname(os.path.abspath(raftnet.__file__)))
    done = subprocess.run([sys.executable, "-P", "-c", _RUN_PROGRAM, root, name, "--help"],
                          stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if done.returncode:             # for example a node on Windows
        raise ValueError(done.stderr.strip())
    return done.stdout
