"""The command to run next, ready to be copied: the typed command with changed options."""

import argparse
import os
import shlex

from raftnet import CLIENT_COMMAND, IS_CHECKOUT
from raftnet.input.shellwords import shell_word
from raftnet.security.credentials import is_url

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
                next(left, None)  # its value
        else:
            kept.append(word)
    given = [
        text for option, value in options.items() if value is not None for text in (option, value)
    ]
    text = " ".join(map(_quote, [*kept, *given, *words[end:]]))
    return text if getattr(arguments, "at_prompt", False) else f"{PROGRAM} {text}"


def _quote(word: str) -> str:
    """Quote a word for the shell. A URL has a token in it, so it is replaced: by a variable that
    has this value, or else by a placeholder."""
    start = word.lower().find("raftnet://")
    if start < 0 or not is_url(url := word[start:]):
        return shlex.quote(word) if word.isprintable() else shell_word(word)
    variables = (
        f'"${name}"' for name, value in os.environ.items() if value == url and name.isidentifier()
    )
    return (shlex.quote(word[:start]) if start else "") + next(variables, "SAME-URL")


def _is_option(word: str, option: str) -> bool:
    """Return whether argparse reads the word as this option, even abbreviated or with a value."""
    name = word.partition("=")[0]
    if option.startswith("--"):
        return len(name) > 2 and name.startswith("--") and option.startswith(name)
    return word.startswith(option) and not word.startswith("--")
