"""Parses times and sizes as people type them: `10s`, `1h30m`, `250ms`; `64M`, `1.5G`.

A number without a unit is seconds, or bytes. Sizes follow GNU's tools: K, M, G, T and KiB, ... are
powers of 1024; kB, MB, GB, TB are powers of 1000. `1,5` is `1.5`. An *ambiguous* number such as
`1.500`, which may mean 1.5 or 1500, is refused. Each error is a MalformedError that shows examples.
"""

import re
from collections.abc import Callable

from raftnet.errors import MalformedError
from raftnet.input.quoting import shown

SECONDS_MAX = 1e9
TEXT_MAX = 255
TIME_FORMS = "10s, 5m, 1h30m or 250ms"
SIZE_FORMS = "64M or 1.5G"
_UNITS_MS = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
_TIME_WORDS = {
    "ms": ("msec", "msecs", "millisecond", "milliseconds"),
    "s": ("sec", "secs", "second", "seconds"),
    "m": ("min", "mins", "minute", "minutes"),
    "h": ("hr", "hrs", "hour", "hours"),
    "d": ("day", "days"),
}
# The milliseconds for each spelling of a unit of time, and the bytes for each unit of size.
_TIMES_MS = _UNITS_MS | {
    word: _UNITS_MS[unit] for unit, words in _TIME_WORDS.items() for word in words
}
_SIZES = {"": 1, "b": 1, "byte": 1, "bytes": 1} | {
    letter + suffix: base**power
    for power, letter in enumerate("kmgt", 1)
    for suffix, base in (("", 1 << 10), ("ib", 1 << 10), ("b", 1_000))
}
TIME_UNITS = frozenset(_TIMES_MS)
SIZE_UNITS = frozenset(_SIZES) - {""}
# These patterns are compiled on first use, because most programs never parse typed input.
_SEPARATORS = " '’_\u00a0\u2009\u202f"  # they separate thousands, and never precede decimals
_DECIMAL = r"(?:\d+(?:[.,]\d*)?|[.,]\d+)"
_TIME_PART = rf"(?ai)\s*({_DECIMAL})\s*([a-z]+)"  # 1h30m has two parts
_SIZE = rf"(?ai)({_DECIMAL})\s*([a-z]*)"
# A number whose separators can only be those of thousands.
_THOUSANDS = (
    rf"(?a)\d{{1,3}}(?:([.,])\d{{3}}(?:\1\d{{3}})+|(?:[{_SEPARATORS}]\d{{3}})+)"
    r"(?!\d)"
)
_AMBIGUOUS = r"(?a)([1-9]\d{0,2})[.,](\d{3})"
_DIGITS_MAX = 40  # a longer whole number is cut to this many digits


def read_time(text: str, say: Callable[[str], None] | None = None) -> float:
    """Parse a duration, and return its seconds, which may be 0. Raise MalformedError.

    An ambiguous number without a unit, such as `1.000`, is normally refused. A caller that must
    accept it for compatibility passes `say`. The number is then read as a decimal, here 1 s, and
    `say` is called with a warning.
    """
    word = _normalize(text, TIME_FORMS)
    try:
        seconds = float(word)
    except ValueError:
        seconds = _time_with_units(word)
    else:
        if re.fullmatch(_AMBIGUOUS, word):
            if say is None:
                raise _ambiguity_error(word)
            say(f"{word} is read as {seconds:g} s; if the point is a thousands separator, omit it")
    if not 0 <= seconds <= SECONDS_MAX:  # refuses nan too
        raise _duration_error(text)
    return seconds


def _time_with_units(word: str) -> float:
    """Return the seconds of a duration that `float` cannot parse, such as `1h30m` or `1,5`."""
    total_ms = 0.0
    previous_unit_ms = 0
    position = 0
    # Read one part at a time, such as `1h` and then `30m`. Each match is anchored at `position`,
    # because a search would take quadratic time.
    while part := re.compile(_TIME_PART).match(word, position):
        number, unit = part.groups()
        unit_ms = _TIMES_MS.get(unit.lower(), 0)
        if not unit_ms or unit == "M":  # M might be meant as months
            raise _duration_error(word)
        if previous_unit_ms and unit_ms >= previous_unit_ms:  # the units must get smaller
            raise _duration_error(word)
        total_ms += _decimal(number) * unit_ms
        previous_unit_ms = unit_ms
        position = part.end()
    if position == 0 and re.fullmatch(f"(?a){_DECIMAL}", word):
        return _decimal(word)  # seconds with a decimal comma
    if position == 0 or position != len(word):  # no part was found, or other text follows
        raise _duration_error(word)
    return total_ms / 1_000


def read_size(text: str) -> int:
    """Parse a size, and return its bytes, rounded down; 0 is valid. Raise MalformedError."""
    match = re.fullmatch(_SIZE, _normalize(text, SIZE_FORMS))
    if match is None:
        raise _size_error(text)
    number, unit = match.groups()
    factor = _SIZES.get(unit.lower())
    if factor is None:
        raise _size_error(text)
    if number.isdigit():
        # A number of more than 40 digits is cut. What remains is still far above any real size.
        return int(number[:_DIGITS_MAX]) * factor
    value = _decimal(number)  # first, so that an ambiguous number gets its more helpful error
    if not unit:  # a fraction needs a unit
        raise _size_error(text)
    return int(value * factor)


def read_whole(text: str) -> int | None:
    """Parse a whole number of 0 or more. Return None if the text is not one.

    Raise MalformedError for an ambiguous number such as `1.000`, or for more than TEXT_MAX (255)
    characters.
    """
    word = _normalize(text, examples="1000")
    if word.isascii() and word.isdigit():
        # A number of more than 40 digits is cut. What remains is still far above any real count.
        return int(word[:_DIGITS_MAX])
    if re.fullmatch(_AMBIGUOUS, word):
        raise _ambiguity_error(word)
    return None


def _decimal(number: str) -> float:
    """Parse a number with a decimal point or comma. Raise MalformedError if it is ambiguous."""
    if re.fullmatch(_AMBIGUOUS, number):
        raise _ambiguity_error(number)
    return float(number.replace(",", "."))


def _normalize(text: str, examples: str) -> str:
    """Return the text with single spaces, and without unambiguous thousands separators.

    So `1,000,000` and `10 000` become plain digits. If the text is too long, raise a MalformedError
    that shows `examples`.
    """
    word = text.strip()
    if len(word) > TEXT_MAX:
        raise MalformedError(
            f"{shown(word)} is too long: use at most {TEXT_MAX} characters, in a "
            f"form such as {examples}"
        )
    match = re.match(_THOUSANDS, word)
    if match is not None:
        digits = re.sub(r"\D", "", match[0])
        word = digits + word[match.end() :]
    return " ".join(word.split())


def _ambiguity_error(word: str) -> MalformedError:
    """Return the error for a number such as `1.500`. It offers both readings: 1.5 and 1500."""
    match = re.fullmatch(_AMBIGUOUS, word)
    assert match is not None, "only called for these"
    before, after = match.groups()  # the digits around the separator
    as_decimal = f"{before}.{after.rstrip('0')}".removesuffix(".")
    return MalformedError(f"{word!r} is ambiguous: write either {as_decimal} or {before}{after}")


def _duration_error(text: str) -> MalformedError:
    return MalformedError(
        f"{shown(text)} is not a duration: use a form such as {TIME_FORMS}, or a number of seconds"
    )


def _size_error(text: str) -> MalformedError:
    return MalformedError(
        f"{shown(text)} is not a size: use a form such as {SIZE_FORMS}, or a number of bytes"
    )
