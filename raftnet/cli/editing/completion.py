"""Tab completion of commands, options and their values.

Everything is derived from the parsers, so new commands and options need no entry here. An
argument's values follow from its choices or its `metavar`. Names are fetched from the cluster
within LIMIT_S; after an error, none are offered.

A `Place` is the state of parsing at the cursor: which command is being typed, and what it has been
given so far. A completion is a *complete word* if nothing more can follow in that word, so a space
is added after it. A folder's path, for example, is not complete.
"""

import argparse
import contextlib
import itertools
import os
import threading
from collections.abc import Callable, Iterable
from typing import NamedTuple

from raftnet.cli.editing.typedline import TypedLine
from raftnet.client.blocking.threads import start_thread
from raftnet.client.client import Client
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.unreachable import stay_silent
from raftnet.errors import RaftnetError, RefusedError
from raftnet.input.timetable import UTC

LIMIT_S = 0.4
NAMES_MAX = 200  # per request
# The kinds of name that an argument can take.
_QUEUES = "queue"
_KEYS = "key"
_NODES = "node"
_FILES = "file"
_TOKENS = "token"
_TOPICS = "topic"
_ZONES = "zone"
# The kind of name that an argument takes, by its metavar.
_TAKES = {
    "QUEUE": _QUEUES,
    "KEY": _KEYS,
    "PREFIX": _KEYS,
    "FILE": _FILES,
    "DIRECTORY": _FILES,
    "ADDRESS": _NODES,
    "ADDRESS,...": _NODES,
    "A,B,C": _NODES,
    "ADDRESS|NODE_ID": _NODES,
    "TOKEN_NAME": _TOKENS,
    "TOPIC": _TOPICS,
    "ZONE": _ZONES,
}
_SCHEDULE = "schedule"  # the `dest` of a schedule's name
_SERVERS = "servers"  # the `dest` of -s
SECRET = "secret of "  # the `dest` of --secret is this text, followed by the name of its parser
_WATCH_QUEUE = "queue"  # watch queue NAME; watch key NAME and watch prefix NAME take keys


class Names:
    """A source of the names of a cluster's queues, topics, schedules, keys, nodes and tokens."""

    def __init__(self, endpoint: Endpoint):
        self._client = Client(endpoint.at(endpoint.servers), LIMIT_S, nobody=stay_silent)

    def close(self) -> None:
        """Close the connections."""
        self._client.close()

    def queues(self, prefix: str) -> list[str]:
        """Return the queue names with this prefix. The statistics list at most NAMES_MAX."""

        def ask() -> list[str]:
            try:
                # The leader's statistics can list just the queues with a prefix, sorted by name.
                statistics = self._client.statistics(
                    queues=NAMES_MAX, order="name", prefix=os.fsencode(prefix)
                )
                return [queue.name for queue in statistics.queues]
            except RefusedError:  # the access token is restricted
                return [name for name, _ in self._client.queues() if name.startswith(prefix)]

        return self._ask(ask)

    def topics(self, queue: str) -> list[str]:
        """Return the topics to which the queue subscribes."""
        return self._ask(lambda: [topic for topic, _ in self._client.subscriptions(queue=queue)])

    def schedules(self, queue: str) -> list[str]:
        """Return the names of the queue's schedules."""
        return self._ask(lambda: [schedule.name for schedule in self._client.schedules(queue)])

    def keys(self, prefix: str) -> list[str]:
        """Return up to NAMES_MAX keys with this prefix."""

        def ask() -> list[str]:
            items = self._client.kv_list(os.fsencode(prefix))
            return [os.fsdecode(key) for key, _, _ in itertools.islice(items, NAMES_MAX)]

        return self._ask(ask)

    def nodes(self) -> list[str]:
        """Return the addresses of the members, or else of all nodes that the client knows."""
        members = self._ask(lambda: [member.address for member in self._client.members()])
        return members or self._client.known_nodes

    def tokens(self) -> list[str]:
        """Return the names of the tokens."""
        return self._ask(lambda: [token.name for token in self._client.tokens()])

    @staticmethod
    def _ask(question: Callable[[], list[str]]) -> list[str]:
        """Call `question` in a thread, and return its answer, or [] after an error or LIMIT_S.

        The client has a timeout of its own, but only the thread also limits a slow DNS lookup.
        """
        answer: list[str] = []

        def ask() -> None:
            with contextlib.suppress(RaftnetError, OSError):
                answer.extend(question())

        thread = threading.Thread(target=ask, name="completion", daemon=True)
        start_thread(thread)
        thread.join(LIMIT_S)
        return list(answer)


class Place(NamedTuple):
    """The state of parsing after some words of a command line."""

    parser: argparse.ArgumentParser  # of the command or subcommand (kv get)
    given: list[str]  # the positional arguments so far
    option: argparse.Action | None  # the option that takes the next word
    options_have_ended: bool  # whether -- was typed, after which no word is an option
    servers: str  # the value of -s, or ""
    secrets: list[str]  # the values of --secret
    queue: str  # the value or the default of -q, or ""


def find_place(parser: argparse.ArgumentParser, words: Iterable[str]) -> Place | None:
    """Return the state of parsing after these words, or None if they name an unknown command."""
    given: list[str] = []  # the positional arguments of the current command
    option: argparse.Action | None = None  # the option that takes the next word as its value
    options_have_ended = False  # true after --, where no word is an option
    option_values: list[tuple[str, str]] = []  # each option's `dest`, and its value
    for word in words:
        if option is not None:  # the word is the value of the previous word's option
            option_values.append((option.dest, word))
            option = None
        elif options_have_ended or word == "-" or not word.startswith("-"):
            commands = subcommands(parser)
            if commands is None:
                given.append(word)
            elif word in commands:
                parser = commands[word]
                given = []
            else:
                return None
        elif word == "--":
            options_have_ended = True
        else:  # an option, perhaps in the form --name=value
            name, equals, value = word.partition("=")
            option = _option_with_value(parser, name)
            if option is not None and equals:
                option_values.append((option.dest, value))
                option = None
    last_values = dict(option_values)
    return Place(
        parser,
        given,
        option,
        options_have_ended,
        servers=last_values.get(_SERVERS, ""),
        # Each parser has its own --secret, whose `dest` is SECRET followed by the parser's name.
        secrets=[value for dest, value in option_values if dest.startswith(SECRET)],
        queue=last_values.get("queue") or parser.get_default("queue") or "",
    )


def subcommands(parser: argparse.ArgumentParser) -> dict[str, argparse.ArgumentParser] | None:
    """Return the parsers of the subcommands by name, or None if there are none."""
    for action in parser._actions:  # argparse offers no public way to list them
        if isinstance(action, argparse._SubParsersAction):
            return action.choices
    return None


def listed_commands(parser: argparse.ArgumentParser) -> list[str]:
    """Return the names of the parser's commands, except for those without a help line."""
    names = []
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            # argparse adds an item to this list only for a command that has a help line.
            names += [command.dest for command in action._choices_actions]
    return names


def options_of(parser: argparse.ArgumentParser) -> dict[str, argparse.Action]:
    """Return the options that the parser's help shows."""
    return {
        name: action
        for name, action in parser._option_string_actions.items()
        if action.help != argparse.SUPPRESS
    }


def _option_with_value(parser: argparse.ArgumentParser, word: str) -> argparse.Action | None:
    """Return the option that this word names, if that option takes a value."""
    option = parser._option_string_actions.get(word)
    if option is None and word.startswith("--"):  # argparse accepts unambiguous abbreviations
        # Several matching names may belong to the same option, so keep each option once.
        matches = {id(action): action for action, *_ in parser._get_option_tuples(word)}
        if len(matches) == 1:
            (option,) = matches.values()
    if option is None or option.nargs == 0:
        return None
    return option


def complete(parser: argparse.ArgumentParser, typed: TypedLine, names: Names | None) -> list[str]:
    """Return the completions of the last word, quoted as typed. Complete words end in a space.

    If `names` is None, no names are read from the cluster.
    """
    place = find_place(parser, typed.words)
    if place is None:
        return []
    return [
        typed.with_rest(text, is_complete)
        for text, is_complete in _candidates(place, typed.word, names)
        if text.startswith(typed.word) and text.isprintable()
    ]


def _candidates(place: Place, word: str, names: Names | None) -> list[tuple[str, bool]]:
    """Return the texts that are valid at this place, each with whether it is a complete word.

    `word` is the part that has been typed. The caller drops the texts that do not start with it.
    """
    if place.option is not None:  # the previous word is an option that needs a value
        return _values(place.option, place, word, names)
    if word.startswith("-") and not place.options_have_ended:
        option, equals, typed_value = word.partition("=")
        if not equals:
            return [(name, True) for name in options_of(place.parser)]
        action = place.parser._option_string_actions.get(option)
        if action is None:
            return []
        values = _values(action, place, typed_value, names)
        return [(f"{option}={value}", is_complete) for value, is_complete in values]
    if subcommands(place.parser) is not None:
        return [(name, True) for name in listed_commands(place.parser)]
    if place.options_have_ended and place.parser.get_default("command").takes_command:
        return _files(word)  # the program to run and its arguments, as in `lock NAME -- ./backup`
    argument = _next_positional(place)
    if argument is None:
        return []
    return _values(argument, place, word, names)


def _next_positional(place: Place) -> argparse.Action | None:
    """Return the positional argument that takes the next word, or None if all are given."""
    positionals = [action for action in place.parser._actions if not action.option_strings]
    if len(place.given) < len(positionals):
        return positionals[len(place.given)]
    if positionals and positionals[-1].nargs in ("+", "*"):
        return positionals[-1]
    return None


def _values(
    action: argparse.Action, place: Place, word: str, names: Names | None
) -> list[tuple[str, bool]]:
    """Return the values that an argument can take, each with whether it is a complete word.

    `word` is the part of the value that has been typed.
    """
    if action.choices is not None:
        return [(str(choice), True) for choice in action.choices]
    kind = _TAKES.get(str(action.metavar), "")
    # In `watch queue NAME`, NAME is a queue. In `watch key NAME` and `watch prefix NAME`, a key.
    if action.metavar == "NAME" and place.given:
        kind = _KEYS
        if place.given[0] == _WATCH_QUEUE:
            kind = _QUEUES
    if kind == _FILES:
        return _files(word)
    if kind == _ZONES:
        import zoneinfo  # slow to load, seldom needed

        zones = sorted(zoneinfo.available_timezones() | {UTC})
        # Requiring a capital excludes "localtime", which differs between machines.
        return [(name, True) for name in zones if name[0].isupper()]

    # All other values are names in the cluster.
    if names is None:
        return []
    if action.dest == _SCHEDULE:
        return [(name, True) for name in names.schedules(place.queue)]
    if not kind:
        return []
    if kind == _TOPICS and place.queue and place.parser.prog.endswith("unsubscribe"):
        return [(name, True) for name in names.topics(place.queue)]
    if kind == _NODES:
        before, comma, _ = word.rpartition(",")  # as in -s A,B,C
        return [(before + comma + address, True) for address in names.nodes()]
    if kind == _TOKENS:
        return [(name, True) for name in names.tokens()]
    if kind == _KEYS:
        matches = names.keys(word)
    else:
        matches = names.queues(word)  # topics are queues
    values = [(name, True) for name in matches]
    if len(matches) >= NAMES_MAX:
        # The list is cut off, so the missing names may not share the listed names' common prefix.
        # Offering the typed word too stops the shell from inserting that prefix.
        values.insert(0, (word, False))
    return values


def _files(word: str) -> list[tuple[str, bool]]:
    """Return the paths in the folder that `word` is in, each with whether it is a complete word.

    A folder's path ends with a slash, and is incomplete. Hidden files are included only once a part
    of the file name has been typed.
    """
    folder, slash, typed_name = word.rpartition("/")
    prefix = folder + slash
    paths = []
    try:
        with os.scandir(os.path.expanduser(prefix) or ".") as entries:
            for entry in entries:
                if entry.name.startswith(".") and not typed_name:
                    continue
                if entry.is_dir():
                    paths.append((f"{prefix}{entry.name}/", False))
                else:
                    paths.append((prefix + entry.name, True))
    except OSError:
        return []
    return sorted(paths)
