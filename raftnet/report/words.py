"""Counts, and users' names and texts, as they appear in a sentence."""

_TEXT_MAX = 80  # characters of a name, a consumer or a reason


def counted(count: int, noun: str) -> str:
    """Return a count with its noun, such as "1,200 messages"."""
    if count == 1:
        return f"{count:,} {noun}"
    return f"{count:,} {noun}s"


def shown(data: bytes, length_max: int = _TEXT_MAX) -> str:
    """Return the start of a user's text, with unprintable characters escaped."""
    text = data.decode("utf-8", "backslashreplace")
    if not text.isprintable():
        text = "".join(map(_printable, text))
    if len(text) > length_max:
        return text[: length_max - 3] + "..."
    return text


def _printable(character: str) -> str:
    if character.isprintable():
        return character
    return ascii(character)[1:-1]  # without the quotes


def shown_name(name: bytes, length_max: int = _TEXT_MAX) -> str:
    """Return a name for display: cut to `length_max` characters, with unprintable characters
    escaped, and in quotes if it has a space."""
    text = shown(name, length_max)
    if " " in text:
        return f'"{text}"'
    return text
