"""Types of command-line arguments that the measuring tools share."""

import argparse
import contextlib
import math
import os
from collections.abc import Callable, Collection


def names_of(choices: Collection[str]) -> Callable[[str], list[str]]:
    """Return a parser for some of the choices, separated by commas."""

    def parse(text: str) -> list[str]:
        for name in text.split(","):
            if name not in choices:
                raise argparse.ArgumentTypeError(f"expected {', '.join(choices)}, got {name!r}")
        return list(dict.fromkeys(text.split(",")))

    return parse


def positive(text: str) -> int:
    """Parse a whole number above 0."""
    if not (text.isascii() and text.isdigit() and int(text)):
        raise argparse.ArgumentTypeError(f"expected a whole number above 0, got {text!r}")
    return int(text)


def checkout(text: str) -> str:
    """Return the absolute path of a checkout of raftnet."""
    if not os.path.isfile(os.path.join(text, "node.py")):
        raise argparse.ArgumentTypeError(f"expected a checkout of raftnet, got {text!r}")
    return os.path.abspath(text)


def positive_factor(text: str) -> float:
    """Parse a finite number above 0."""
    with contextlib.suppress(ValueError):
        if 0 < float(text) < math.inf:
            return float(text)
    raise argparse.ArgumentTypeError(f"expected a number above 0, got {text!r}")
