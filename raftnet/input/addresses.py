"""Addresses as people type and paste them, into the one form that is kept.

Rules: quotes, `http://`, a slash at the end, blanks and wide signs around or between addresses say
nothing and are left out. What asks for more than an address can give is refused: a scheme for
TLS, a path, a user. What an address is at all: raftnet/wire/address.py.
"""

import ipaddress
import re

from raftnet.errors import MalformedError
from raftnet.input.quoting import shortened, shown
from raftnet.input.redaction import hide_tokens
from raftnet.wire.address import format_address, parse_address

QUOTES = "\"'`“”„‟‘’‚‛«»"
INVISIBLE = "\u00a0\u00ad\u200b\u200c\u200d\u200e\u200f\u2060\ufeff"
AROUND = QUOTES + INVISIBLE + " \t\r\n"  # left around a word by pasting
_WIDE = str.maketrans("：，；．", ":,;.")  # of Chinese and Japanese keyboards
_ENCRYPTED = ("https", "wss", "tls", "ssl", "amqps", "rediss")
_USER = re.compile(r"^([^:@]*://)?.*@", re.DOTALL)


def read_address(text: str) -> str:
    """host:port; raises MalformedError."""
    try:
        return _read_address(text)
    except MalformedError as error:
        raise MalformedError(hide_tokens(str(error))) from None


def _read_address(text: str) -> str:
    word = text.translate(_WIDE).strip(AROUND + ",;")
    scheme, mark, rest = word.partition("://")
    text = _USER.sub(r"\1***@", text, 1).partition("?")[0]  # errors must show no password
    if mark and (scheme.startswith("[") or "?" in rest):  # [ is from `node.py HOST PORT`
        parse_address(word)
    if mark and scheme.lower() in _ENCRYPTED:
        raise MalformedError(
            f"{shown(text)}: nodes do not support {scheme}://, and it would not "
            f"enable encryption; write {_host_and_port(rest)}, and for TLS use "
            "--secret FILE or a raftnet:// URL"
        )
    if scheme.lower() == "raftnet" and "@" in rest:
        raise MalformedError(
            "expected an address (HOST:PORT), got a URL; pass the URL on its own, "
            "with -s or in RAFTNET_URL"
        )
    word = (rest if mark else word).rstrip("/")
    if "/" in word or "@" in word:
        raise MalformedError(
            f"expected only HOST:PORT, got {shown(text)}; write {_host_and_port(word)}"
        )
    if "," in word or ";" in word:
        raise MalformedError(
            f"expected one address, got {shown(text)} (if the command takes "
            "several addresses, separate them with spaces)"
        )
    host, _, port = word.rpartition(":")
    if host.isdigit() and not port.isdigit() and port:
        word = f"{port}:{host}"  # 5001:127.0.0.1
    return format_address(*parse_address(word))


def _host_and_port(text: str) -> str:
    return shortened(text.rpartition("@")[2].partition("/")[0])


def read_addresses(text: str) -> list[str]:
    """Addresses with commas between them, or blanks, or semicolons; at least one."""
    words = re.split(r"[\s,;]+", text.translate(_WIDE).strip(AROUND + ",;"))
    return [read_address(word) for word in ([text] if "@" in text else words)]


def is_address(text: str) -> bool:
    """Whether it can be read as one."""
    try:
        read_address(text)
    except MalformedError:
        return False
    return True


def is_loopback(host: str) -> bool:
    """Whether a host, without a port, is this machine as only its own programs reach it."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False  # a name: where it leads is not known
