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

        `breaks` is $COMP_WORDBREAKS. Bash replaces the text after an open quote, or else after the
        last unquoted break character; it also replaces that character if it is @ or $.
        """
        if self.quote:
            return self.quote_at + 1
        return max(
            (
                place + (self.written[place] not in "@$")
                for place in self.bare
                if self.written[place] in breaks
            ),
            default=0,
        )

    def with_rest(self, name: str, ends: bool) -> str:
        """Return the last word completed to `name`; with `ends`, close it and add a space."""
        rest = name[len(self.word) :]
        if self.quote == "'":
            rest = rest.replace("'", "'\\''")
        else:
            special = _SPECIAL_QUOTED if self.quote else _SPECIAL
            rest = "".join(f"\\{c}" if c in special else c for c in rest)
        return self.written + rest + (f"{self.quote} " if ends else "")


def read(line: str) -> TypedLine:
    """Split the line up to the cursor into words."""
    words: list[str] = []
    word: list[str] = []
    quote = ""
    begin: int | None = None  # of the current word; None between words
    bare: list[int] = []
    place = quote_at = 0
    while place < len(line):
        character = line[place]
        if begin is None and not character.isspace():
            begin = place
        if quote and character == quote:
            quote = ""
        elif (
            quote != "'"
            and character == "\\"
            and place + 1 < len(line)
            and (not quote or line[place + 1] in _SPECIAL_QUOTED)
        ):
            place += 1
            word.append(line[place])
        elif not quote and character in "'\"":
            quote, quote_at = character, place
        elif quote or not character.isspace():
            word.append(character)
            if not quote:
                bare.append(place)
        elif begin is not None:
            words.append("".join(word))
            word, begin, bare = [], None, []
        place += 1
    start = len(line) if begin is None else begin
    return TypedLine(
        words,
        "".join(word),
        line[start:],
        quote,
        tuple(at - start for at in bare),
        quote_at - start,
    )
