"""The options, the state and the errors that all converters share.

A *converter* is a function of a value and its place. It either *writes* (turns a Python value into
plain JSON) or *reads* (turns plain JSON into a Python value), and raises Misfit if it cannot.

A *part* is an item, key or field of a value, at any depth. Its *place* says where it is.

An *adaptation* is made when a converter accepts a part that does not have the exact class or JSON
form, such as a subclass of str for a str, or 2.0 for an int. A union counts adaptations to choose
between its members.

There are two sets of rules. The *basic rules* take only exact classes and raftnet's own forms. They
are those of version 0.1.0, and must not grow, because they decide which member of a union a stored
value has. The *extended rules* add subclasses, more types, and the forms of other languages.
"""

import reprlib
from collections import abc
from typing import Any, Final, NamedTuple

from raftnet.input.jsonbounds import VALUE_LEVELS_MAX

# The limit is fixed, so that a worker's stack has room for any value that was enqueued.
DEPTH_MAX = VALUE_LEVELS_MAX
_SHOWN_KEYS_MAX = 8  # in the path that an error shows


class Mode(NamedTuple):
    """The options with which a converter is built."""

    writing: bool
    skips_unknown: bool = False  # ignore the fields that a record does not declare
    extended: bool = True  # use the extended rules
    self_type: Any = None  # the record that typing.Self stands for

    @property
    def basic(self) -> Mode:
        """The mode that converts in the same direction by the basic rules, with no options."""
        return Mode(self.writing, extended=False)


class Conversion(dict[tuple[int, Any], Any]):
    """The state of converting one value.

    The dict has three kinds of keys:

    - (id(part), class): the part may arrive as an instance of this class.
    - (id(type(part)), class): the same, for all instances of the part's type.
    - (id(part), converters): the entry has the result of trying these members of a union.

    Each entry refers to its part, so that no other object can get the same id.
    """

    adaptations = 0
    has_models = False  # whether a pydantic model was written, so the value may need a note

    def allow(self, value: Any, kind: type) -> None:
        """Let `roundtrip.compare` accept the value as this class, and count an adaptation."""
        self[id(value), kind] = value
        self.adaptations += 1


# A place is (conversion, depth, key or index of the part, place of the container). The whole value
# has the depth 0, and neither key nor container. Every part needs a place, so for speed this is a
# plain tuple with named indexes.
Place = tuple[Conversion, int, Any, Any]
CONVERSION: Final = 0
DEPTH: Final = 1

Convert = abc.Callable[[Any, Place], Any]


def descend(place: Place, key: Any) -> Place:
    """Return the place of the item or field `key`. Raises Misfit if it is nested too deeply."""
    conversion, depth, _, _ = place
    if depth >= DEPTH_MAX:
        raise Misfit(
            key,
            place,
            f"is nested more than {DEPTH_MAX} levels deep, or in a cycle; flatten the value",
        )
    return conversion, depth + 1, key, place


class Misfit(Exception):
    """A part cannot be converted.

    The arguments are the part, its place, and the rest of a sentence that starts with the part.
    Unions discard many of these errors, so the text is only put together by `as_type_error`.
    """

    def as_type_error(self, subject: str) -> TypeError:
        """Return the one-line error for the user, in which `subject` names the whole value."""
        value, place, complaint = self.args
        location = _location(place)
        text = f"{subject}: {show(value)}{location} {complaint}"
        one_line = " ".join(text.split())
        return TypeError(one_line.encode(errors="backslashreplace").decode())


def _location(place: Place) -> str:
    """Return a text such as " at ['lines'][0]", or "" for the place of the whole value."""
    keys: list[Any] = []
    while place[DEPTH] > 0:
        _, _, key, place = place
        keys.insert(0, key)
    if not keys:
        return ""
    path = "".join(f"[{show(key)}]" for key in keys[:_SHOWN_KEYS_MAX])
    if len(keys) > _SHOWN_KEYS_MAX:
        path += "..."
    return f" at {path}"


def mismatch(value: Any, place: Place, expected: str, advice: str = "convert it") -> Misfit:
    """Return the error for a value that is not of the kind that `expected` describes."""
    return Misfit(value, place, f"is not {expected}; {advice}, or change the annotation")


def as_misfit(value: Any, place: Place, error: Exception, advice: str = "correct it") -> Misfit:
    """Return the error for an exception that was raised while the value was converted."""
    if isinstance(error, Misfit):
        return error
    return Misfit(
        value,
        place,
        f"cannot be converted ({type(error).__name__}: {error!s:.300}); "
        f"{advice}, or change the annotation",
    )


def show(value: Any) -> str:
    """Return a short repr for an error message, even if the value's own repr fails."""
    short = reprlib.Repr()
    short.maxlevel = 2
    short.maxstring = 60
    short.maxother = 120
    try:
        return short.repr(value)
    except Exception:  # noqa: BLE001  # user code may raise anything
        return f"a value of type {type(value).__name__}"
