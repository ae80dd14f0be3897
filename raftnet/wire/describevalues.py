"""The one-line text form of messages, names, lists and settings. Rules: as in describe.py."""

import json
from collections.abc import Iterable
from itertools import islice

from raftnet.wire.auth import Role
from raftnet.wire.queuecommands import Expired, Overflow, Setting

MESSAGE_BYTES_SHOWN = 200
MESSAGES_SHOWN = 100


def describe_bytes(data: bytes) -> str:
    """A message or a name in double quotes; bytes that are no UTF-8 become \\xNN."""
    text = json.dumps(data[:MESSAGE_BYTES_SHOWN].decode("utf-8", "backslashreplace"),
                      ensure_ascii=False)
    # json leaves some characters that would break a line or turn it around on a terminal
    text = "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)
    if len(data) > MESSAGE_BYTES_SHOWN:
        text += f"... ({len(data)} bytes)"
    return text


def describe_name(name: bytes) -> str:
    """The name of a queue or a key: bare where that is clear, else in quotes."""
    text = name.decode("utf-8", "backslashreplace")
    if text and text.isprintable() and not any(c in ' "\\' for c in text):
        return text
    return describe_bytes(name)


def describe_number(kinds: type, number: int) -> str:
    """The name of a member of an enum in lower case, also where it is newer than this program."""
    try:
        return kinds(number).name.lower()
    except ValueError:
        return str(number)


def describe_list(texts: Iterable[str], count: int) -> str:
    """The first of `count` texts, and how many were left out."""
    shown = list(islice(texts, MESSAGES_SHOWN))
    left_out = count - len(shown)
    return " ".join(shown) + (f" ... ({left_out} more)" if left_out else "")


def describe_settings(settings: dict[int, int | bytes]) -> str:
    """`name value` of each."""
    texts = []
    for setting, value in settings.items():
        if setting == Setting.DEAD_LETTER:
            value = describe_name(value) if value else "default"
        elif setting == Setting.OVERFLOW:
            value = describe_number(Overflow, value)
        elif setting == Setting.EXPIRED:
            value = describe_number(Expired, value)
        texts.append(f"{describe_number(Setting, setting)} {value}")
    return " ".join(texts)


def describe_rights(role: int, prefix: bytes, expires_ms: int) -> str:
    """Return the role of a token, with its prefix and expiry if it has them."""
    return (f"role {describe_number(Role, role)}"
            + (f" prefix {describe_name(prefix)}" if prefix else "")
            + (f" expires {expires_ms} ms" if expires_ms else ""))
