"""Suggests the name that a mistyped or abbreviated word stands for ("did you mean ...?").

A wrong guess is worse than none, so a word that is merely similar gets no suggestion. A *slip* is
one wrong, missing or extra letter, or two adjacent letters that are swapped.
"""

from collections.abc import Iterable, Sequence

_PREFIX_MIN = 3  # the fewest letters of an abbreviation
_LONG = 8  # from this length on, a name may be typed with two slips
_DISTINCT = 6  # from this length on, a name is recognisable despite a wrong first letter
_GUESSES_MAX = 3


def did_you_mean(word: str, names: Iterable[str]) -> str:
    """Return "; did you mean X?", or an empty string if the word resembles none of the names."""
    return suggestion(likely_names(word, names))


def suggestion(guesses: Sequence[str]) -> str:
    """Return "; did you mean X, Y or Z?", or an empty string if there are no guesses."""
    if not guesses:
        return ""
    alternatives = [", ".join(guesses[:-1]), guesses[-1]]
    listed = " or ".join(part for part in alternatives if part)
    return f"; did you mean {listed}?"


def plain_word(word: str) -> str:
    """Return the word in lower case, without dashes and underscores."""
    return word.lower().replace("-", "").replace("_", "")


def likely_names(word: str, names: Iterable[str]) -> list[str]:
    """Return the names that fit the word best, or [] if none fits or too many fit equally well."""
    ranks = {}
    for name in names:
        rank = _rank(word, name)
        if rank is not None:
            ranks[name] = rank
    best_rank = min(ranks.values(), default=None)
    best_names = [name for name, rank in ranks.items() if rank == best_rank]
    if len(best_names) > _GUESSES_MAX:
        return []
    return best_names


def _rank(word: str, name: str) -> int | None:
    """Return how well the name fits the typed word (0 is best), or None if it does not fit."""
    typed = plain_word(word)
    meant = plain_word(name)
    if typed == meant:
        return 0
    if len(typed) < 2:
        return None
    starts_alike = typed[0] == meant[:1]
    if _is_within(typed, meant, slips=1):
        if sorted(typed) == sorted(meant):  # two letters are swapped
            return 1
        if starts_alike or len(meant) >= _DISTINCT:  # `fork` is not a typo of `work`
            return 2
    if len(typed) >= _PREFIX_MIN and meant.startswith(typed):  # an abbreviation
        return 3
    if name.startswith("--") and word.startswith(f"{name}-"):  # --wait-time for --wait
        return 3
    if starts_alike and len(meant) >= _LONG and _is_within(typed, meant, slips=2):
        return 4
    return None


def _is_within(typed: str, meant: str, slips: int) -> bool:
    """Return whether the words differ by at most `slips` wrong, missing, extra or swapped
    letters."""
    if abs(len(typed) - len(meant)) > slips:
        return False
    while typed and typed[0] == meant[:1]:  # skip the common prefix
        typed = typed[1:]
        meant = meant[1:]
    if typed == meant:
        return True
    if slips <= 0:
        return False
    # The first letters differ. Try each kind of slip, and compare the remainders after it.
    remainders = [
        (typed[1:], meant[1:]),  # a wrong letter
        (typed, meant[1:]),  # a missing letter
        (typed[1:], meant),  # an extra letter
    ]
    if typed[:2] == meant[:2][::-1]:  # swapped letters
        remainders.append((typed[2:], meant[2:]))
    return any(_is_within(*remainder, slips - 1) for remainder in remainders)
