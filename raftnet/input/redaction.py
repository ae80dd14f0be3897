"""Removes tokens from texts that repeat what somebody typed."""

import re

# The user part of a URL, or something like the part of a token after its name. The match is loose,
# because a mistyped token is nearly as secret as a correct one.
_TOKEN = re.compile(r"(?<=raftnet://)[^\s/@]+(?=@)|(?<=\.)00\w{30,}|\b\w{20,}(?=@)",
                    re.IGNORECASE)


def hide_tokens(text: str) -> str:
    """Return the text with *** in place of each token."""
    return _TOKEN.sub("***", text)
