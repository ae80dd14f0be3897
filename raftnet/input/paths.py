"""Reads paths that no shell has expanded, because they follow `=`, are quoted or are in a file."""

import os
import re

from raftnet.errors import MalformedError
from raftnet.input.quoting import shown


def read_path(text: str) -> str:
    """Return the path with a leading ~ expanded to the home folder.

    A path that exists exactly as written is returned unchanged. Earlier versions did not expand ~,
    so a user's data may be in a folder that is really called ~.

    Raise MalformedError for any other path that starts with a variable, such as $HOME or %TEMP%.
    """
    if os.path.lexists(text):
        return text
    variable = re.match(r"\$\w+|\$\{\w+\}|%\w+%", text)
    if variable is not None:
        raise MalformedError(
            f"{shown(text)}: the variable {variable[0]:.80} is not expanded here; "
            "write the actual path"
        )
    return os.path.expanduser(text)
