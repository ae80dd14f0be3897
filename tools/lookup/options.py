"""The options of the commands that run for long, and of `configure`, as their --help has them."""

import argparse

import raftnet.localcluster.command
import raftnet.server.command
import raftnet.web.command
from raftnet.cli import parsers
from tools.lookup import markdown

_UNLISTED = {"--help", "--version"}


def part(name: str, _previous: str) -> str:
    """Return the arguments of the command with that name, or the options that are "common"."""
    common = _arguments(parsers.build_parser())
    if name == "common":
        return "".join(map(_item, common))
    if name in ("work", "configure"):
        parser = parsers.commands_of(parsers.build_parser())[name]
        shared = [action.option_strings for action in common]
        own = [action for action in _arguments(parser) if action.option_strings not in shared]
        return "".join(map(_item, own))
    programs = {
        "cluster": raftnet.localcluster.command._parser,
        "node": raftnet.server.command._parser,
        "web": raftnet.web.command._parser,
    }
    return "".join(map(_item, _arguments(programs[name]())))


def _arguments(parser: argparse.ArgumentParser) -> list[argparse.Action]:
    """Return the arguments that the parser's help shows. argparse has no public list of them."""
    return [
        action
        for action in parser._actions
        if action.help != argparse.SUPPRESS and _UNLISTED.isdisjoint(action.option_strings)
    ]


def _item(action: argparse.Action) -> str:
    usage = f"{', '.join(action.option_strings)} {_value(action)}".strip()
    text = (action.help or "") % {"default": action.default}
    text = text.replace("$", r"\$")  # or GitHub would see a formula between two variables
    return markdown.item(usage, f"{text[0].upper()}{text[1:]}.")


def _value(action: argparse.Action) -> str:
    """Return what follows the option's name, such as `FILE` or `yes|no`."""
    if action.metavar:
        return str(action.metavar)
    return "|".join(action.choices or ())
