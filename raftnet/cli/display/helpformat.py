"""The layout of a command's help: a short usage line, wrapped paragraphs, and examples."""

import argparse
import os
from collections.abc import Iterable
from typing import Any

from raftnet.cli.commands import Command

_ANY_OPTION = argparse.Action(["OPTION..."], "", nargs=0)  # shown as [OPTION...]
_COLUMNS = 80  # if the terminal's width is unknown
_MARGIN = 2  # as in argparse


def _width() -> int:
    """Return the width of the help. To find it, argparse would import shutil and every compression
    module, even if it prints no help."""
    columns = os.environ.get("COLUMNS", "")
    if columns.isdecimal() and int(columns) > 0:
        return int(columns) - _MARGIN
    try:
        return (os.get_terminal_size().columns or _COLUMNS) - _MARGIN
    except OSError:
        return _COLUMNS - _MARGIN


def main_formatter(prog: str) -> argparse.HelpFormatter:
    """Return the formatter of the main parser, which keeps the line breaks of its texts."""
    return argparse.RawDescriptionHelpFormatter(prog, width=_width())


class HelpFormatter(argparse.HelpFormatter):
    """A formatter that wraps each paragraph, unless the paragraph has line breaks of its own."""

    def __init__(self, prog: str) -> None:
        super().__init__(prog, width=_width())

    def add_usage(
        self,
        usage: str | None,
        actions: Iterable[argparse.Action],
        groups: Any,
        prefix: str | None = None,
    ) -> None:
        """Add a usage line that names only the positional arguments and the required options.

        One [OPTION...] stands for all other options.
        """
        actions = list(actions)
        named = [action for action in actions if action.required or not action.option_strings]
        if named != actions:
            named = [_ANY_OPTION, *named]
        super().add_usage(usage, named, [], prefix)

    def _split_lines(self, text: str, width: int) -> list[str]:
        import textwrap  # only help needs it

        return textwrap.wrap(text, width, break_on_hyphens=False)  # keeps --if-absent whole

    def _fill_text(self, text: str, width: int, indent: str) -> str:
        """Wrap each paragraph of the text that has no line breaks of its own."""
        paragraphs = []
        for paragraph in text.split("\n\n"):
            if "\n" not in paragraph:
                paragraph = "\n".join(self._split_lines(paragraph, width))
            paragraphs.append(paragraph)
        return "\n\n".join(paragraphs)


def first_sentence(command: Command) -> str:
    """Return the first sentence of the description, in the style of an option's help."""
    text = command.description.replace("\n", " ").partition(". ")[0].removesuffix(".")
    return text[0].lower() + text[1:]


def epilog(command: Command, program: str | None) -> str | None:
    """Return the help text below the options, with the examples, or None if there is none.

    `program` is the program's name, which starts each example. It is "" at the interactive prompt,
    where commands are typed without it, and None if no examples are wanted.
    """
    examples = []
    if program:
        examples = [f"  {program} {example}" for example in command.examples]
    elif program is not None:  # the prompt cannot redirect stdin
        examples = [f"  {example}" for example in command.examples if " < " not in example]
    paragraphs = []
    if command.epilog:
        paragraphs.append(command.epilog)
    if examples:
        paragraphs.append("\n".join(["examples:", *examples]))
    return "\n\n".join(paragraphs) or None
