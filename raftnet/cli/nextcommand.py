"""The command to run next, ready to be copied: the typed command with changed options."""

import argparse
import os
import shlex

from raftnet import CLIENT_COMMAND, IS_CHECKOUT
from raftnet.input.quoting import shell_word
from raftnet.security.credentials import is_url

PROGRAM = f"python3 {CLIENT_COMMAND}" if IS_CHECKOUT else CLIENT_COMMAND


def command_again(arguments: argparse.Namespace, options: dict[str, str | None]) -> str:
    """Return the typed command with `options` replaced; a value of None removes the option.

    `arguments.typed` holds the words that the user has typed. The result starts with the program's
    name, except at the interactive prompt (`arguments.at_prompt`).
    """
    words = list(getattr(arguments, "typed", []))
    options_end = len(words)
    if "--" in words:
        options_end = words.index("--")

    new_words: list[str] = []
    old_words = iter(words[:options_end])
    for word in old_words:
        if not any(_is_option(word, option) for option in options):
            new_words.append(word)
            continue
        # Drop the old option and its value. The value is the next word, except in forms such as
        # --count=5 and -n5.
        if "=" not in word and (word.startswith("--") or len(word) == 2):
            next(old_words, None)
    for option, value in options.items():
        if value is not None:
            new_words += [option, value]
    new_words += words[options_end:]

    command = " ".join(map(_quote, new_words))
    if getattr(arguments, "at_prompt", False):
        return command
    return f"{PROGRAM} {command}"


def _quote(word: str) -> str:
    """Quote a word for the shell.

    A raftnet:// URL contains a secret access token, and must not be printed. If an environment
    variable holds the URL, "$NAME" takes its place. Otherwise the placeholder SAME-URL does.
    """
    url_start = word.lower().find("raftnet://")
    if url_start < 0 or not is_url(word[url_start:]):
        if word.isprintable():
            return shlex.quote(word)
        return shell_word(word)  # also escapes the unprintable characters

    url = word[url_start:]
    prefix = word[:url_start]  # such as --servers=
    if prefix:
        prefix = shlex.quote(prefix)
    for name, value in os.environ.items():
        if value == url and name.isidentifier():
            return f'{prefix}"${name}"'
    return prefix + "SAME-URL"


def _is_option(word: str, option: str) -> bool:
    """Return whether argparse reads the word as this option, even abbreviated or with a value."""
    name = word.partition("=")[0]
    if option.startswith("--"):  # any start of its name counts, but not -- alone
        return len(name) > 2 and name.startswith("--") and option.startswith(name)
    return word.startswith(option) and not word.startswith("--")  # as in -n or -n5
