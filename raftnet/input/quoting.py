"""Shortens a user's value so that an error message can quote it.

The value may contain an access *token*, which is secret. `hide_tokens` replaces each with ***.
"""

from raftnet.input.redaction import hide_tokens

_SHOWN_MAX = 80  # characters of a value in an error
_TOKEN_MAX = 200  # characters in which a token is recognised


def shortened(text: str, most: int = _SHOWN_MAX) -> str:
    """Return the text, or if it is longer than `most` characters, its start and "...".

    Tokens are hidden before the text is cut, because a cut token would not be recognised later.
    """
    if len(text) <= most:
        return text
    start = hide_tokens(text[: most + _TOKEN_MAX])  # includes all of a token that spans the cut
    return start[:most] + "..."


def shown(value: object) -> str:
    """Return the start of a user's value for an error, without control characters."""
    try:
        return shortened(repr(value))
    except ValueError, RecursionError:  # too many digits, or nested too deeply
        return f"a very large {type(value).__name__}"
