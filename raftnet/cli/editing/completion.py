"""What Tab offers at a place of a command line: commands, options, and what these take.

Rules: all of it is made out of the parsers, so a new command or option is there by itself; what an
argument takes follows from its choices, or from its name in the help (`metavar`). Names in the
cluster are asked for within LIMIT_S, and whatever goes wrong with that gives none.
"""

import argparse
import contextlib
import itertools
import os
import threading
from collections.abc import Callable, Iterable
from typing import NamedTuple

from raftnet.cli.editing.typedline import TypedLine
from raftnet.client.client import Client
from raftnet.client.core.endpoint import Endpoint
from raftnet.errors import RaftnetError, RefusedError

LIMIT_S = 0.4
NAMES_MAX = 200             # asked for at once
_QUEUES, _KEYS, _NODES, _FILES = "queue", "key", "node", "file"
# By the metavar of an argument.
_TAKES = {"QUEUE": _QUEUES, "KEY": _KEYS, "PREFIX": _KEYS, "FILE": _FILES, "DIRECTORY": _FILES,
          "ADDRESS": _NODES, "ADDRESS,...": _NODES, "A,B,C": _NODES, "ADDRESS|NODE_ID": _NODES}
_SERVERS = "servers"        # the argument that says whom to ask
_WATCH_QUEUE = "queue"      # watch queue NAME; watch key NAME and watch prefix NAME take keys


class Names:
    """The names that there are in a cluster."""

    def __init__(self, endpoint: Endpoint):
        self._client = Client(endpoint.at(endpoint.servers), LIMIT_S)

    def close(self) -> None:
        """End its connections."""
        self._client.close()

    def queues(self, prefix: str) -> list[str]:
        """Those of queues that begin so: NAMES_MAX of them, if there are more."""
        def ask() -> list[str]:
            try:
                found = self._client.statistics(None, NAMES_MAX, "name", os.fsencode(prefix))
                return [queue.name for queue in found.queues]
            except RefusedError:            # an older node
                return [name for name, _ in self._client.queues() if name.startswith(prefix)]
        return self._ask(ask)

    def keys(self, prefix: str) -> list[str]:
        """The same for keys."""
        return self._ask(lambda: [os.fsdecode(key) for key, _, _ in itertools.islice(
            self._client.kv_list(os.fsencode(prefix)), NAMES_MAX)])

    def nodes(self) -> list[str]:
        """The addresses of all members that the client has heard of, and of its servers."""
        return self._ask(lambda: [member.address for member in self._client.members()]) \
            or self._client.known_nodes

    @staticmethod
    def _ask(question: Callable[[], list[str]]) -> list[str]:
        """Its answer, where that comes in time: not even the look-up of a host's name is waited for
        any longer."""
        found: list[str] = []

        def ask() -> None:
            with contextlib.suppress(RaftnetError, OSError):
                found.extend(question())

        thread = threading.Thread(target=ask, name="completion", daemon=True)
        thread.start()
        thread.join(LIMIT_S)
        return list(found)


class Place(NamedTuple):
    """What a command line has come to."""

    parser: argparse.ArgumentParser     # of the command, or of the word behind it (kv get)
    given: list[str]                    # its arguments so far, without options
    option: argparse.Action | None      # takes the next word
    only_texts: bool                    # behind --
    servers: str                        # what -s says, or ""


def find_place(parser: argparse.ArgumentParser, words: Iterable[str]) -> Place | None:
    """Behind these words; None where one of them is no command."""
    given: list[str] = []
    option: argparse.Action | None = None
    only_texts, servers = False, ""
    for word in words:
        if option is not None:
            servers = word if option.dest == _SERVERS else servers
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
                servers = value if option.dest == _SERVERS else servers
                option = None
    return Place(parser, given, option, only_texts, servers)


def subcommands(parser: argparse.ArgumentParser) -> dict[str, argparse.ArgumentParser] | None:
    """The parsers of its commands by their names; None where it has none."""
    # argparse offers no public way to list them
    return next((action.choices for action in parser._actions
                 if isinstance(action, argparse._SubParsersAction)), None)


def listed_commands(parser: argparse.ArgumentParser) -> list[str]:
    """Return the names of the parser's commands, except for those without a help line."""
    return [command.dest for action in parser._actions
            if isinstance(action, argparse._SubParsersAction)
            for command in action._choices_actions]


def options_of(parser: argparse.ArgumentParser) -> dict[str, argparse.Action]:
    """Those that are shown in its help."""
    return {name: action for name, action in parser._option_string_actions.items()
            if action.help != argparse.SUPPRESS}


def _option_that_waits(parser: argparse.ArgumentParser, word: str) -> argparse.Action | None:
    """The option that this word is, where its value is the next word."""
    options = parser._option_string_actions
    found = options.get(word)
    if found is None and word.startswith("--"):         # to argparse its begin is enough
        like = {id(action): action for name, action in options.items() if name.startswith(word)}
        found = next(iter(like.values())) if len(like) == 1 else None
    return None if found is None or found.nargs == 0 else found


def complete(parser: argparse.ArgumentParser, typed: TypedLine, names: Names | None) -> list[str]:
    """All that the last word may become, as it is written then. One that is whole ends with a
    space."""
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
            found = [] if action is None else [
                (f"{option}={name}", ends) for name, ends in _values(action, place, value, names)]
        else:
            found = [(name, True) for name in options_of(place.parser)]
    elif subcommands(place.parser) is not None:
        found = [(name, True) for name in listed_commands(place.parser)]
    else:
        argument = _argument(place)
        found = [] if argument is None else _values(argument, place, word, names)
    return [typed.with_rest(name, ends) for name, ends in found
            if name.startswith(word) and name.isprintable()]


def _argument(place: Place) -> argparse.Action | None:
    """The one that comes next."""
    wanted = [action for action in place.parser._actions if not action.option_strings]
    if len(place.given) < len(wanted):
        return wanted[len(place.given)]
    return wanted[-1] if wanted and wanted[-1].nargs in ("+", "*") else None


def _values(action: argparse.Action, place: Place, word: str,
            names: Names | None) -> list[tuple[str, bool]]:
    """(what it may be, whether that is whole)."""
    if action.choices is not None:
        return [(str(choice), True) for choice in action.choices]
    takes = _TAKES.get(str(action.metavar), "")
    if action.metavar == "NAME" and place.given:        # of watch
        takes = _QUEUES if place.given[0] == _WATCH_QUEUE else _KEYS
    if takes == _FILES:
        return _files(word)
    if names is None or not takes:
        return []
    if takes == _NODES:
        before, comma, _ = word.rpartition(",")         # of -s A,B,C
        return [(before + comma + address, True) for address in names.nodes()]
    found = names.queues(word) if takes == _QUEUES else names.keys(word)
    # where there are more, the word itself keeps the shell from writing what these have in common
    more = [(word, False)] if len(found) >= NAMES_MAX else []
    return more + [(name, True) for name in found]


def _files(word: str) -> list[tuple[str, bool]]:
    folder, slash, beginning = word.rpartition("/")
    before = folder + slash
    try:
        with os.scandir(os.path.expanduser(before) or ".") as entries:
            return sorted((before + entry.name + ("/" if entry.is_dir() else ""),
                           not entry.is_dir()) for entry in entries
                          if beginning or not entry.name.startswith("."))
    except OSError:
        return []
