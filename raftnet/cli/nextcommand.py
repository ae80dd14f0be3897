"""The command to run next, ready to be copied: the typed command with changed options."""

import argparse
import shlex

from raftnet import CLIENT_COMMAND, IS_CHECKOUT

PROGRAM = f"python3 {CLIENT_COMMAND}" if IS_CHECKOUT else CLIENT_COMMAND


def command_again(arguments: argparse.Namespace, options: dict[str, str | None]) -> str:
    """Return the typed command with `options` replaced; a value of None removes the option.
    `arguments.typed` holds the words from the command line, or from the prompt (`at_prompt`)."""
    words = list(getattr(arguments, "typed", []))
    end = words.index("--") if "--" in words else len(words)
    kept: list[str] = []
    left = iter(words[:end])
    for word in left:
        if any(_is_option(word, option) for option in options):
            if "=" not in word and (word.startswith("--") or len(word) == 2):
                next(left, None)            # its value
        else:
            kept.append(word)
    given = [text for option, value in options.items() if value is not None
             for text in (option, value)]
    text = shlex.join([*kept, *given, *words[end:]])
    return text if getattr(arguments, "at_prompt", False) else f"{PROGRAM} {text}"


def _is_option(word: str, option: str) -> bool:
    """Return whether argparse reads the word as this option, even abbreviated or with a value."""
    name = word.partition("=")[0]
    if option.startswith("--"):
        return len(name) > 2 and name.startswith("--") and option.startswith(name)
    return word.startswith(option) and not word.startswith("--")
