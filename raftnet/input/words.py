"""The words of a command line as they are copied from web pages and chats, into those that were
meant.

    –q jobs             a long dash         -q jobs
    -queue jobs         a dash too few      --queue jobs
    --wait 10 s         a blank too many    --wait 10s
    -s a:1, b:2         the same            -s a:1,b:2

Rules: only what the program has as an option is one. Where words may be texts (`takes_text`), a
long dash may belong to one, and is refused. Words behind -- mean what they say.
"""

import argparse
import re
from collections.abc import Callable

from raftnet.errors import MalformedError
from raftnet.input.addresses import INVISIBLE, is_address
from raftnet.input.quantities import SIZE_UNITS, TIME_UNITS
from raftnet.input.quoting import shortened

LONG_DASHES = "‐‑‒–—―−﹣－"
TIME, SIZE = "TIME", "SIZE"  # metavars of options that take units
ADDRESSES = ",..."  # how the metavars end of those that take several addresses
_UNITS = {TIME: TIME_UNITS, SIZE: SIZE_UNITS}
_NO_BREAK = "\u00a0"

Names = dict[str, str]  # of options and commands, and what an option takes


def names_of(parser: argparse.ArgumentParser) -> Names:
    """All options and commands of a program."""
    found: Names = {}
    for action in parser._actions:  # argparse offers no public way to list them
        found |= dict.fromkeys(action.option_strings, str(action.metavar or ""))
        if isinstance(action, argparse._SubParsersAction):
            for name, command in action.choices.items():
                more = names_of(command) if isinstance(command, argparse.ArgumentParser) else {}
                found |= {name: ""} | more
    return found


def meant_words(
    words: list[str], known: Callable[[], Names], takes_text: bool = False
) -> list[str]:
    """The same list where nothing is to be done, as nearly always; only in doubt `known` is asked.
    Raises MalformedError for an option that may be a text."""
    end = words.index("--") if "--" in words else len(words)
    typed = words[:end]
    if not any(map(_is_doubtful, typed, [*typed[1:], ""])):
        return words
    names = known()
    found: list[list[str]] = []  # the pieces of each word
    for place, word in enumerate(typed):
        for each in _meant(word, names, takes_text, place == 0):
            takes = names.get(found[-2][0], "") if len(found) > 1 else ""
            value = "".join(found[-1][-3:]) if takes else ""  # only its end matters
            if takes and (
                takes.endswith(ADDRESSES)
                and _goes_on(value, each)
                or not takes_text
                and _is_apart(takes, value, each)
            ):
                found[-1].append(each)
            else:
                found.append([each])
    return [*map("".join, found), *words[end:]]


def _is_doubtful(word: str, following: str) -> bool:
    """Whether more must be known of it than most words need."""
    if not word.isascii():
        return word[0] in LONG_DASHES + INVISIBLE + "-" or _NO_BREAK in word
    if word[:1] == "-":
        return len(word) > 2 and word[1].isalpha()
    return (
        word[-1:].isdigit()
        and following.lower() in TIME_UNITS | SIZE_UNITS
        or word[-1:] == ","
        or following[:1] == ","
    )


def _meant(word: str, names: Names, takes_text: bool, is_first: bool) -> list[str]:
    alone = word.strip(INVISIBLE)
    bare = alone.lstrip("-" + LONG_DASHES)
    if bare == alone:
        first, *others = alone.split(_NO_BREAK)
        return [first, *others] if is_first and first in names else [word]
    name = re.split(f"[={_NO_BREAK}]", bare)[0]
    option = "-" * min(len(name), 2) + name
    if option not in names:
        return [word]
    if takes_text and alone[0] in LONG_DASHES:
        alone = shortened(alone)
        raise MalformedError(
            f"{alone} starts with a long dash, probably copied from a web page; "
            f"type {option} (if it is meant as text, put it after --, as in: -- "
            f"{alone})"
        )
    rest = bare[len(name) :]
    return [option, *rest[1:].split(_NO_BREAK)] if rest[:1] == _NO_BREAK else [option + rest]


def _is_apart(takes: str, value: str, word: str) -> bool:
    """--wait 10 s"""
    return word.lower() in _UNITS.get(takes, ()) and re.fullmatch(r"[\d.,]+", value) is not None


def _goes_on(value: str, word: str) -> bool:
    """-s a:1, b:2"""
    return (
        (value[-1:] == "," or word[:1] == ",")
        and is_address(value.rstrip(",").rpartition(",")[2])
        and (word == "," or is_address(word.strip(",").partition(",")[0]))
    )
