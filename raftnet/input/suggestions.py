"""Did you mean: the name of which a wrong word is a typo or an abbreviation.

A wrong guess is worse than none, so a word that is merely similar gets no suggestion.
"""

from collections.abc import Iterable, Sequence

_PREFIX_MIN = 3  # letters of an abbreviation
_LONG = 8  # letters of a name in which two slips are accepted
_DISTINCT = 6  # letters of a name that is recognisable after a wrong first letter
_GUESSES_MAX = 3


def did_you_mean(word: str, names: Iterable[str]) -> str:
    """Return "; did you mean X?", or an empty string if the word is a slip for no name."""
    return suggestion(likely_names(word, names))


def suggestion(guesses: Sequence[str]) -> str:
    """Return "; did you mean X, Y or Z?", or an empty string if there are no guesses."""
    if not guesses:
        return ""
    listed = " or ".join(filter(None, (", ".join(guesses[:-1]), guesses[-1])))
    return f"; did you mean {listed}?"


def plain_word(word: str) -> str:
    """Return the word in lower case, without dashes and underscores."""
    return word.lower().replace("-", "").replace("_", "")


def likely_names(word: str, names: Iterable[str]) -> list[str]:
    """Return the names that fit the word best, unless there are too many to be a guess."""
    ranks = {name: rank for name in names if (rank := _rank(word, name)) is not None}
    best = min(ranks.values(), default=None)
    found = [name for name, rank in ranks.items() if rank == best]
    return found if len(found) <= _GUESSES_MAX else []


def _rank(word: str, name: str) -> int | None:
    """Return how well the name fits (0 is best), or None if it does not."""
    typed, meant = plain_word(word), plain_word(name)
    if typed == meant:
        return 0
    if len(typed) < 2:
        return None
    starts_alike = typed[0] == meant[:1]
    if _is_within(typed, meant, 1):
        if sorted(typed) == sorted(meant):  # two letters are swapped
            return 1
        if starts_alike or len(meant) >= _DISTINCT:  # `fork` is no typo of `work`
            return 2
    if len(typed) >= _PREFIX_MIN and meant.startswith(typed):
        return 3
    if name.startswith("--") and word.startswith(f"{name}-"):  # --wait-time for --wait
        return 3
    return 4 if starts_alike and len(meant) >= _LONG and _is_within(typed, meant, 2) else None


def _is_within(typed: str, meant: str, slips: int) -> bool:
    """Return whether the words differ by at most this many wrong, missing, extra or swapped
    letters."""
    if abs(len(typed) - len(meant)) > slips:
        return False
    while typed and typed[0] == meant[:1]:
        typed, meant = typed[1:], meant[1:]
    if typed == meant:
        return True
    rests = [(typed[1:], meant[1:]), (typed, meant[1:]), (typed[1:], meant)]
    if typed[:2] == meant[:2][::-1]:
        rests.append((typed[2:], meant[2:]))
    return slips > 0 and any(_is_within(*rest, slips - 1) for rest in rests)
