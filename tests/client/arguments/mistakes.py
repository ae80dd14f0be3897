"""Plausible wrong arguments, and what a caller may have meant by each.

A call may refuse any of these values. If it accepts one, it must have the same effect as with the
value that `meaning` returns. A value without a meaning must be refused.
"""

import math
from pathlib import Path

OMITTED = object()  # the call without this argument
NOTHING = object()  # the value has no meaning


def other_forms(example):
    """Return the example in the other types that may come from a file, a form or a loop."""
    forms = [[example]]
    if isinstance(example, str):
        forms += _other_forms_of_text(example)
    elif isinstance(example, list):
        forms = [example[0], tuple(example), dict.fromkeys(filter(_is_hashable, example))]
        if isinstance(example[0], str):
            forms += _other_forms_of_text(example[0])
    elif type(example) is int:
        forms += [str(example), float(example)]
    return [form for form in forms if form != {}]


def _other_forms_of_text(text):
    forms = [text.encode(), Path(text)]
    if text.startswith("127.0.0.1:"):
        host, port = text.split(":")
        forms += [(host, int(port)), [(host, int(port))], int(port)]
    return forms


def _is_hashable(value):
    return isinstance(value, str | int)


def a_function(*arguments):
    """A function where a value is expected."""


EMPTY = [None, False, 0, "", []]
UNRELATED = [True, -1, 7, 0.5, math.inf, "hello", "false", {"hello": 1}, a_function]


def wrong_values(example, kind):
    """Return the values to try in place of an example, without those that are plainly valid."""
    return other_forms(example) + EMPTY + [value for value in UNRELATED if kind(value) is not value]


def meaning(value, example, kind):
    """Return the valid argument that a wrong one stands for, or NOTHING."""
    if (own := kind(value)) is not NOTHING:
        return own
    if _is_among(value, other_forms(example)):
        return example
    if _is_among(value, EMPTY):
        return OMITTED
    return NOTHING


def _is_among(value, values):
    return any(type(value) is type(each) and value == each for each in values)


# --- The kinds of parameters. Each returns what a value means for that kind, or NOTHING.


def special(value):
    """Only its example is valid, such as an address or a cron rule."""
    return NOTHING


def anything(value):
    """A value that is stored as JSON or returned."""
    return value


def text(value):
    return value if isinstance(value, str) else NOTHING


def texts(value):
    """A list of texts. A dict stands for its keys, as in any loop."""
    if isinstance(value, dict):
        return list(value)
    return listed(value)


def text_or_texts(value):
    return value if isinstance(value, str) else texts(value)


def listed(value):
    return value if value == [] else NOTHING


def count(value):
    return int(value) if type(value) is int and value >= 0 or value is False else NOTHING


def limit(value):
    return None if value == math.inf else count(value)


def ids(value):
    return [value] if type(value) is int and value > 0 else listed(value)


def tag(value):
    """A group or a deduplication id."""
    return str(value) if type(value) in (str, int) else NOTHING


def time(value):
    return value if type(value) in (int, float) and value >= 0 else count(value)


def time_left(value):
    """The rest of a deadline, which is negative once that has passed."""
    return max(value, 0) if type(value) in (int, float) else count(value)


def time_limit(value):
    """False does not mean a limit of 0."""
    return NOTHING if value is False else time_left(value)


def flag(value):
    """Python's truth, except for a text, which may say "false" or be another argument."""
    return NOTHING if isinstance(value, str) and value else bool(value)


def function(value):
    return value if callable(value) else NOTHING


def or_none(kind):
    """Return the kind of a parameter for which None differs from omitting it."""
    return lambda value: None if value is None else kind(value)
