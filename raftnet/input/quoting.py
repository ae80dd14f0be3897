"""Quotes a user's value in a message: shortened, as JSON, or as a word of a shell command.

The value may contain an access *token*, which is secret. `hide_tokens` replaces each with ***.
"""

import json
import shlex
from collections import Counter
from collections.abc import Iterable
from itertools import islice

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


# --- JSON


def field_names(names: Iterable[object]) -> str:
    """Return the first few of these field names as a sorted list in one line, for an error."""
    first_names = sorted(islice(names, 100), key=str)
    return shortened(", ".join(map(shown, first_names)), most=200)  # at most 200 characters


def repeated_name(pairs: list[tuple[str, object]]) -> str:
    """Return the first name that occurs more than once among the members of a JSON object.

    The caller must know that there is such a name.
    """
    counts = Counter([name for name, _ in pairs])
    return next(name for name, count in counts.items() if count > 1)


def shown_json(value: object) -> str:
    """Return the start of a name or value as JSON, for an error."""
    return shortened(json.dumps(value, ensure_ascii=False))


# --- commands that the user can copy


def queue_option(name: bytes) -> str:
    """Return the option that selects a queue, quoted for a shell.

    Return "" if the name has a NUL byte, which no command-line argument can contain.
    """
    if b"\0" in name:
        return ""
    text = name.decode("utf-8", "surrogateescape")
    word = shell_word(text)
    if text.startswith("-"):  # as a separate word, the name would look like an option
        return f"--queue={word}"
    return f"-q {word}"


def shell_word(text: str) -> str:
    """Quote a word for a shell, using only printable characters and no backtick.

    In raftnet's messages, backticks mark the start and the end of a command.
    """
    if text.isprintable() and "`" not in text:
        return shlex.quote(text)
    # Use the form $'...', in which any byte can be written in octal. That is done for all
    # but printable ASCII, for ' and \, which are special in this form, and for ` and !.
    pieces = []
    for byte in text.encode("utf-8", "surrogateescape"):
        is_printable_ascii = 32 <= byte < 127
        if is_printable_ascii and byte not in b"'\\`!":
            pieces.append(chr(byte))
        else:
            pieces.append(f"\\{byte:03o}")
    return "$'" + "".join(pieces) + "'"


def name_words(names: list[bytes], options: str) -> str:
    """Return the arguments of a command: the names, quoted for a shell, and then `options`.

    A name that starts with - would look like an option. In that case the names come last, after --.
    """
    words = " ".join(shell_word(name.decode("utf-8", "surrogateescape")) for name in names)
    if any(name.startswith(b"-") for name in names):
        return f"{options} -- {words}"
    return f"{words} {options}"
