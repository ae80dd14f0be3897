"""Detects stray characters that copying and pasting leaves in the names of queues and keys.

A name may contain any bytes, so it is never changed. The caller tells the user what was found.
"""

from raftnet.input.addresses import INVISIBLE

# Each typographic opening quote, with the quotes that can close it.
QUOTES = {"“": "”“", "„": "“”", "‘": "’", "«": "»", "»": "«"}


def describe_name(name: str) -> str:
    """Return a phrase for the characters in the name that are surely unintended, or ""."""
    if len(name) > 1 and name[-1] in QUOTES.get(name[0], ""):
        return "typographic quotes, which the shell does not remove"
    if name.endswith("\r") and "\n" not in name:
        return "a trailing carriage return (probably from a file with Windows line endings)"
    if name.strip(INVISIBLE) != name or "\u00a0" in name:  # U+00A0 is a no-break space
        return "an invisible character (probably copied from a web page)"
    return ""


def is_padded(name: str) -> bool:
    """Return whether the name has spaces or tabs around other characters. This may be intended."""
    stripped = name.strip(" \t")
    return stripped not in ("", name)
