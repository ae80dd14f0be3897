"""Times and sizes as people type them: `10s`, `1h30m`, `250ms`; `64M`, `1.5G`.

Rules: a number alone is seconds, or bytes. Sizes follow GNU's tools: K, M, G, T and KiB, ... are
powers of 1024; kB, MB, GB, TB are powers of 1000. `1,5` is `1.5`. What may be one and a half as
well as fifteen hundred (`1.500s`) is refused. All errors are a MalformedError that shows examples.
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
_TIMES_MS = _UNITS_MS | {
    word: _UNITS_MS[unit] for unit, words in _TIME_WORDS.items() for word in words
}
_SIZES = {"": 1, "b": 1, "byte": 1, "bytes": 1} | {
    letter + more: base**power
    for power, letter in enumerate("kmgt", 1)
    for more, base in (("", 1 << 10), ("ib", 1 << 10), ("b", 1_000))
}
TIME_UNITS = frozenset(_TIMES_MS)
SIZE_UNITS = frozenset(_SIZES) - {""}
# Patterns are compiled when they are first wanted: most programs never type anything.
_SEPARATORS = " '’_\u00a0\u2009\u202f"  # between thousands, and never before decimals
_DECIMAL = r"(?:\d+(?:[.,]\d*)?|[.,]\d+)"
_PART = rf"(?ai)\s*({_DECIMAL})\s*([a-z]+)"
_SIZE = rf"(?ai)({_DECIMAL})\s*([a-z]*)"
_THOUSANDS = (
    rf"(?a)\d{{1,3}}(?:([.,])\d{{3}}(?:\1\d{{3}})+|(?:[{_SEPARATORS}]\d{{3}})+)"
    r"(?!\d)"
)
_DOUBTFUL = r"(?a)([1-9]\d{0,2})[.,](\d{3})"


def read_time(text: str, say: Callable[[str], None] | None = None) -> float:
    """Seconds, from 0 on. `say`: where a number alone is doubtful (`1.000`), it is taken as it
    always was, and this gets a line; without it, such a number is refused."""
    word = _plain(text, TIME_FORMS)
    try:
        seconds = float(word)
    except ValueError:
        seconds = _time_with_units(word)
    else:
        if re.fullmatch(_DOUBTFUL, word):
            if say is None:
                raise _doubt(word)
            say(f"{word} is read as {seconds:g} s; if the point is a thousands separator, omit it")
    if not 0 <= seconds <= SECONDS_MAX:  # refuses nan too
        raise _no_time(text)
    return seconds


def _time_with_units(word: str) -> float:
    total_ms, last_ms, end = 0.0, 0, 0
    while part := re.compile(_PART).match(word, end):  # a search would take quadratic time
        number, unit = part.groups()
        unit_ms = _TIMES_MS.get(unit.lower(), 0)
        # each unit is smaller than the one before; M might be meant as months
        if not unit_ms or last_ms and unit_ms >= last_ms or unit == "M":
            raise _no_time(word)
        total_ms += _decimal(number) * unit_ms
        last_ms, end = unit_ms, part.end()
    if not end and re.fullmatch(f"(?a){_DECIMAL}", word):
        return _decimal(word)  # 1,5
    if end != len(word) or not end:
        raise _no_time(word)
    return total_ms / 1_000


def read_size(text: str) -> int:
    """Bytes, from 0 on; a part of one is left out."""
    found = re.fullmatch(_SIZE, _plain(text, SIZE_FORMS))
    factor = _SIZES.get(found[2].lower()) if found is not None else None
    if found is None or factor is None or not found[2] and not found[1].isdigit():
        if found is not None and not found[2]:
            _decimal(found[1])  # says that it is doubtful, where it is
        raise MalformedError(
            f"{shown(text)} is not a size: use a form such as {SIZE_FORMS}, or a number of bytes"
        )
    if found[1].isdigit():
        return int(found[1][:40]) * factor
    return int(_decimal(found[1]) * factor)


def read_whole(text: str) -> int | None:
    """A whole number from 0 on; None where it is none. Raises MalformedError for `1.000`."""
    word = _plain(text, "1000")
    if word.isascii() and word.isdigit():
        return int(word[:40])
    if re.fullmatch(_DOUBTFUL, word):
        raise _doubt(word)
    return None


def _decimal(number: str) -> float:
    """With a point or a comma before the decimals."""
    if re.fullmatch(_DOUBTFUL, number):
        raise _doubt(number)
    return float(number.replace(",", "."))


def _plain(text: str, forms: str) -> str:
    """With single blanks, and without what stands between thousands where it can be nothing else:
    1,000,000 and 10 000."""
    word = text.strip()
    if len(word) > TEXT_MAX:
        raise MalformedError(
            f"{shown(word)} is too long: use at most {TEXT_MAX} characters, in a "
            f"form such as {forms}"
        )
    found = re.match(_THOUSANDS, word)
    if found is not None:
        word = re.sub(r"\D", "", found[0]) + word[found.end() :]
    return " ".join(word.split())


def _doubt(word: str) -> MalformedError:
    found = re.fullmatch(_DOUBTFUL, word)
    assert found is not None, "only called for these"
    whole, rest = found.groups()
    decimals = rest.rstrip("0")
    return MalformedError(
        f"{word!r} is ambiguous: write either "
        f"{whole}{'.' if decimals else ''}{decimals} or {whole}{rest}"
    )


def _no_time(text: str) -> MalformedError:
    return MalformedError(
        f"{shown(text)} is not a duration: use a form such as {TIME_FORMS}, or a number of seconds"
    )
