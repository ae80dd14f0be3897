"""Tokens, and the URL that carries one: raftnet://NAME.IDMAC@ADDRESS,.../PIN.

A token is a name, a dot, an id of 16 hex digits, and a MAC of 32 hex digits that is derived from
the cluster's secret. The *pin* is the fingerprint of the nodes' TLS certificate. No error and no
`repr` in this file shows a token.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field

from raftnet.errors import MalformedError
from raftnet.input.addresses import AROUND, read_addresses
from raftnet.wire.address import parse_address

ROOT_NAME = "root"
ROOT_ID = 0
AWS_REGION = "local"  # AWS SDKs need a region; the web process accepts any
_SCHEME = "raftnet://"
_KEY_ID = re.compile(r"([a-z0-9][a-z0-9_-]{0,62})\.([0-9a-f]{16})")
_MAC_DIGITS = 32
_TOKEN = re.compile(f"{_KEY_ID.pattern}[0-9a-f]{{{_MAC_DIGITS}}}")
_PIN = re.compile(r"[0-9a-f]{32}")
_TOKEN_OR_PIN = re.compile(r"@|\d/\w")
_ADVICE = "copy the whole URL again; `raftnet token url NAME --secret FILE` prints it"


@dataclass(frozen=True)
class Credential:
    """A token, and the pin of the only certificate to which it may be sent."""

    pin: str
    token: str = field(repr=False)


def read_token(token: str) -> tuple[str, int]:
    """Return a token's name and id. Raises MalformedError if it does not have a token's form."""
    match = _TOKEN.fullmatch(token)
    if match is None:
        raise MalformedError(f"a token must be a name, a dot and 48 hex digits: {_ADVICE}")
    return match[1], int(match[2], 16)


def split_token(token: str) -> tuple[str, str]:
    """Split a token into the two parts of an AWS access key, for clients of the SQS API.

    Return the access key id, which is NAME.ID, and the secret access key, which is the MAC.
    """
    return token[:-_MAC_DIGITS], token[-_MAC_DIGITS:]


def read_key_id(key_id: str) -> tuple[str, int] | None:
    """Return the token name and id in an AWS access key id, or None if it has another form."""
    match = _KEY_ID.fullmatch(key_id)
    if not match:
        return None
    return match[1], int(match[2], 16)


def is_url(text: str) -> bool:
    """Return whether the text is meant as a URL with a credential, even if it is invalid.

    It must have a trace of a token or a pin. A plain raftnet://HOST:PORT is an ordinary address.
    """
    text = text.strip(AROUND).lower()
    return text.startswith(_SCHEME) and _TOKEN_OR_PIN.search(text) is not None


def read_url(text: str) -> tuple[list[str], Credential]:
    """Return the addresses and the credential of a URL. Raises MalformedError."""
    url = text.strip(AROUND)
    if "://" in text and not url.lower().startswith(_SCHEME):
        parse_address(url)  # always raises for a URL, with an error that names the scheme
    token, at_sign, after_token = url[len(_SCHEME) :].partition("@")
    if not is_url(text) or not at_sign:
        raise MalformedError(
            f"a URL must have the form {_SCHEME}TOKEN@HOST:PORT,.../PIN: {_ADVICE}"
        )
    read_token(token)  # only to check its form
    addresses, _, pin = after_token.rstrip("/").partition("/")
    if not _PIN.fullmatch(pin):
        raise MalformedError(
            f"a URL must end with a slash and a certificate pin of 32 hex digits: {_ADVICE}"
        )
    return read_addresses(addresses), Credential(pin, token)


def format_url(addresses: Iterable[str], credential: Credential) -> str:
    """Return the URL, with the token in it."""
    return f"{_SCHEME}{credential.token}@{','.join(addresses)}/{credential.pin}"
