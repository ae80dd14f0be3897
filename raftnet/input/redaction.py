"""Hides access tokens in texts that quote a user's input, such as errors and log lines."""

import re

# The user part of a URL, or something like the part of a token after its name. The match is loose,
# because a mistyped token is nearly as secret as a correct one.
_TOKEN = re.compile(r"(?<=://)[^\s/@]+(?=@)|(?<=\.)00\w{30,}|\b\w{20,}(?=@)", re.IGNORECASE)
# An AWS secret access key looks like a node id, so it is recognised only after its name or key id.
_SECRET_KEY = re.compile(
    r"""((?:secret_access_key|\.00[0-9a-f]{14})["' =,:]{1,8})(?!aws)\w{20,}""", re.IGNORECASE
)


def hide_tokens(text: str) -> str:
    """Return the text with *** in place of each token and AWS secret access key."""
    # Both patterns match only a text with an @, or with a word of at least 20 characters. Skipping
    # them saves time in a worker pool, which logs a line for each job.
    if "@" not in text and max(map(len, text.split()), default=0) < 20:
        return text
    return _SECRET_KEY.sub(r"\1***", _TOKEN.sub("***", text))
