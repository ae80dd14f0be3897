"""The text of `help COMMAND`, for the command line and the prompt."""

import argparse
import os
import sys

import raftnet
from raftnet.cli import parsers
from raftnet.cli.editing import completion
from raftnet.input.suggestions import did_you_mean

OTHER_WORDS = "words"       # help words
PROGRAMS = ("cluster", "node", "web")
_RUN_PROGRAM = ("import sys; sys.path.append(sys.argv.pop(1)); "
                "from raftnet.__main__ import main; main()")


def explain(parser: argparse.ArgumentParser, topic: list[str]) -> str:
    """Return the help of the command that `topic` names; raise ValueError if there is none."""
    if topic == [OTHER_WORDS]:
        return f"{parsers.OTHER_WORDS}\n"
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
