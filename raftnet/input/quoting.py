"""The start of a user's value, as an error quotes it."""

from raftnet.input.redaction import hide_tokens

_SHOWN_MAX = 80  # characters of a value in an error
_TOKEN_MAX = 200  # characters in which a token is recognised


def shortened(text: str, most: int = _SHOWN_MAX) -> str:
    """Return the start of a long text. Tokens are hidden first, because a cut token would not be
    recognised later."""
    return text if len(text) <= most else hide_tokens(text[: most + _TOKEN_MAX])[:most] + "..."


def shown(value: object) -> str:
    """Return the start of a user's value for an error, without control characters."""
    try:
        return shortened(repr(value))
    except (ValueError, RecursionError):  # too many digits, or nested too deeply
        return f"a very large {type(value).__name__}"
