"""Names and texts quoted for a shell, for commands that the user can copy."""

import shlex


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
