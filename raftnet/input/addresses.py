"""Converts addresses as people type and paste them into the canonical form HOST:PORT.

Harmless extras are ignored: quotes, `http://`, a trailing slash, and spaces around or between
addresses. Full-width punctuation is read as ASCII. Anything that an address cannot express is
refused: a scheme for TLS, a path or a user. raftnet/wire/address.py defines a valid address.

A pasted URL may contain a password or an access token, which no error may show.
"""

import ipaddress
import re

from raftnet.errors import MalformedError
from raftnet.input.quoting import shortened, shown
from raftnet.input.redaction import hide_tokens
from raftnet.wire.address import format_address, parse_address

QUOTES = "\"'`“”„‟‘’‚‛«»"
INVISIBLE = "\u00a0\u00ad\u200b\u200c\u200d\u200e\u200f\u2060\ufeff"
AROUND = QUOTES + INVISIBLE + " \t\r\n"  # the characters that pasting leaves around a word
_FULL_WIDTH = str.maketrans("：，；．", ":,;.")  # as typed on Chinese and Japanese keyboards
_TLS_SCHEMES = ("https", "wss", "tls", "ssl", "amqps", "rediss")
_USER = re.compile(r"^([^:@]*://)?.*@", re.DOTALL)  # the start of a URL, with user and password


def read_address(text: str) -> str:
    """Return a typed address as HOST:PORT, or raise MalformedError with any token hidden."""
    try:
        return _read_address(text)
    except MalformedError as error:
        raise MalformedError(hide_tokens(str(error))) from None


def _read_address(text: str) -> str:
    """Do the work of `read_address`, except for hiding tokens in errors."""
    address = text.translate(_FULL_WIDTH).strip(AROUND + ",;")  # AROUND: quotes and white space
    scheme, separator, after_scheme = address.partition("://")
    # Errors quote this text, which has no password and no query.
    safe_text = _USER.sub(r"\1***@", text, count=1).partition("?")[0]

    # Two kinds of URL get a short error that quotes nothing but the scheme:
    # - a URL with a query, which may hold a token;
    # - a URL in brackets. If the user types a URL as the HOST of `node.py HOST PORT`, that program
    #   takes it for an IPv6 address, and adds the brackets.
    if separator and (scheme.startswith("[") or "?" in after_scheme):
        parse_address(address)  # always raises for a URL
    if separator and scheme.lower() in _TLS_SCHEMES:
        raise MalformedError(
            f"{shown(safe_text)}: nodes do not support {scheme}://, and it would not "
            f"enable encryption; write {_host_and_port(after_scheme)}, and for TLS use "
            "--secret FILE or a raftnet:// URL"
        )
    if scheme.lower() == "raftnet" and "@" in after_scheme:
        raise MalformedError(
            "expected an address (HOST:PORT), got a URL; pass the URL on its own, "
            "with -s or in RAFTNET_URL"
        )

    if separator:
        address = after_scheme
    address = address.rstrip("/")
    if "/" in address or "@" in address:
        raise MalformedError(
            f"expected only HOST:PORT, got {shown(safe_text)}; write {_host_and_port(address)}"
        )
    if "," in address or ";" in address:
        raise MalformedError(
            f"expected one address, got {shown(safe_text)} (if the command takes "
            "several addresses, separate them with spaces)"
        )
    host, _, port = address.rpartition(":")
    if host.isdigit() and not port.isdigit() and port:  # swapped, as in 5001:127.0.0.1
        address = f"{port}:{host}"
    return format_address(*parse_address(address))


def _host_and_port(text: str) -> str:
    """Return the HOST:PORT part of USER@HOST:PORT/PATH, shortened for an error."""
    _, _, without_user = text.rpartition("@")
    host_and_port, _, _ = without_user.partition("/")
    return shortened(host_and_port)


def read_addresses(text: str) -> list[str]:
    """Parse one or more addresses that are separated by commas, semicolons or spaces."""
    words = re.split(r"[\s,;]+", text.translate(_FULL_WIDTH).strip(AROUND + ",;"))
    if "@" in text:  # do not split a password, or an error could show a part of it
        words = [text]
    return [read_address(word) for word in words]


def is_address(text: str) -> bool:
    """Return whether `read_address` accepts the text."""
    try:
        read_address(text)
    except MalformedError:
        return False
    return True


def is_loopback(host: str) -> bool:
    """Return whether a host (without a port) can be reached only from this machine."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False  # a host name, which could resolve to any address
