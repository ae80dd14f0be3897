"""The converters that choose between alternatives: unions and literals.

`conversion.py` defines the terms, and task-messages.md has the order in which members are tried.
"""

import functools
import operator
from collections import abc
from types import NoneType
from typing import Any

from raftnet.tasks.serialization.contents import ATOMS, parts_of
from raftnet.tasks.serialization.conversion import (
    CONVERSION,
    DEPTH,
    Convert,
    Misfit,
    Mode,
    Place,
    mismatch,
    show,
)
from raftnet.tasks.serialization.plainjson import convert_untyped
from raftnet.tasks.serialization.scalars import JsonNumber

# The number of adaptations that a member needed, and its result. For speed, it is a plain tuple.
Fit = tuple[int, Any]
_adaptations_of = operator.itemgetter(0)


class Union:
    """Converts the values of a union.

    A number, a bool or None is taken as its own type, if the union has that type. For any other
    value, the first round takes the first member that fits by the basic rules. If there is none,
    the second round takes the member that needs the fewest adaptations by the extended rules.
    """

    def __init__(
        self,
        annotations: abc.Sequence[Any],
        basic_members: tuple[Convert, ...],
        members: tuple[Convert, ...],
        mode: Mode,
    ):
        """`members` and `basic_members` convert the annotations, except for None."""
        self._writing = mode.writing
        self._members = members
        self._basic_members = basic_members
        self._rounds = [basic_members]
        if mode.extended:
            self._rounds.append(members)
        # A value of one of these classes is taken as it is, without trying the members.
        self._own_types = {kind for kind in (NoneType, bool, int, float) if kind in annotations}
        if float in self._own_types:
            self._own_types.add(JsonNumber)
        self._description = _describe_union(annotations)

    def converter(self) -> Convert:
        """Return the union's converter. A union such as `UUID | None` gets a simpler one."""
        if len(self._members) == 1:
            return self._convert_by_only_member
        return self._convert_by_best_member

    def _convert_by_only_member(self, value: Any, place: Place) -> Any:
        if type(value) in self._own_types:
            return convert_untyped(value, place)
        (member,) = self._members
        return member(value, place)

    def _convert_by_best_member(self, value: Any, place: Place) -> Any:
        kind = type(value)
        if kind in self._own_types:
            return convert_untyped(value, place)

        # Without a cache, nested unions would retry their members in exponential time. A flat value
        # has no nested unions, so its results are not kept in the conversion.
        if kind in (list, dict):
            is_flat = ATOMS.issuperset(map(type, parts_of(value)))
        else:
            is_flat = kind in ATOMS
        conversion = place[CONVERSION]
        cache = {} if is_flat else conversion

        adaptations_before = conversion.adaptations  # _try_members resets the count
        for members in self._rounds:
            key = (id(value), members)
            if key not in cache:
                adaptations, result = self._try_members(members, value, place)
                cache[key] = (adaptations, result, value)
            adaptations, result, _ = cache[key]
            if not isinstance(result, Misfit):
                conversion.adaptations = adaptations_before + adaptations
                return result
        raise Misfit(*result.args)  # the error of the last round

    def _try_members(self, members: tuple[Convert, ...], value: Any, place: Place) -> Fit:
        """Return the best fit of one round. If there is none, the fit's result is a Misfit."""
        conversion = place[CONVERSION]
        fits: list[Fit] = []
        failures = []  # the arguments of each Misfit
        for member in members:
            conversion.adaptations = 0
            try:
                result = member(value, place)
            except Misfit as misfit:
                failures.append(misfit.args)
                continue
            if members is self._basic_members or conversion.adaptations == 0:
                return 0, result
            fits.append((conversion.adaptations, result))

        if not fits:
            return 0, self._most_specific_error(failures, value, place)
        if self._writing:  # a tie is safe, because the result is read back and compared
            return min(fits, key=_adaptations_of)
        best = unambiguous_best(fits)
        if best is None:
            return 0, Misfit(
                value, place, f"could be {self._description}; send the exact form of one of them"
            )
        return best

    def _most_specific_error(
        self, failures: list[tuple[Any, ...]], value: Any, place: Place
    ) -> Misfit:
        """Return the error about the deepest part of the value, or else an error about the union.

        The member that got furthest into the value is probably the intended one.
        """
        deepest_failure = None
        greatest_depth = place[DEPTH]
        for failure in failures:
            _, failed_place, _ = failure
            if failed_place[DEPTH] > greatest_depth:
                deepest_failure = failure
                greatest_depth = failed_place[DEPTH]
        if deepest_failure is None:
            return mismatch(value, place, f"a valid {self._description}")
        return Misfit(*deepest_failure)


def _describe_union(annotations: abc.Sequence[Any]) -> str:
    """Return a text such as "UUID or str or None"."""
    names = []
    for annotation in annotations:
        name = getattr(annotation, "__name__", str(annotation))
        names.append(name.replace("NoneType", "None"))
    return " or ".join(dict.fromkeys(names))


def unambiguous_best(fits: list[Fit]) -> Fit | None:
    """Return the fit with the fewest adaptations, or None for a tie between different results."""
    best, *others = sorted(fits, key=_adaptations_of)
    for other in others:
        if _adaptations_of(other) == _adaptations_of(best) and other != best:
            return None
    return best


def literal_converter(choices: tuple[Any, ...], options: list[Convert], mode: Mode) -> Convert:
    """Return the converter of `Literal[*choices]`.

    It tries the converters in `options` in turn, and accepts only a value that is a choice.
    """
    expected = f"one of {show(choices)}"
    # The class must match too, because values such as True and 1 are equal.
    typed_choices = [(type(choice), choice) for choice in choices]

    def convert_and_check(option: Convert, value: Any, place: Place) -> Any:
        result = option(value, place)
        python_value = value if mode.writing else result
        if (type(python_value), python_value) not in typed_choices:
            raise mismatch(value, place, expected)
        return result

    checked_options = [functools.partial(convert_and_check, option) for option in options]
    return first_fit(*checked_options)


def first_fit(*options: Convert) -> Convert:
    """Return a converter that uses the first option that fits, or raises the first one's error."""

    def convert(value: Any, place: Place) -> Any:
        conversion = place[CONVERSION]
        adaptations_before = conversion.adaptations
        failures = []  # the arguments of each Misfit
        for option in options:
            try:
                return option(value, place)
            except Misfit as misfit:
                failures.append(misfit.args)
                conversion.adaptations = adaptations_before
        raise Misfit(*failures[0])

    return convert
