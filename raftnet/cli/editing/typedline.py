"""A partly typed line, split into words as a shell does, and the quoting of its completions."""

from typing import NamedTuple

_SPECIAL = set(" \t\"'\\$`&|;<>()[]{}*?!#~")  # special to a shell in some part of a word
_SPECIAL_QUOTED = set('"\\$`')  # special between double quotes


class TypedLine(NamedTuple):
    """A line up to the cursor. `written` is its last word as typed, `word` the same unquoted."""

    words: list[str]  # before the last word
    word: str
    written: str
    quote: str  # the quote that is still open, or ""
    bare: tuple[int, ...]  # offsets in `written` of characters that are not quoted or escaped
    quote_at: int  # offset in `written` of the open quote

    def kept_by_bash(self, breaks: str) -> int:
        """Return how many characters of `written` bash keeps when it inserts a completion.

        Bash replaces only the text after an open quote. Without one, it replaces the text after the
        last unquoted character of `breaks` ($COMP_WORDBREAKS). In `host:50`, for example, it keeps
        `host:`. If that character is @ or $, it is replaced too.
        """
        if self.quote:
            return self.quote_at + 1
        kept = 0
        for offset in self.bare:  # the characters that are not quoted or escaped
            character = self.written[offset]
            if character not in breaks:
                continue
            if character in "@$":
                kept = offset
            else:
                kept = offset + 1
        return kept

    def with_rest(self, name: str, ends: bool) -> str:
        """Return the last word as typed, extended to `name` with any necessary escapes.

        If `ends` is true, the word is complete: close an open quote, and add a space.
        """
        added = name[len(self.word) :]
        if self.quote == "'":  # to write a ', close the quote, escape the ', and open it again
            added = added.replace("'", "'\\''")
        elif self.quote:  # a double quote is open
            added = _with_backslashes(added, _SPECIAL_QUOTED)
        else:
            added = _with_backslashes(added, _SPECIAL)
        if ends:
            added += f"{self.quote} "
        return self.written + added


def _with_backslashes(text: str, special: set[str]) -> str:
    """Return the text with a backslash before each special character."""
    return text.translate({ord(character): f"\\{character}" for character in special})


def read(line: str) -> TypedLine:
    """Split the line up to the cursor into words, as a shell does.

    The last word is the one to complete, and is returned separately. It is empty after a space.
    """
    words: list[str] = []
    word: list[str] = []  # the characters of the current word, without quotes and escapes
    word_start: int | None = None  # None between words
    bare: list[int] = []  # where the current word has characters that are not quoted or escaped
    quote = ""  # the quote that is open
    quote_at = 0
    index = 0
    while index < len(line):
        character = line[index]
        if word_start is None and not character.isspace():
            word_start = index
        if quote and character == quote:
            quote = ""
        elif _is_escape(line, index, quote):
            index += 1
            word.append(line[index])
        elif quote:
            word.append(character)
        elif character in "'\"":
            quote = character
            quote_at = index
        elif not character.isspace():
            word.append(character)
            bare.append(index)
        elif word_start is not None:  # a space ends the word
            words.append("".join(word))
            word = []
            word_start = None
            bare = []
        index += 1

    if word_start is None:
        word_start = len(line)
    return TypedLine(
        words=words,
        word="".join(word),
        written=line[word_start:],
        quote=quote,
        bare=tuple(position - word_start for position in bare),
        quote_at=quote_at - word_start,
    )


def _is_escape(line: str, index: int, quote: str) -> bool:
    """Return whether line[index] is a backslash that escapes the next character.

    `quote` is the quote that is open there, or "".
    """
    if line[index] != "\\" or index + 1 == len(line) or quote == "'":
        return False
    # Between double quotes, a backslash escapes only a few characters.
    return not quote or line[index + 1] in _SPECIAL_QUOTED
