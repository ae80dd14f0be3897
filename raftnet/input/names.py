"""Names of queues and keys that carry what came with copying. Any bytes are allowed in a name, so
it is never changed: whoever takes it says what it has."""

from raftnet.input.addresses import INVISIBLE

QUOTES = {"“": "”“", "„": "“”", "‘": "’", "«": "»", "»": "«"}  # and what ends each


def describe_name(name: str) -> str:
    """What surely nobody wants in this name; or nothing."""
    if len(name) > 1 and name[-1] in QUOTES.get(name[0], ""):
        return "typographic quotes, which the shell does not remove"
    if name.endswith("\r") and "\n" not in name:
        return "a trailing carriage return (probably from a file with Windows line endings)"
    if name.strip(INVISIBLE) != name or "\u00a0" in name:
        return "an invisible character (probably copied from a web page)"
    return ""


def is_padded(name: str) -> bool:
    """Whether blanks are around it, which may be wanted."""
    return name.strip(" \t") not in ("", name)
