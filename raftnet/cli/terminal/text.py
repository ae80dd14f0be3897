"""Texts of users and nodes, as a terminal may see them."""

import unicodedata

_JOINER = "\u200d"              # the next character becomes a part of the one before
_AS_EMOJI = "\ufe0f"            # the character before is as wide as an emoji
_INVISIBLE = ("Mn", "Me", "Cf")     # accents, and what only steers: they take no column
_SOFT_HYPHEN = "\u00ad"         # terminals show it all the same


def one_line(text: str) -> str:
    """With escapes for whatever would break the line, or be a command to a terminal."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)


def width(text: str) -> int:
    """How many columns of a terminal it takes."""
    if text.isascii():
        return len(text)
    columns = last = 0
    joined = False
    for character in text:
        if character == _AS_EMOJI and last == 1:
            columns += 1
            last = 2
        elif joined or _is_added(character):
            joined = character == _JOINER
        else:
            last = 2 if unicodedata.east_asian_width(character) in "WF" else 1
            columns += last
    return columns


def _is_added(character: str) -> bool:
    """Whether it is shown within the place of the one before."""
    return (unicodedata.category(character) in _INVISIBLE and character != _SOFT_HYPHEN
            or "\u1160" <= character <= "\u11ff")       # vowels and ends of a Korean syllable


def columns(rows: list[tuple[str, ...]]) -> list[str]:
    """Rows of cells as lines: columns as wide as their widest cell, two spaces apart."""
    widths = [max(map(width, column)) for column in zip(*rows, strict=True)][:-1]
    lines = []
    for *cells, last in rows:
        line = "".join([f"{cell}{' ' * (wide - width(cell))}  "
                        for cell, wide in zip(cells, widths, strict=True)])
        lines.append(line + last if last else line.rstrip(" "))
    return lines
