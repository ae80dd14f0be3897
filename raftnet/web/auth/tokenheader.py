"""Reads the token from the Authorization header. No error in this file shows any part of it.

A request's `head` is its request line and headers. A *Problem* is a raised error response.
"""

import base64

from raftnet.errors import ErrorCode, MalformedError
from raftnet.input.addresses import AROUND
from raftnet.security.credentials import is_url, read_token, read_url
from raftnet.web.http.messages import Problem, Request

_BASIC = "basic"
_BEARER = "bearer"
_HOW = (
    "send `Authorization: Bearer TOKEN`, or log in with any user name and the token as the "
    "password; the token is the part of a raftnet:// URL before the @"
)
REFUSED = (
    "the cluster does not accept this token: it is mistyped, revoked, expired or from "
    "another cluster; check it, or get a new one with `raftnet token create`"
)


def _scheme_and_value(head: Request) -> tuple[str, str]:
    """Return the Authorization header's scheme in lower case, and its value. A missing part is an
    empty string."""
    words = head.headers.get("authorization", "").split(maxsplit=1)
    if not words:
        return "", ""
    if len(words) == 1:
        return words[0].lower(), ""
    scheme, value = words
    return scheme.lower(), value


def is_basic(head: Request) -> bool:
    """Return whether the request uses Basic authentication. After a login, a browser adds that
    header by itself, whichever page sends the request."""
    scheme, _ = _scheme_and_value(head)
    return scheme == _BASIC


def token_of(head: Request) -> str:
    """Return the request's token. The header may also hold a raftnet:// URL that contains the
    token. Raises Problem (401) if the token is missing or malformed."""
    scheme, value = _scheme_and_value(head)
    if scheme not in (_BASIC, _BEARER):
        raise unauthorized(head, f"a token is required: {_HOW}")
    try:
        data = value.encode("latin-1")
        if scheme == _BASIC:  # USER:PASSWORD, and the password is the token
            _, _, data = base64.b64decode(data, validate=True).partition(b":")
        token = data.decode().strip(AROUND)  # quotes and spaces left over from pasting
        if is_url(token):
            _, credential = read_url(token)
            return credential.token
        read_token(token)  # only to check its format
    except ValueError, MalformedError:
        raise unauthorized(
            head, f"malformed token (expected a name, a dot and 48 hex digits): {_HOW}"
        ) from None
    return token


def unauthorized(head: Request, text: str) -> Problem:
    """Return a 401 error with this text.

    A Basic challenge makes a browser show its login dialog. It is left out if the request had a
    Bearer token, because that was sent by a script.
    """
    scheme, _ = _scheme_and_value(head)
    if scheme == _BEARER:
        challenge = 'Bearer realm="raftnet", error="invalid_token"'
    else:
        challenge = 'Basic realm="raftnet", Bearer realm="raftnet"'
    return Problem(401, text, {"WWW-Authenticate": challenge}, code=ErrorCode.UNAUTHENTICATED.name)
