"""Names and texts quoted for a shell, for commands that the user can copy."""

import shlex


def queue_option(name: bytes) -> str:
    """Return the option that selects a queue, quoted for a shell; "" if no argument can hold the
    name."""
    if b"\0" in name:
        return ""
    text = name.decode("utf-8", "surrogateescape")
    word = shell_word(text)
    return f"--queue={word}" if text.startswith("-") else f"-q {word}"


def shell_word(text: str) -> str:
    """Quote a word for a shell, using only printable characters."""
    if text.isprintable() and "`" not in text:
        return shlex.quote(text)
    return (
        "$'"
        + "".join(
            chr(byte) if 32 <= byte < 127 and byte not in b"'\\`!" else f"\\{byte:03o}"
            for byte in text.encode("utf-8", "surrogateescape")
        )
        + "'"
    )


def name_words(names: list[bytes], options: str) -> str:
    """Return names and options as the arguments of a command, quoted for a shell."""
    words = " ".join(shell_word(name.decode("utf-8", "surrogateescape")) for name in names)
    if any(name.startswith(b"-") for name in names):
        return f"{options} -- {words}"
    return f"{words} {options}"
