r"""The rule by which a search of the dashboard or the command line matches a message.

A text is found as people see it, whatever its case and however it is stored:

- "müller" is in `Müller`, and in the JSON `"M\u00fcller"`. JSON may also escape `"`, `\`, `/` and
  other punctuation.
- `\xff` and `\n` also find the byte or the character that a listing shows in this way.
- `add(1, width=80)` is in a message that a listing shows as this call.

A node only compares bytes, ignoring the case of ASCII letters. So a search first skips the data
that fails a *sieve*: a tuple of byte strings in lower case, of which each match has at least one.
"""

import json
import re
from collections.abc import Callable

type Sieve = tuple[bytes, ...]

# JSON encoders do not escape these characters, and the text of a call does not add them, except for
# the space after a colon or a comma.
_PLAIN = r"(?:[A-Za-z0-9_.:@#$%*!?;|~^-]|(?<![:,]) )"
_ESCAPE = r"\\(?:[nrt]|x[0-9a-f]{2}|u[0-9a-f]{4}|U000[0-9a-f]{5}|U0010[0-9a-f]{4})"
_TOKEN = re.compile(rf"{_ESCAPE}|.", re.DOTALL)
_PLAIN_RUN = re.compile(rf"{_PLAIN}+")
# Letters and digits of any script, and symbols such as emoji. Surrogates stand for invalid bytes.
_WORD = re.compile(r"[0-9A-Za-z\xa0-\ud7ff\ue000-\U0010ffff]+")
_CALL_SYNTAX = re.compile(r"""[(),=:"\\\[\]{}]""")
_FINAL_SIGMA = "\N{GREEK SMALL LETTER FINAL SIGMA}"


class SearchText:
    """A text to search for. `sieves` has those that need the fewest comparisons first. If
    `is_plain`, a node finds exactly the matches by itself."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.is_plain = _PLAIN_RUN.fullmatch(text) is not None
        self.sieves = _sieves(text)
        self._may_be_in_call = _CALL_SYNTAX.search(text) is not None
        tokens = _TOKEN.findall(text)
        # JSON doubles every backslash. One expression for both forms could backtrack for very long.
        forms = {
            b"".join(_token_pattern(token, backslash) for token in tokens)
            for backslash in (b"\\", b"\\\\")
        }
        self._patterns = [re.compile(form) for form in forms]

    def is_in(self, data: bytes) -> bool:
        """Return whether the text is in the data."""
        lowered = data.lower()
        return any(pattern.search(lowered) for pattern in self._patterns)

    def is_in_body(self, body: bytes, call_text: Callable[[], str]) -> bool:
        """Return whether the text is in a message's body, or in the call that is shown for it."""
        if self.is_in(body):
            return True
        if not self._may_be_in_call:
            return False
        lowered = body.lower()
        if not all(passes(sieve, lowered) for sieve in self.sieves):
            return False
        return self.is_in(as_bytes(call_text()))


def passes(sieve: Sieve, lowered: bytes) -> bool:
    """Return whether data, with its ASCII letters in lower case, passes a sieve."""
    return any(part in lowered for part in sieve)


def as_bytes(text: str) -> bytes:
    """Encode a text. The surrogates that stand for invalid UTF-8 become the original bytes again.
    If the text has any other lone surrogate, all surrogates are written as escapes."""
    try:
        return text.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError:
        return text.encode("utf-8", "backslashreplace")


# --- the regular expression


def _token_pattern(token: str, backslash: bytes) -> bytes:
    """Return the expression for a character or an escape, in data that has this backslash."""
    if token == "\\":
        return re.escape(backslash)
    if len(token) == 1:
        spellings = _spellings(token)
    else:
        character = token.encode().decode("unicode_escape")
        spellings = {backslash + token[1:].encode().lower()}
        if character != "\\":
            spellings |= _spellings(character)
        if token[1] == "x" and not character.isascii():  # a byte that is not valid UTF-8
            spellings.add(character.encode("latin-1"))
    return b"(?:%b)" % b"|".join(map(re.escape, sorted(spellings)))


def _spellings(character: str) -> set[bytes]:
    """Return the bytes that may stand for a character, with ASCII letters in lower case."""
    if _PLAIN_RUN.fullmatch(character):
        return {character.encode().lower()}
    if character.isascii():
        spellings = {character.encode(), _as_json(character), b"\\u%04x" % ord(character)}
        if character == "/":
            spellings.add(b"\\/")
        return spellings
    upper = character.upper()
    cases = {character, character.lower(), upper, upper.lower()}
    if upper == _FINAL_SIGMA.upper():
        cases.add(_FINAL_SIGMA)
    letters = [case for case in cases if len(case) == 1 and not case.isascii()]
    return {encode(letter) for letter in letters for encode in (as_bytes, _as_json)}


def _as_json(text: str) -> bytes:
    """Return a text as in JSON that has only ASCII, without the quotes."""
    return json.dumps(text)[1:-1].encode()


# --- the sieves


def _sieves(text: str) -> list[Sieve]:
    """Return a sieve for each plain part of the text, and for each word that is not ASCII."""
    without_escapes = re.sub(_ESCAPE, "\\\\", text)
    parts = sorted(_PLAIN_RUN.findall(without_escapes), key=len, reverse=True)
    words = sorted(_WORD.findall(without_escapes), key=len, reverse=True)
    sieves: list[Sieve] = [(part.encode().lower(),) for part in parts]
    sieves += [_word_sieve(word) for word in words if not word.isascii()]
    return sorted(dict.fromkeys(sieves), key=len)


def _word_sieve(word: str) -> Sieve:
    """Return the sieve for a word that is not ASCII. Each mixture of cases would need a comparison
    of its own, so the word passes only in lower case, in upper case, capitalized, or as typed."""
    cased = [letter for letter in word if not letter.isascii() and letter.swapcase() != letter]
    if len(cased) > 1 and word[0] == cased[0]:
        word = word[1:]  # the rest of a capitalized word is in lower case
    cases = {word, _in_case(word, str.upper), _in_case(word, str.lower)}
    # Greek has another lower-case sigma at the end of a word, and the text may be a word's start.
    cases |= {
        case[:-1] + sigma
        for case in cases
        if case[-1].upper() == _FINAL_SIGMA.upper() and case[-1].islower()
        for sigma in (_FINAL_SIGMA, _FINAL_SIGMA.upper().lower())
    }
    return tuple(
        sorted({encode(case).lower() for case in cases for encode in (as_bytes, _as_json)})
    )


def _in_case(word: str, convert: Callable[[str], str]) -> str:
    """Convert each letter that has one counterpart outside ASCII. So "ß" does not become "SS"."""
    letters = []
    for letter in word:
        converted = convert(letter)
        if len(converted) != 1 or converted.isascii():
            converted = letter
        letters.append(converted)
    return "".join(letters)
