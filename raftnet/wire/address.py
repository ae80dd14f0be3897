"""`host:port`: how people and nodes name a node; `[::1]:5001` for IPv6.

Rules: text in, (host, port) out, and back; no name is looked up here. An address is compared as its
text, so `format_address(*parse_address(text))` is the one form that is kept.
"""

from raftnet.errors import MalformedError

PORT_MAX = 65_535
LABEL_BYTES_MAX = 63        # as DNS allows
HOST_BYTES_MAX = 255        # as DNS allows, and so that an address fits every layout


def parse_address(text: str) -> tuple[str, int]:
    """(host, port) of `host:port` or `[IPv6]:port`; the port is 1 to 65535.

    Raises MalformedError, with a text that says what is wrong and how it is written.
    """
    if not isinstance(text, str):
        raise MalformedError('an address must be a string such as "127.0.0.1:5001", not '
                             f"{type(text).__name__}")
    text = text.strip()
    if "://" in text:                       # the rest of a URL may have a password
        scheme = text.partition("://")[0].lstrip("[")[:16] + "://"
        raise MalformedError(f"{scheme!r} does not belong in a node's address: write HOST:PORT, "
                             "such as 127.0.0.1:5001, or the whole URL from `raftnet token url`")
    if len(text) > 2 * HOST_BYTES_MAX:      # too little is quoted to reveal a token's secret part
        raise MalformedError(f"{text[:16]!r}... is not an address: a host name can have at most "
                             f"{HOST_BYTES_MAX} bytes")
    if text.startswith("["):
        host, bracket, port = text[1:].partition("]")
        if not bracket or not port.startswith(":"):
            raise MalformedError(f"{text!r} is not an address: write an IPv6 address as [::1]:5001")
        port = port[1:]
        if ":" not in host:
            raise MalformedError(f"{text!r} is not an address: brackets are only for IPv6 "
                                 "addresses")
    else:
        host, colon, port = text.rpartition(":")
        if not colon:
            raise MalformedError(f"{text!r} is not an address: expected host:port, such as "
                                 "127.0.0.1:5001")
        if ":" in host:
            raise MalformedError(f"{text!r} is not an address: write an IPv6 address as [::1]:5001")
    if not host or len(host.encode("utf-8", "replace")) > HOST_BYTES_MAX \
            or any(c.isspace() or not c.isprintable() or c in "[]," for c in host):
        raise MalformedError(f"{text!r} is not an address: the host name is missing or invalid")
    if ":" not in host and any(not 1 <= len(label.encode()) <= LABEL_BYTES_MAX
                               for label in host.removesuffix(".").split(".")):
        raise MalformedError(f"{text!r} is not an address: each dot-separated part of a host name "
                             f"must have 1 to {LABEL_BYTES_MAX} characters")
    if not (port.isascii() and port.isdigit() and len(port) <= 5):
        raise MalformedError(f"{text!r} is not an address: the port must be a number")
    if not 1 <= int(port) <= PORT_MAX:
        raise MalformedError(f"{text!r} is not an address: the port must be 1 to {PORT_MAX}")
    return host, int(port)


def check_address(text: str) -> None:
    """Refuse what is not an address, or not written in the one form that is kept: it is compared as
    text. Raises MalformedError."""
    kept = format_address(*parse_address(text))
    if kept != text:
        raise MalformedError(f"the address {text[:HOST_BYTES_MAX]!r} must be written as {kept}")


def format_address(host: str, port: int) -> str:
    """The text of an address, with brackets around IPv6."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
