"""Corrects the words of a command line that was copied from a web page or a chat.

    –q jobs             a long dash         -q jobs
    -queue jobs         a missing dash      --queue jobs
    --wait 10 s         an extra space      --wait 10s
    -s a:1, b:2         an extra space      -s a:1,b:2

A word is corrected to an option only if the program has that option. If the command's arguments
may be any text (`takes_text`), a long dash may be part of a text, so it is refused instead of
corrected. Words after -- are never changed.

`names` maps each of the program's options to its metavar, such as "TIME", and each command or flag
to "". Copied text may contain *no-break spaces*, at which a shell does not split words.
"""

import argparse
import re
from collections.abc import Callable

from raftnet.errors import MalformedError
from raftnet.input.addresses import INVISIBLE, is_address
from raftnet.input.quantities import SIZE_UNITS, TIME_UNITS
from raftnet.input.quoting import shortened

LONG_DASHES = "‐‑‒–—―−﹣－"
# The metavars of the options that take a number with a unit.
TIME = "TIME"
SIZE = "SIZE"
ADDRESSES = ",..."  # the end of the metavar of an option that takes several addresses
_UNITS = {TIME: TIME_UNITS, SIZE: SIZE_UNITS}
_NO_BREAK = "\u00a0"  # a no-break space, at which a shell does not split words

Names = dict[str, str]  # maps each option to its metavar, and each command or flag to ""


def names_of(parser: argparse.ArgumentParser) -> Names:
    """Return all options and commands of a parser and its subparsers."""
    names: Names = {}
    for action in parser._actions:  # argparse offers no public way to list them
        metavar = str(action.metavar or "")
        names |= dict.fromkeys(action.option_strings, metavar)
        if isinstance(action, argparse._SubParsersAction):
            for command, subparser in action.choices.items():
                names[command] = ""
                if isinstance(subparser, argparse.ArgumentParser):
                    names |= names_of(subparser)
    return names


def meant_words(
    words: list[str], known: Callable[[], Names], takes_text: bool = False
) -> list[str]:
    """Return the words of a command line, with the mistakes that copying causes corrected.

    `known` returns the program's options and commands. It is called only if a word looks doubtful,
    which is rare; otherwise `words` itself is returned. With `takes_text`, raise MalformedError for
    an option with a long dash, because it might be a text.
    """
    end = len(words)
    if "--" in words:
        end = words.index("--")
    typed = words[:end]
    following_words = [*typed[1:], ""]
    if not any(map(_is_doubtful, typed, following_words)):
        return words

    names = known()
    groups: list[list[str]] = []  # for each word of the result, the pieces to be joined
    for index, typed_word in enumerate(typed):
        for piece in _corrected(typed_word, names, takes_text, is_first=index == 0):
            if _continues_value(groups, piece, names, takes_text):
                groups[-1].append(piece)
            else:
                groups.append([piece])
    return [*map("".join, groups), *words[end:]]


def _is_doubtful(word: str, following: str) -> bool:
    """Return whether the word may need a correction. This quick test needs no parser.

    `following` is the next word, or "".
    """
    if not word.isascii():  # perhaps an option with a long dash or an invisible character
        return word[0] in LONG_DASHES + INVISIBLE + "-" or _NO_BREAK in word
    if word[:1] == "-":
        return len(word) > 2 and word[1].isalpha()  # perhaps a long option with one dash
    if word[-1:].isdigit() and following.lower() in TIME_UNITS | SIZE_UNITS:
        return True  # a number that is apart from its unit
    return word[-1:] == "," or following[:1] == ","  # a list with a space in it


def _corrected(word: str, names: Names, takes_text: bool, is_first: bool) -> list[str]:
    """Return the word with the right dashes, if it names an option; otherwise unchanged.

    The result is a list, because a word is also split at no-break spaces. For example, `-q jobs`
    with such a space arrives as one word, and becomes two. This applies only if the word starts
    with an option, or if it is the first of the line (`is_first`) and starts with a command.
    """
    visible = word.strip(INVISIBLE)
    without_dashes = visible.lstrip("-" + LONG_DASHES)
    if without_dashes == visible:  # not an option
        parts = visible.split(_NO_BREAK)
        if is_first and parts[0] in names:
            return parts
        return [word]

    name = re.split(f"[={_NO_BREAK}]", without_dashes)[0]
    dashes = "-" * min(len(name), 2)  # one for a single letter, and two for a longer name
    option = dashes + name
    if option not in names:
        return [word]
    if takes_text and visible[0] in LONG_DASHES:
        quoted = shortened(visible)
        raise MalformedError(
            f"{quoted} starts with a long dash, probably copied from a web page; "
            f"type {option} (if it is meant as text, put it after --, as in: -- "
            f"{quoted})"
        )
    after_name = without_dashes[len(name) :]
    if after_name.startswith(_NO_BREAK):
        return [option, *after_name[1:].split(_NO_BREAK)]
    return [option + after_name]


def _continues_value(groups: list[list[str]], word: str, names: Names, takes_text: bool) -> bool:
    """Return whether the word is the rest of an option's value, like the `s` in `--wait 10 s`.

    `groups` has the earlier words, each as a list of pieces that will be joined. In the example,
    it ends with ["--wait"], ["10"].
    """
    if len(groups) < 2:
        return False
    option_pieces, value_pieces = groups[-2:]
    metavar = names.get(option_pieces[0], "")
    if not metavar:  # not an option that takes a value
        return False
    # A list of addresses may be long, and only the last address matters. The last three pieces
    # include it, even if commas were typed as words of their own.
    value = "".join(value_pieces[-3:])
    if metavar.endswith(ADDRESSES) and _continues_addresses(value, word):
        return True
    # If the command takes any text, a word such as `s` may be a message and not a unit.
    return not takes_text and _is_unit_of(value, word, metavar)


def _is_unit_of(value: str, word: str, metavar: str) -> bool:
    """Return whether `value` is a number and `word` its unit, as in `--wait 10 s`."""
    is_unit = word.lower() in _UNITS.get(metavar, ())
    return is_unit and re.fullmatch(r"[\d.,]+", value) is not None


def _continues_addresses(value: str, word: str) -> bool:
    """Return whether `word` continues the list of addresses in `value`, as in `-s a:1, b:2`."""
    if not (value.endswith(",") or word.startswith(",")):
        return False
    previous_address = value.rstrip(",").rpartition(",")[2]
    next_address = word.strip(",").partition(",")[0]
    return is_address(previous_address) and (word == "," or is_address(next_address))
