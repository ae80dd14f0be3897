"""An argument parser that warns if a repeated option discards a value, as in `-q a -q b`.

The last value wins, as always in argparse. Values are compared after parsing, so `--wait 60s --wait
1m` gets no warning. The parser also keeps tokens out of its messages, and keeps abbreviations
working when an option is added.
"""

import argparse
import sys
from itertools import takewhile
from typing import Any, NoReturn

from raftnet.input.quoting import shortened, shown
from raftnet.input.redaction import hide_tokens

# These were added after a release, so they yield to other options: --se still means --servers.
_NEWER_OPTIONS = (
    "--secret",
    "--https",
    "--setup",
    "--time-limit",
    "--quiet",
    "--log-format",
    "--max-leased",
    "--rate",
    "--result",
    "--state",
    "--aws",
    "--shards",
    "--no-tracebacks",
    "--running",
    "--preload",
    "--history",
    "--history-size",
)
OPTIONS_MAX = 5_000  # argparse takes quadratic time for them
MESSAGE_MAX = 500  # characters of an error of argparse, which quotes whole arguments


class RepeatWarningParser(argparse.ArgumentParser):
    """A parser that calls `warn` once for each option that lost a value."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._given: dict[str, list[tuple[object, str]]] = {}  # by option: (value, typed text)
        self._is_subcommand = False

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        """Parse the words, then warn about discarded values.

        A second pass into an existing namespace does not warn again.
        """
        words = takewhile("--".__ne__, sys.argv[1:] if args is None else args)
        count = sum(1 for word in words if word[:1] == "-" and word.lstrip("-")[:1].isalpha())
        if count > OPTIONS_MAX:
            self.error(
                f"{count} options are too many: pass at most {OPTIONS_MAX}, and put texts "
                "that start with - after --"
            )
        if self._is_subcommand or namespace is not None:
            return super().parse_known_args(args, namespace)
        self._given = {}
        parsed = super().parse_known_args(args, namespace)
        for option, (*earlier, (used, used_text)) in self._given.items():
            ignored = dict.fromkeys(shown(text) for value, text in earlier if value != used)
            if ignored:
                self.warn(
                    hide_tokens(
                        f"{option} was given more than once: using {shown(used_text)}"
                        f", ignoring {shortened(', '.join(ignored), MESSAGE_MAX)}"
                    )
                )
        return parsed

    def warn(self, text: str) -> None:
        """Print a warning on stderr."""
        self._print_message(f"{self.prog}: {text}\n", sys.stderr)

    def error(self, message: str) -> NoReturn:
        """Print the usage and the message, and exit with status 2."""
        super().error(hide_tokens(shortened(message, 2 * MESSAGE_MAX)))  # with room for advice

    def _get_option_tuples(self, option_string: str) -> Any:
        found = super()._get_option_tuples(option_string)
        return [each for each in found if each[1] not in _NEWER_OPTIONS] or found

    def _get_values(self, action: argparse.Action, arg_strings: list[str]) -> Any:
        # argparse has no public hook that sees every occurrence of an option
        value = super()._get_values(action, arg_strings)
        if isinstance(action, argparse._SubParsersAction):
            command = action.choices[value[0]]  # an option may be both before and after it
            command._given, command._is_subcommand = self._given, True
        elif (
            action.option_strings
            and action.nargs != 0
            and not isinstance(action, argparse._AppendAction)
        ):
            self._given.setdefault("/".join(action.option_strings), []).append(
                (value, " ".join(arg_strings))
            )
        return value
