"""The layout of a command's help: a short usage line, wrapped paragraphs, and examples."""

import argparse
from collections.abc import Iterable
from typing import Any

from raftnet.cli.commands import Command

_ANY_OPTION = argparse.Action(["OPTION..."], "", nargs=0)  # shown as [OPTION...]


class HelpFormatter(argparse.HelpFormatter):
    """A formatter that wraps each paragraph, unless the paragraph has line breaks of its own."""

    def add_usage(
        self,
        usage: str | None,
        actions: Iterable[argparse.Action],
        groups: Any,
        prefix: str | None = None,
    ) -> None:
        """Name only the arguments and the required options; the other options are listed below."""
        actions = list(actions)
        needed = [action for action in actions if action.required or not action.option_strings]
        super().add_usage(
            usage, needed if needed == actions else [_ANY_OPTION, *needed], [], prefix
        )

    def _split_lines(self, text: str, width: int) -> list[str]:
        import textwrap  # only help needs it

        return textwrap.wrap(text, width, break_on_hyphens=False)  # keeps --if-absent whole

    def _fill_text(self, text: str, width: int, indent: str) -> str:
        return "\n\n".join(
            part if "\n" in part else "\n".join(self._split_lines(part, width))
            for part in text.split("\n\n")
        )


def first_sentence(command: Command) -> str:
    """Return the first sentence of the description, in the style of an option's help."""
    text = command.description.replace("\n", " ").partition(". ")[0].removesuffix(".")
    return text[0].lower() + text[1:]


def epilog(command: Command, program: str | None) -> str | None:
    """Return the text below the options. `program` starts each example; it is empty at the prompt,
    which cannot redirect stdin, and None if no examples are wanted."""
    lines = [
        f"  {program} {example}" if program else f"  {example}"
        for example in command.examples
        if program or (program is not None and " < " not in example)
    ]
    examples = "\n".join(["examples:", *lines]) if lines else None
    return "\n\n".join(filter(None, (command.epilog, examples))) or None
