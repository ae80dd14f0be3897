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

_QUOTES = QUOTES | ({"'": "'"} if os.name == "nt" else {})  # cmd.exe has only double quotes
_PLAIN_QUOTES = 'the shell recognises only plain quotes, "like these"'
_NAMES = {
    "queue": "queue",
    "key": "key",
    "dead_letter": "queue",
    "to": "queue",
    "topic_name": "topic",
    "group": "group",
    "schedule": "schedule",
}
_TIME_OPTIONS = ("--delay", "--ttl", "--keep", "--every")
_TOKEN = r"[0-9a-f]{32}:\d+:[0-9a-f]{16}"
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
    """Return the corrected words, or raise ValueError. `parser` is called only in doubt."""
    end = words.index("--") if "--" in words else len(words)
    words, literal = words[:end], words[end:]
    try:
        found = meant_words(words, lambda: names_of(parser()), takes_text(words))
        if "--resume" in found:
            found = _with_whole_token(found, found.index("--resume") + 1)
        if "enqueue" in found or "schedule" in found:
            _refuse_lone_unit(found + literal)
    except MalformedError as error:
        raise ValueError(str(error)) from error
    return found + literal


def takes_text(words: list[str]) -> bool:
    """Return whether one of the words names a command whose arguments may be any text."""
    return any(
        command.takes_text and name.split()[-1] in words
        for name, command in catalog.load(words).items()
    )


def _with_whole_token(words: list[str], place: int) -> list[str]:
    """Join the pieces of a token that was copied across a line break."""
    for end in range(place + 2, place + 2 + _TOKEN_PIECES_MAX):
        token = "".join(words[place:end])
        if re.fullmatch(_TOKEN, token):
            return [*words[:place], token, *words[end:]]
    return words


def _refuse_lone_unit(words: list[str]) -> None:
    """Refuse `enqueue --delay 10 s hello`, in which the s would become a message."""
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
    """Warn about possible mistakes; raise MalformedError for certain ones."""
    names = [(noun, getattr(arguments, attribute, None)) for attribute, noun in _NAMES.items()]
    names += [("queue", name) for name in getattr(arguments, "queues", None) or ()]
    for noun, name in names:
        strange = describe_name(name) if isinstance(name, str) else ""
        if strange and arguments.command.creates_names:
            raise MalformedError(f"the {noun} name {shown(name)} has {strange}; retype the name")
        if strange or isinstance(name, str) and is_padded(name):
            say(f"the {noun} name {shown(name)} has {strange or 'leading or trailing spaces'}")
    texts = [
        text
        for text in [*getattr(arguments, "message", []), getattr(arguments, "value", "")]
        if isinstance(text, str) and text and not isinstance(text, Literal)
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
    unclosed = set()  # quotes that no later text closes
    for place, text in enumerate(texts):
        ends = _QUOTES.get(text[0])
        if ends is None:
            continue
        if text[-1] in ends and len(text) > 1:
            say(f"the quotes in {shortened(text)} are kept as part of the text: {_PLAIN_QUOTES}")
        elif ends not in unclosed and not any(end in text[1:] for end in ends):
            unclosed.add(ends)
            for last, other in enumerate(texts[place + 1 :], place + 1):
                if other[-1] in ends:
                    raise MalformedError(
                        f"{shortened(' '.join(texts[place : last + 1]))} was split into "
                        f"{last - place + 1} arguments: {_PLAIN_QUOTES} (to send the arguments "
                        "unchanged, put them after --)"
                    )
    if texts[-1][-1] == "\r":
        say(
            "the last argument ends with a carriage return, which is kept; check your script for "
            "Windows line endings"
        )


# --- errors of argparse


def hint(message: str, words: list[str]) -> str:
    """Return advice in parentheses to append to an argparse error, or an empty string."""
    command = next((word for word in words if word.isalpha()), "")
    reason, _, named = message.partition(": ")
    first = named.split(" ")[0].strip("'")
    text = ""
    if not named.isprintable():
        return ""
    if instead := _instead_of_option(command, words):
        text = instead
    elif reason == "argument --prefix" and named.startswith("ignored explicit argument"):
        text = "separate --prefix and the prefix with a space, not ="
    elif reason == "unrecognized arguments" and first[:1] not in ("", "-"):
        stray = catalog.load([command])[command].stray_word if command in catalog.NAMES else ""
        if any(word[:1] in _QUOTES for word in words):
            text = _PLAIN_QUOTES
        elif first.lower() in TIME_UNITS:
            text = "write a duration without a space, as in 10s"
        elif command == "schedule":
            text = "put quotes around the message and the cron rule, as in --cron '0 9 * * *'"
        elif command == "send":
            text = "put single quotes around the value, and options before the job's id"
        elif stray == "message":
            text = "put options before or after the messages, not between them"
        elif stray == "port" and first.isdigit():
            text = "write the address as host:port, without a space"
        elif stray == "count" and first.isdigit():
            text = f"for {first} messages, use -n {first}"
        elif stray in ("count", "queue"):
            text = f"to select the queue {first}, use -q {first}"
    elif command == "send" and (reason == "argument ID" or reason.endswith("required")):
        text = "send is for the events of workflows; to add a message to a queue, use enqueue"
    elif named == "VALUE" and "=" in words[-1]:
        text = "separate the key and the value with a space, not ="
    elif command == "subscribe" and first == "-q/--queue":
        text = "name the queue that receives the copies; to print messages, use dequeue --follow"
    elif named == "MESSAGE" and command != "schedule":
        text = "use - to read one message per line from stdin"
    elif command == "watch" and words[-1] in _WATCHED and "key, prefix, queue" in message:
        text = f"swap the arguments: watch {words[-1]} {words[-2]}"
    elif "' is not a command" in message and is_address(message.split("'")[1]):
        text = "separate addresses with commas, without spaces"
    return f" ({text})" if text else ""


def _instead_of_option(command: str, words: list[str]) -> str:
    """Return what to write instead of another command's option, or an empty string."""
    if command == "kv" and "get" in words:
        command = "kv get"
    advice = _INSTEAD_OF_OPTION.get(command, {})
    for word in words:
        option = word.partition("=")[0]
        if option in advice:
            return advice[option]
    return ""
