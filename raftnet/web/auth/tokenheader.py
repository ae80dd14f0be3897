"""Reads the token from the Authorization header. No error in this file shows any part of it."""

import base64

from raftnet.errors import ErrorCode, MalformedError
from raftnet.input.addresses import AROUND
from raftnet.security.credentials import is_url, read_token, read_url
from raftnet.web.http.messages import Problem, Request

_BASIC, _BEARER = "basic", "bearer"
_HOW = (
    "send `Authorization: Bearer TOKEN`, or log in with any user name and the token as the "
    "password; the token is the part of a raftnet:// URL before the @"
)
REFUSED = (
    "the cluster does not accept this token: it is mistyped, revoked, expired or from "
    "another cluster; check it, or get a new one with `raftnet token create`"
)


def _split(head: Request) -> tuple[str, str]:
    scheme, value, *_ = *head.headers.get("authorization", "").split(None, 1), "", ""
    return scheme.lower(), value


def is_basic(head: Request) -> bool:
    """Return whether the request has a login, which a browser adds whichever page asks."""
    return _split(head)[0] == _BASIC


def token_of(head: Request) -> str:
    """Return the request's token, which may also be given as a whole URL. Raises Problem."""
    scheme, value = _split(head)
    if scheme not in (_BASIC, _BEARER):
        raise unauthorized(head, f"a token is required: {_HOW}")
    try:
        data = value.encode("latin-1")
        if scheme == _BASIC:
            data = base64.b64decode(data, validate=True).partition(b":")[2]
        token = data.decode().strip(AROUND)
        if is_url(token):
            return read_url(token)[1].token
        read_token(token)
    except (ValueError, MalformedError):
        raise unauthorized(
            head, f"malformed token (expected a name, a dot and 48 hex digits): {_HOW}"
        ) from None
    return token


def unauthorized(head: Request, text: str) -> Problem:
    """Return a 401. A browser then asks for a login, unless a script has sent a token itself."""
    challenge = (
        'Bearer realm="raftnet", error="invalid_token"'
        if _split(head)[0] == _BEARER
        else 'Basic realm="raftnet", Bearer realm="raftnet"'
    )
    return Problem(401, text, {"WWW-Authenticate": challenge}, code=ErrorCode.UNAUTHENTICATED.name)
