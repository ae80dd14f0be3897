"""AWS Signature Version 4.

A *token* is raftnet's credential. Its first part, NAME.ID, serves as the access key id, and its
second part, a MAC, as the secret key. A signature's *scope* is DAY/REGION/SERVICE/aws4_request. A
request's *head* is its method, path and headers.
"""

import hashlib
import hmac
import posixpath
import re
from datetime import datetime
from typing import NamedTuple
from urllib.parse import quote, unquote_to_bytes

from raftnet.security.credentials import AWS_REGION
from raftnet.web.http.messages import Request
from raftnet.web.sqs.errors import SqsError, shown

ALGORITHM = "AWS4-HMAC-SHA256"
SKEW_S_MAX = 15 * 60
_SERVICE = "sqs"
_CREDENTIAL = re.compile(
    r"(?<![^, ])Credential=(?P<key_id>[^/, ]+)/(?P<scope>(?P<day>[0-9]{8})/"
    r"(?P<region>[\w-]{1,64})/(?P<service>[\w-]{1,64})/aws4_request)",
    re.ASCII,
)
_AUTHORIZATION = re.compile(
    rf"{ALGORITHM} +{_CREDENTIAL.pattern}, *SignedHeaders=(?P<headers>[^, ]+), *"
    r"Signature=(?P<signature>[0-9a-f]{64})",
    re.ASCII,
).fullmatch
_has_time_format = re.compile(r"[0-9]{8}T[0-9]{6}Z").fullmatch
_SPACES = re.compile(r"[ \t]+")
# Unless these headers are signed, a recorded request could be given another meaning.
_MUST_SIGN = ("host", "x-amz-target")
_KEY_ADVICE = "`raftnet token url NAME --aws ENDPOINT` prints the access key of a token"


class Signature(NamedTuple):
    """The signature of a request, as its headers state it."""

    key_id: str
    scope: str  # DAY/REGION/sqs/aws4_request
    time: str
    headers: str  # the names of the signed headers, separated by semicolons
    value: str

    def text_to_sign(self, request: Request) -> bytes:
        """Return the bytes that the client has signed, if the request is unchanged."""
        headers = "".join(
            f"{name}:{_SPACES.sub(' ', request.headers.get(name, ''))}\n"
            for name in self.headers.split(";")
        )
        canonical = "\n".join(
            (
                request.method,
                _canonical_path(request.path),
                _canonical_query(request.query),
                headers,
                self.headers,
                hashlib.sha256(request.body).hexdigest(),
            )
        )
        digest = hashlib.sha256(canonical.encode("latin-1")).hexdigest()
        return f"{ALGORITHM}\n{self.time}\n{self.scope}\n{digest}".encode()

    def matches(self, text: bytes, secret_key: str) -> bool:
        """Return whether this is the signature of the text with that secret key."""
        # The signing key is derived with one HMAC for each part of the scope.
        key = f"AWS4{secret_key}".encode()
        for part in self.scope.split("/"):
            key = hmac.digest(key, part.encode(), "sha256")
        return hmac.compare_digest(hmac.digest(key, text, "sha256").hex(), self.value)


def read_signature(head: Request, now_s: float) -> Signature:
    """Parse a request's signature, and check its form, scope and time. Raises SqsError.

    `now_s` is the current Unix time. The signature's value is not verified here.
    """
    authorization = head.headers.get("authorization", "")
    if not authorization.startswith(ALGORITHM):
        raise SqsError(
            "MissingAuthenticationToken",
            f"the request must be signed with AWS Signature Version 4: {_KEY_ADVICE}",
        )
    match = _AUTHORIZATION(authorization)
    time = head.headers.get("x-amz-date", "")
    if match is None:
        raise _incomplete(
            f"the Authorization header must be `{ALGORITHM} Credential=KEY/DAY/"
            "REGION/sqs/aws4_request, SignedHeaders=NAMES, Signature=HEX`"
        )
    names = match["headers"].split(";")
    distinct_names = set(names)
    if not distinct_names.issuperset(_MUST_SIGN) or len(distinct_names) < len(names):
        raise _incomplete(
            "SignedHeaders must name each header once, and include " + " and ".join(_MUST_SIGN)
        )
    if abs(_read_time(time) - now_s) > SKEW_S_MAX:
        raise SqsError(
            "RequestExpired",
            f"the request was signed at {time}, which is more than "
            f"{SKEW_S_MAX // 60} minutes from the time of the web process: synchronize "
            "the clocks",
        )
    if match["service"] != _SERVICE or not time.startswith(match["day"]):
        raise SqsError(
            "SignatureDoesNotMatch",
            f"the credential's scope is {match['scope']}, but "
            f"it must have the day {time[:8]} and the service {_SERVICE}",
        )
    return Signature(match["key_id"], match["scope"], time, match["headers"], match["signature"])


def scope_of(head: Request) -> tuple[str, str]:
    """Return the region and the service in a request's Authorization header, unverified.

    If the header has no scope, return the default region and "sqs".
    """
    match = _CREDENTIAL.search(head.headers.get("authorization", ""))
    if match is None:
        return AWS_REGION, _SERVICE
    return match["region"], match["service"]


def mismatch() -> SqsError:
    """Return the error for a wrong signature."""
    return SqsError(
        "SignatureDoesNotMatch",
        "the signature is wrong: check the access key id and "
        "the secret access key, and that no proxy changes the path or the Host header; "
        + _KEY_ADVICE,
    )


def unknown_key() -> SqsError:
    """Return the error for an access key id that belongs to no valid token."""
    return SqsError(
        "InvalidClientTokenId",
        "the access key id is mistyped, or its token is "
        f"revoked, expired or from another cluster: {_KEY_ADVICE}",
    )


def _read_time(text: str) -> float:
    """Return the Unix time in the header X-Amz-Date. Raises SqsError."""
    try:
        if _has_time_format(text):
            return datetime.fromisoformat(text).timestamp()
    except ValueError:
        pass
    raise _incomplete(f"X-Amz-Date must be a time such as 20260131T235959Z, not {shown(text)}")


def _canonical_path(path: str) -> str:
    """Return the path as SDKs sign it: without empty or dot segments, and encoded a second time."""
    normal = posixpath.normpath("/" + path.lstrip("/"))
    if path.endswith("/"):  # `normpath` removes a final slash, but SDKs keep it
        normal = normal.rstrip("/") + "/"
    return quote(normal)


def _canonical_query(query: str) -> str:
    """Return the query as SDKs sign it: with uniform percent-encoding, and sorted."""
    pairs = []
    for item in query.split("&"):
        if item:
            name, _, value = item.partition("=")
            encoded_name = quote(unquote_to_bytes(name), safe="")
            encoded_value = quote(unquote_to_bytes(value), safe="")
            pairs.append((encoded_name, encoded_value))
    return "&".join(f"{name}={value}" for name, value in sorted(pairs))


def _incomplete(text: str) -> SqsError:
    return SqsError("IncompleteSignature", text)
