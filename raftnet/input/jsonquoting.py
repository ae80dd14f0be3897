"""Quotes the names and values of a user's JSON in error messages."""

import json
from collections import Counter
from collections.abc import Iterable
from itertools import islice

from raftnet.input.quoting import shortened, shown


def field_names(names: Iterable[object]) -> str:
    """Return the first few of these field names as a sorted list in one line, for an error."""
    first_names = sorted(islice(names, 100), key=str)
    return shortened(", ".join(map(shown, first_names)), most=200)  # at most 200 characters


def repeated_name(pairs: list[tuple[str, object]]) -> str:
    """Return the first name that occurs more than once among the members of a JSON object.

    The caller must know that there is such a name.
    """
    counts = Counter([name for name, _ in pairs])
    return next(name for name, count in counts.items() if count > 1)


def shown_json(value: object) -> str:
    """Return the start of a name or value as JSON, for an error."""
    return shortened(json.dumps(value, ensure_ascii=False))
