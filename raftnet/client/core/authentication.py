"""The client's side of AUTH, and its errors, without I/O (protocol.md, Authentication).

A credential has a token and a *pin*, which identifies the certificate of the cluster's nodes. A
PinError means that a node's secret, or its lack of one, does not match the client's credential.

To *dial* is to open a connection to a node. The client then sends a *greeting*, and the node
replies with a HELLO, which has its own address and the id of its cluster.
"""

from typing import TYPE_CHECKING

from raftnet.client.core.endpoint import SECRET_VARIABLE, URL_VARIABLE, Endpoint
from raftnet.errors import ErrorCode, FrameError, MalformedError, PinError, RefusedError
from raftnet.wire import auth, frames, greeting, requests
from raftnet.wire.frames import Kind

if TYPE_CHECKING:
    from raftnet.security.tls import Tls

Frame = tuple[int, int, bytes]  # kind, request id, body
REDIAL_S = 0.1  # the pause after a TokenTooNewError, with one node to ask


class TokenTooNewError(FrameError):
    """A node has not executed the token's creation yet. `leader` is an address, or ""."""

    def __init__(
        self,
        leader: str,
        text: str = "the node does not know the token yet (it is lagging or has no leader)",
    ) -> None:
        super().__init__(text)
        self.leader = leader


class ExpiredHereError(TokenTooNewError):
    """A follower's clock says that the token has expired. The leader may still accept it."""

    def refusal(self, address: str) -> RefusedError:
        """Return the error for a caller that can use no other node."""
        return RefusedError(ErrorCode.UNAUTHENTICATED, f"{address}: {self}", self.leader or None)


class TokenNeededError(PinError):
    """A node refuses plain connections. As after any PinError, other nodes may still work."""


class EmptyNodeError(RefusedError):
    """A lone node that has never stored anything does not know the token. Other nodes may."""


def start_tls(endpoint: Endpoint) -> Tls | None:
    """Return the client's end of a new connection, or None if the endpoint has no credential."""
    if not endpoint.credentials:
        return None
    from raftnet.security.tls import Tls  # importing ssl is slow

    return Tls.client(endpoint.credentials)


def auth_frame(tls: Tls) -> bytes:
    """Return the AUTH frame with the token that belongs to the node's certificate."""
    assert tls.credential is not None, "no token is sent before the pin matches"
    return frames.encode_frame(Kind.AUTH, 0, auth.encode_auth(tls.credential.token))


def read_grant(address: str, frame: Frame) -> auth.Grant:
    """Decode a node's answer to AUTH, and return the rights that it grants to the connection.

    Raises TokenTooNewError if the node cannot accept the token now, although the leader might.
    Either the node does not know the token yet, or by its clock the token has expired (the subclass
    ExpiredHereError). Raises RefusedError if the refusal is final, and MalformedError or FrameError
    for an invalid answer.
    """
    kind, _, body = frame
    if kind == Kind.ERROR:
        code, leader, text = requests.decode_error(body)
        if code == ErrorCode.NOT_LEADER:  # the node leaves the decision to the leader
            if auth.EXPIRED_HERE in text:
                raise ExpiredHereError(leader, text)
            raise TokenTooNewError(leader)
        if auth.EMPTY_NODE in text:
            raise EmptyNodeError(code, f"{address}: {text}")
        raise RefusedError(code, f"{address}: {text}", leader or None)
    if kind != Kind.AUTH_REPLY:
        raise FrameError(f"{address} replied to AUTH with an unexpected frame of kind {kind}")
    return auth.decode_auth_reply(body)


def read_hello(endpoint: Endpoint, frame: Frame) -> requests.Hello:
    """Decode the node's reply to the greeting. Raises TokenNeededError if the node requires a token
    and the client has none. Other errors of `greeting.read_reply` pass through."""
    try:
        return greeting.read_reply(endpoint.address, frame)
    except RefusedError as error:
        if error.code != ErrorCode.UNAUTHENTICATED or endpoint.credentials:
            raise
        raise TokenNeededError("the node requires a token") from None


def has_time_to_redial(began: float, now: float, deadline: float) -> bool:
    """Return whether there is time for a pause and another dial before the deadline.

    The last dial lasted from `began` to `now`, and the next is expected to take as long. As a
    margin, the time for the pause and the dial is doubled.
    """
    return now + 2 * (REDIAL_S + now - began) < deadline


def revocation(address: str, frame: Frame) -> RefusedError | None:
    """Return the error if this frame ends a connection whose token was revoked or has expired."""
    kind, request_id, body = frame
    if kind != Kind.ERROR or request_id:  # an ERROR with request id 0 is about the connection
        return None
    try:
        code, _, text = requests.decode_error(body)
    except MalformedError:
        return None
    if code != ErrorCode.UNAUTHENTICATED:
        return None
    return RefusedError(code, f"{address}: {text}")


def is_unauthenticated(error: BaseException | None) -> bool:
    """Return whether the cluster refused the client's credential, so that a retry is pointless."""
    return isinstance(error, RefusedError) and error.code == ErrorCode.UNAUTHENTICATED


def is_shut_out(error: BaseException | None) -> bool:
    """Return whether no later request of this client can succeed, because its credential was
    refused or its cluster was replaced, for example by a restore."""
    return isinstance(error, RefusedError) and error.code in (
        ErrorCode.UNAUTHENTICATED,
        ErrorCode.WRONG_CLUSTER,
    )


def mismatch(address: str, error: PinError) -> RefusedError:
    """Return the error for a node whose secret, or lack of one, does not match the client's."""
    if isinstance(error, TokenNeededError):
        advice = (
            f"set {URL_VARIABLE} to the URL from `raftnet token create`, or pass the secret "
            "file (--secret FILE, or secret= in Python)"
        )
    elif error.is_plain:  # the node has answered without TLS, so it has no secret
        advice = (
            f"connect without a URL or secret file (check {URL_VARIABLE} and "
            f"{SECRET_VARIABLE}), or start the node with --secret"
        )
    else:
        advice = (
            "check the address, and use the node's secret file or a URL created with that "
            "file (`raftnet token url NAME --secret FILE`)"
        )
    return RefusedError(ErrorCode.UNAUTHENTICATED, f"{address}: {error}: {advice}")
