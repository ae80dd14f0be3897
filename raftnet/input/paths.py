"""Names of files and folders where no shell has read them: behind `=`, in quotes, in a file."""

import os
import re

from raftnet.errors import MalformedError
from raftnet.input.quoting import shown


def read_path(text: str) -> str:
    """With the home folder in the place of a ~ at its beginning. What is there under the very name
    is meant: earlier versions made a folder called ~. Raises MalformedError for a variable."""
    if os.path.lexists(text):
        return text
    variable = re.match(r"\$\w+|\$\{\w+\}|%\w+%", text)
    if variable is not None:
        raise MalformedError(
            f"{shown(text)}: the variable {variable[0]:.80} is not expanded here; "
            "write the actual path"
        )
    return os.path.expanduser(text)
