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
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)


def harmless_lines(text: str) -> str:
    """Escape characters that would control the terminal, except for line feeds and tabs."""
    return "\n".join("\t".join(map(one_line, line.split("\t"))) for line in text.split("\n"))


def width(text: str) -> int:
    """Return the number of terminal columns that the text occupies."""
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
    """Return whether the character is drawn in the cell of the previous one."""
    return (
        unicodedata.category(character) in _INVISIBLE
        and character != _SOFT_HYPHEN
        or "\u1160" <= character <= "\u11ff"
    )  # Hangul vowels and final consonants


def columns(rows: list[tuple[str, ...]]) -> list[str]:
    """Align rows of cells in columns as wide as their widest cell, two spaces apart."""
    widths = [max(map(width, column)) for column in zip(*rows, strict=True)][:-1]
    lines = []
    for *cells, last in rows:
        line = "".join(
            [
                f"{cell}{' ' * (wide - width(cell))}  "
                for cell, wide in zip(cells, widths, strict=True)
            ]
        )
        lines.append(line + last if last else line.rstrip(" "))
    return lines
