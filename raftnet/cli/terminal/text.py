"""Escaping, measuring and aligning text from users and nodes for a terminal."""

import unicodedata

_JOINER = "\u200d"  # joins the next character to the previous one
_AS_EMOJI = "\ufe0f"  # makes the previous character as wide as an emoji
_INVISIBLE = ("Mn", "Me", "Cf")  # accents and format characters have no width
_SOFT_HYPHEN = "\u00ad"  # a format character that terminals do show


def one_line(text: str) -> str:
    """Escape characters that would break the line or control the terminal."""
    if text.isprintable():
        return text
    pieces = []
    for character in text:
        if character.isprintable():
            pieces.append(character)
        else:
            pieces.append(character.encode("unicode_escape").decode())
    return "".join(pieces)


def harmless_lines(text: str) -> str:
    """Escape characters that would control the terminal, except for line feeds and tabs."""
    lines = []
    for line in text.split("\n"):
        cells = map(one_line, line.split("\t"))
        lines.append("\t".join(cells))
    return "\n".join(lines)


def width(text: str) -> int:
    """Return the number of terminal columns that the text occupies."""
    if text.isascii():
        return len(text)
    total = 0
    last_width = 0  # of the last character that took up columns of its own
    follows_joiner = False
    for character in text:
        if character == _AS_EMOJI and last_width == 1:  # widens the previous character to 2 columns
            total += 1
            last_width = 2
        elif follows_joiner or _is_zero_width(character):  # is drawn with the previous character
            follows_joiner = character == _JOINER
        else:
            last_width = 1
            if unicodedata.east_asian_width(character) in "WF":  # wide or full-width
                last_width = 2
            total += last_width
    return total


def _is_zero_width(character: str) -> bool:
    """Return whether the character is drawn in the cell of the previous one."""
    if unicodedata.category(character) in _INVISIBLE and character != _SOFT_HYPHEN:
        return True
    return "\u1160" <= character <= "\u11ff"  # Hangul vowels and final consonants


def columns(rows: list[tuple[str, ...]]) -> list[str]:
    """Align rows of cells in columns as wide as their widest cell, two spaces apart."""
    column_widths = [max(map(width, column)) for column in zip(*rows, strict=True)]
    padded_widths = column_widths[:-1]  # the last column is not padded
    lines = []
    for *cells, last_cell in rows:
        line = ""
        for cell, column_width in zip(cells, padded_widths, strict=True):
            padding = " " * (column_width - width(cell))
            line += f"{cell}{padding}  "
        if last_cell:
            lines.append(line + last_cell)
        else:
            lines.append(line.rstrip(" "))
    return lines
