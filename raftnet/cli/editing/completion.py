"""Tab completion of commands, options and their values.

Everything is derived from the parsers, so new commands and options need no entry here. An
argument's values follow from its choices or its `metavar`. Names are fetched from the cluster
within LIMIT_S; after an error, none are offered.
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
_QUEUES, _KEYS, _NODES, _FILES, _TOKENS = "queue", "key", "node", "file", "token"
_TOPICS, _ZONES = "topic", "zone"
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
SECRET = "secret of "  # the `dest` of --secret, before the name of its parser
_WATCH_QUEUE = "queue"  # watch queue NAME; watch key NAME and watch prefix NAME take keys


class Names:
    """A source of the names of a cluster's queues, topics, schedules, keys, nodes and tokens."""

    def __init__(self, endpoint: Endpoint):
        self._client = Client(endpoint.at(endpoint.servers), LIMIT_S, nobody=stay_silent)

    def close(self) -> None:
        """Close the connections."""
        self._client.close()

    def queues(self, prefix: str) -> list[str]:
        """Return up to NAMES_MAX queue names with this prefix."""

        def ask() -> list[str]:
            try:
                found = self._client.statistics(None, NAMES_MAX, "name", os.fsencode(prefix))
                return [queue.name for queue in found.queues]
            except RefusedError:  # an older node, or a token with a prefix
                return [name for name, _ in self._client.queues() if name.startswith(prefix)]

        return self._ask(ask)

    def topics(self, queue: str) -> list[str]:
        """Return the topics to which the queue subscribes."""
        return self._ask(lambda: [topic for topic, _ in self._client.subscriptions(queue=queue)])

    def schedules(self, queue: str) -> list[str]:
        """Return the names of the queue's schedules."""
        return self._ask(lambda: [each.name for each in self._client.schedules(queue)])

    def keys(self, prefix: str) -> list[str]:
        """Return up to NAMES_MAX keys with this prefix."""
        return self._ask(
            lambda: [
                os.fsdecode(key)
                for key, _, _ in itertools.islice(
                    self._client.kv_list(os.fsencode(prefix)), NAMES_MAX
                )
            ]
        )

    def nodes(self) -> list[str]:
        """Return the addresses of the members, or else of all nodes that the client knows."""
        return (
            self._ask(lambda: [member.address for member in self._client.members()])
            or self._client.known_nodes
        )

    def tokens(self) -> list[str]:
        """Return the names of the tokens."""
        return self._ask(lambda: [token.name for token in self._client.tokens()])

    @staticmethod
    def _ask(question: Callable[[], list[str]]) -> list[str]:
        """Return the answer, or [] after LIMIT_S. The thread also bounds a slow DNS lookup."""
        found: list[str] = []

        def ask() -> None:
            with contextlib.suppress(RaftnetError, OSError):
                found.extend(question())

        thread = threading.Thread(target=ask, name="completion", daemon=True)
        start_thread(thread)
        thread.join(LIMIT_S)
        return list(found)


class Place(NamedTuple):
    """The state of parsing after some words of a command line."""

    parser: argparse.ArgumentParser  # of the command or subcommand (kv get)
    given: list[str]  # the positional arguments so far
    option: argparse.Action | None  # the option that takes the next word
    only_texts: bool  # after --
    servers: str  # the value of -s, or ""
    secrets: list[str]  # the values of --secret
    queue: str  # the value or the default of -q, or ""


def find_place(parser: argparse.ArgumentParser, words: Iterable[str]) -> Place | None:
    """Return the state after these words, or None if they name an unknown command."""
    given: list[str] = []
    option: argparse.Action | None = None
    only_texts = False
    values: list[tuple[str, str]] = []  # of options: `dest`, text
    for word in words:
        if option is not None:
            values.append((option.dest, word))
            option = None
        elif only_texts or word == "-" or not word.startswith("-"):
            commands = subcommands(parser)
            if commands is None:
                given.append(word)
            elif word in commands:
                parser, given = commands[word], []
            else:
                return None
        elif word == "--":
            only_texts = True
        else:
            name, equals, value = word.partition("=")
            option = _option_that_waits(parser, name)
            if option is not None and equals:
                values.append((option.dest, value))
                option = None
    return Place(
        parser,
        given,
        option,
        only_texts,
        dict(values).get(_SERVERS, ""),
        [text for dest, text in values if dest.startswith(SECRET)],
        dict(values).get("queue") or parser.get_default("queue") or "",
    )


def subcommands(parser: argparse.ArgumentParser) -> dict[str, argparse.ArgumentParser] | None:
    """Return the parsers of the subcommands by name, or None if there are none."""
    # argparse offers no public way to list them
    return next(
        (
            action.choices
            for action in parser._actions
            if isinstance(action, argparse._SubParsersAction)
        ),
        None,
    )


def listed_commands(parser: argparse.ArgumentParser) -> list[str]:
    """Return the names of the parser's commands, except for those without a help line."""
    return [
        command.dest
        for action in parser._actions
        if isinstance(action, argparse._SubParsersAction)
        for command in action._choices_actions
    ]


def options_of(parser: argparse.ArgumentParser) -> dict[str, argparse.Action]:
    """Return the options that the parser's help shows."""
    return {
        name: action
        for name, action in parser._option_string_actions.items()
        if action.help != argparse.SUPPRESS
    }


def _option_that_waits(parser: argparse.ArgumentParser, word: str) -> argparse.Action | None:
    """Return the option that this word names, if it takes the next word as its value."""
    options = parser._option_string_actions
    found = options.get(word)
    if found is None and word.startswith("--"):  # argparse accepts abbreviations
        like = {id(action): action for action, *_ in parser._get_option_tuples(word)}
        found = next(iter(like.values())) if len(like) == 1 else None
    return None if found is None or found.nargs == 0 else found


def complete(parser: argparse.ArgumentParser, typed: TypedLine, names: Names | None) -> list[str]:
    """Return the completions of the last word, quoted as typed. Complete words end in a space."""
    place = find_place(parser, typed.words)
    if place is None:
        return []
    word = typed.word
    if place.option is not None:
        found = _values(place.option, place, word, names)
    elif word.startswith("-") and not place.only_texts:
        option, equals, value = word.partition("=")
        if equals:
            action = place.parser._option_string_actions.get(option)
            found = (
                []
                if action is None
                else [
                    (f"{option}={name}", ends)
                    for name, ends in _values(action, place, value, names)
                ]
            )
        else:
            found = [(name, True) for name in options_of(place.parser)]
    elif subcommands(place.parser) is not None:
        found = [(name, True) for name in listed_commands(place.parser)]
    elif place.only_texts and place.parser.get_default("command").takes_command:
        found = _files(word)
    else:
        argument = _argument(place)
        found = [] if argument is None else _values(argument, place, word, names)
    return [
        typed.with_rest(name, ends)
        for name, ends in found
        if name.startswith(word) and name.isprintable()
    ]


def _argument(place: Place) -> argparse.Action | None:
    """Return the next positional argument."""
    wanted = [action for action in place.parser._actions if not action.option_strings]
    if len(place.given) < len(wanted):
        return wanted[len(place.given)]
    return wanted[-1] if wanted and wanted[-1].nargs in ("+", "*") else None


def _values(
    action: argparse.Action, place: Place, word: str, names: Names | None
) -> list[tuple[str, bool]]:
    """Return the possible values, each with whether it is a complete word."""
    if action.choices is not None:
        return [(str(choice), True) for choice in action.choices]
    takes = _TAKES.get(str(action.metavar), "")
    if action.metavar == "NAME" and place.given:  # the argument of `watch`
        takes = _QUEUES if place.given[0] == _WATCH_QUEUE else _KEYS
    if takes == _FILES:
        return _files(word)
    if takes == _ZONES:
        import zoneinfo  # slow to load, seldom needed

        return [
            (name, True)
            for name in sorted(zoneinfo.available_timezones() | {UTC})
            if name[0].isupper()
        ]  # not "localtime", which differs between machines
    if names is not None and action.dest == _SCHEDULE:
        return [(name, True) for name in names.schedules(place.queue)]
    if names is None or not takes:
        return []
    if takes == _TOPICS and place.queue and place.parser.prog.endswith("unsubscribe"):
        return [(name, True) for name in names.topics(place.queue)]
    if takes == _NODES:
        before, comma, _ = word.rpartition(",")  # as in -s A,B,C
        return [(before + comma + address, True) for address in names.nodes()]
    if takes == _TOKENS:
        return [(name, True) for name in names.tokens()]
    found = names.keys(word) if takes == _KEYS else names.queues(word)  # topics are queues
    # If the list is cut off, adding the word itself stops the shell from inserting a common prefix.
    more = [(word, False)] if len(found) >= NAMES_MAX else []
    return more + [(name, True) for name in found]


def _files(word: str) -> list[tuple[str, bool]]:
    folder, slash, beginning = word.rpartition("/")
    before = folder + slash
    try:
        with os.scandir(os.path.expanduser(before) or ".") as entries:
            return sorted(
                (before + entry.name + ("/" if entry.is_dir() else ""), not entry.is_dir())
                for entry in entries
                if beginning or not entry.name.startswith(".")
            )
    except OSError:
        return []
