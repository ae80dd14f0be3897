"""Detection of typing mistakes, before a command runs.

`meant` corrects unambiguous mistakes, `check` inspects a parsed command, and `hint` extends
argparse's errors. A message or value may be anything, so it is never changed: a certain mistake is
refused, and a possible one gets a warning. Words after -- are taken literally. An odd name is
refused only by commands that could create it, so existing queues and keys stay accessible.
"""

import argparse
import os
import re
from collections.abc import Callable

from raftnet.cli.arguments import Literal
from raftnet.cli.commands import catalog
from raftnet.errors import MalformedError
from raftnet.input.addresses import is_address
from raftnet.input.names import QUOTES, describe_name, is_padded
from raftnet.input.quantities import TIME_UNITS
from raftnet.input.quoting import shortened, shown
from raftnet.input.words import meant_words, names_of

# The opening quotes that the shell does not remove, each with the quotes that can close it.
_NON_SHELL_QUOTES = dict(QUOTES)
if os.name == "nt":  # cmd.exe has only double quotes
    _NON_SHELL_QUOTES["'"] = "'"
_QUOTES_ADVICE = 'the shell recognises only plain quotes, "like these"'
# The parsed arguments that are names, each with the noun that a warning uses for it.
_NAME_NOUNS = {
    "queue": "queue",
    "key": "key",
    "dead_letter": "queue",
    "to": "queue",
    "topic_name": "topic",
    "group": "group",
    "schedule": "schedule",
}
_TIME_OPTIONS = ("--delay", "--ttl", "--keep", "--every")
_TOKEN = r"[0-9a-f]{32}:\d+:[0-9a-f]{16}"  # the value of --resume
_TOKEN_PIECES_MAX = 4
_WATCHED = ("key", "prefix", "queue")
# Options that other commands have, by the command that lacks them: what to write instead.
_INSTEAD_OF_OPTION = {
    "kv get": {"--prefix": "to read all keys with a prefix, use kv list PREFIX"},
    "queues": {
        "--prefix": "to select queues by name, use stats --prefix TEXT",
        "--find": "to select queues by name, use stats --find TEXT",
    },
    "watch": {
        "--prefix": "write watch prefix PREFIX, without --prefix",
        "--key": "write watch key KEY, without --key",
        "--queue": "write watch queue QUEUE, without --queue",
        "-q": "write watch queue QUEUE, without -q",
    },
}


def meant(words: list[str], parser: Callable[[], argparse.ArgumentParser]) -> list[str]:
    """Return the words of a command line with unambiguous mistakes corrected.

    Raise ValueError for a mistake that cannot be corrected safely. `parser` builds the parser, and
    is called only if a word looks doubtful.
    """
    end = len(words)
    if "--" in words:
        end = words.index("--")
    literal = words[end:]  # the words after -- are never corrected
    words = words[:end]
    try:
        # This corrects wrong dashes, and extra spaces as in `--wait 10 s`.
        corrected = meant_words(words, lambda: names_of(parser()), takes_text(words))
        if "--resume" in corrected:  # a line break may have split the option's long value
            corrected = _with_resume_token_rejoined(corrected, corrected.index("--resume") + 1)
        if "enqueue" in corrected or "schedule" in corrected:
            # These commands would take the s of `--delay 10 s` for a message.
            _refuse_time_unit_as_message(corrected + literal)
    except MalformedError as error:
        raise ValueError(str(error)) from error
    return corrected + literal


def takes_text(words: list[str]) -> bool:
    """Return whether one of the words names a command whose arguments may be any text."""
    # The name of a subcommand has two words, as in "kv put". Its last word is enough.
    return any(
        command.takes_text and name.split()[-1] in words
        for name, command in catalog.load(words).items()
    )


def _with_resume_token_rejoined(words: list[str], start: int) -> list[str]:
    """Join the pieces of a --resume token that was copied across a line break.

    The token begins at words[start]. If no pieces form a token, return the words unchanged.
    """
    # Try joining two words, then three, and so on.
    for end in range(start + 2, start + 2 + _TOKEN_PIECES_MAX):
        token = "".join(words[start:end])
        if re.fullmatch(_TOKEN, token):
            return [*words[:start], token, *words[end:]]
    return words


def _refuse_time_unit_as_message(words: list[str]) -> None:
    """Refuse `enqueue --delay 10 s hello`, in which the s would become a message.

    If only an option or nothing follows the s, it may be the intended message, and is accepted.
    """
    for option, value, unit, following in zip(words, words[1:], words[2:], words[3:], strict=False):
        if option == "--":
            return
        if (
            option in _TIME_OPTIONS
            and value.isdigit()
            and unit in TIME_UNITS
            and not following.startswith("-")
        ):
            raise MalformedError(
                f"{option} {value} {unit}: write the duration without a space, as "
                f"{value}{unit} (to send {unit} as a message, put it after --)"
            )


# --- a parsed command


def check(arguments: argparse.Namespace, say: Callable[[str], None]) -> None:
    """Check the names, texts and path of a parsed command for copying and typing mistakes.

    Call `say` with a warning for a possible mistake, and raise MalformedError for a certain one.
    """
    names = [(noun, getattr(arguments, attribute, None)) for attribute, noun in _NAME_NOUNS.items()]
    names += [("queue", name) for name in getattr(arguments, "queues", None) or ()]
    for noun, name in names:
        if not isinstance(name, str):
            continue
        oddity = describe_name(name)  # a phrase such as "an invisible character", or ""
        if oddity and arguments.command.creates_names:
            raise MalformedError(f"the {noun} name {shown(name)} has {oddity}; retype the name")
        if oddity:
            say(f"the {noun} name {shown(name)} has {oddity}")
        elif is_padded(name):
            say(f"the {noun} name {shown(name)} has leading or trailing spaces")

    # A Literal was typed after --, so it is not checked.
    values = [*getattr(arguments, "message", []), getattr(arguments, "value", "")]
    texts = [
        text for text in values if isinstance(text, str) and text and not isinstance(text, Literal)
    ]
    if texts:
        _check_texts(texts, say)

    path = getattr(arguments, "path", "")
    if re.fullmatch(r"(\d+\.\d+\.\d+\.\d+|localhost):\d+", path):
        raise MalformedError(
            f"expected a file name, got the address {path}; to back up that node, "
            f"run: backup FILE --local {path}"
        )


def _check_texts(texts: list[str], say: Callable[[str], None]) -> None:
    """Check messages or values for quotes that the shell has not removed, and for a final CR.

    A shell does not treat typographic quotes as quotes. So “hello” keeps its quotes, which gets a
    warning. And “hello world” arrives as two texts, which raises MalformedError.
    """
    searched_in_vain = set()  # saves the inner loop from repeating a search that found nothing
    for index, text in enumerate(texts):
        closing_quotes = _NON_SHELL_QUOTES.get(text[0])
        if closing_quotes is None:  # the text does not start with a quote
            continue
        if text[-1] in closing_quotes and len(text) > 1:
            say(f"the quotes in {shortened(text)} are kept as part of the text: {_QUOTES_ADVICE}")
            continue
        if closing_quotes in searched_in_vain:
            continue
        if any(quote in text[1:] for quote in closing_quotes):  # closed within the text: “a”b
            continue
        # If a later text closes the quote, the shell has split one text at its spaces.
        for last in range(index + 1, len(texts)):
            if texts[last][-1] in closing_quotes:
                pieces = texts[index : last + 1]
                raise MalformedError(
                    f"{shortened(' '.join(pieces))} was split into "
                    f"{len(pieces)} arguments: {_QUOTES_ADVICE} (to send the arguments "
                    "unchanged, put them after --)"
                )
        searched_in_vain.add(closing_quotes)
    if texts[-1].endswith("\r"):
        say(
            "the last argument ends with a carriage return, which is kept; check your script for "
            "Windows line endings"
        )


# --- errors of argparse


def hint(message: str, words: list[str]) -> str:
    """Return advice in parentheses to append to an argparse error, or an empty string.

    `message` is the error, and `words` are the command line.
    """
    advice = _advice(message, words)
    if not advice:
        return ""
    return f" ({advice})"


def _advice(error: str, words: list[str]) -> str:
    """Return advice for an argparse error, or "" if the mistake is not a known one."""
    command = next((word for word in words if word.isalpha()), "")
    # An error has a reason and then details, as in "unrecognized arguments: a b" or "the following
    # arguments are required: VALUE".
    reason, _, details = error.partition(": ")
    first_detail = details.split(" ")[0].strip("'")
    if not details.isprintable():  # some advice would repeat these characters
        return ""
    option_advice = _instead_of_option(command, words)
    if option_advice:
        return option_advice
    if reason == "argument --prefix" and details.startswith("ignored explicit argument"):
        return "separate --prefix and the prefix with a space, not ="
    if reason == "unrecognized arguments" and first_detail[:1] not in ("", "-"):
        return _stray_word_advice(command, first_detail, words)
    if command == "send" and (reason == "argument ID" or reason.endswith("required")):
        return "send is for the events of workflows; to add a message to a queue, use enqueue"
    if details == "VALUE" and "=" in words[-1]:  # as in `kv put a=1`
        return "separate the key and the value with a space, not ="
    if command == "subscribe" and first_detail == "-q/--queue":
        return "name the queue that receives the copies; to print messages, use dequeue --follow"
    if details == "MESSAGE" and command != "schedule":  # a schedule has only one message
        return "use - to read one message per line from stdin"
    if command == "watch" and words[-1] in _WATCHED and "key, prefix, queue" in error:
        # The user has typed `watch NAME queue` instead of `watch queue NAME`.
        return f"swap the arguments: watch {words[-1]} {words[-2]}"
    # In `-s a:1 b:2 status`, the second address is taken for the command, and quoted in the error.
    if "' is not a command" in error and is_address(error.split("'")[1]):
        return "separate addresses with commas, without spaces"
    return ""


def _stray_word_advice(command: str, stray: str, words: list[str]) -> str:
    """Return advice for `stray`, an argument that the command does not expect, or "".

    `words` are the whole command line.
    """
    meaning = ""  # what an extra argument of this command probably is
    if command in catalog.NAMES:
        meaning = catalog.load([command])[command].stray_word
    # The shell splits “hello world” into two words, because it ignores typographic quotes.
    if any(word[:1] in _NON_SHELL_QUOTES for word in words):
        return _QUOTES_ADVICE
    if stray.lower() in TIME_UNITS:
        return "write a duration without a space, as in 10s"
    if command == "schedule":
        return "put quotes around the message and the cron rule, as in --cron '0 9 * * *'"
    if command == "send":
        return "put single quotes around the value, and options before the job's id"
    if meaning == "message":
        return "put options before or after the messages, not between them"
    if meaning == "port" and stray.isdigit():
        return "write the address as host:port, without a space"
    if meaning == "count" and stray.isdigit():
        return f"for {stray} messages, use -n {stray}"
    if meaning in ("count", "queue"):
        return f"to select the queue {stray}, use -q {stray}"
    return ""


def _instead_of_option(command: str, words: list[str]) -> str:
    """Return advice if the words have an option that belongs to another command, or else "".

    For example, `kv get --prefix` gets the advice to use `kv list`.
    """
    if command == "kv" and "get" in words:
        command = "kv get"
    advice = _INSTEAD_OF_OPTION.get(command, {})
    for word in words:
        option = word.partition("=")[0]
        if option in advice:
            return advice[option]
    return ""
