"""HELLO between a client and a node, without I/O (protocol.md, Connections)."""

from enum import IntEnum

from raftnet.errors import ErrorCode, FrameError, MalformedError, RefusedError
from raftnet.wire import frames, requests
from raftnet.wire.frames import Kind

BODY = requests.encode_hello(requests.Hello(requests.ROLE_CLIENT))
FRAME = frames.encode_frame(Kind.HELLO, 0, BODY)
SHARDING_AT = 3  # the offset of the Sharding byte in the body of a HELLO_REPLY


class Sharding(IntEnum):
    """The kind of a node's cluster, in its HELLO_REPLY to a client: a shard, or else whether the
    node is its only member."""

    NO = 0
    SHARD = 1
    UNKNOWN = 2  # the node has not applied its log since it started
    LONE = 3  # no shard, and the node is the only member
    UNUSED = 4  # the same, and it has never stored anything; or it is about to found such a cluster


def sharding_of(body: bytes) -> int:
    """Return the byte of a HELLO_REPLY that has the kind of the cluster: a Sharding."""
    return int.from_bytes(body[SHARDING_AT : SHARDING_AT + 1])


def read_reply(address: str, frame: tuple[int, int, bytes]) -> requests.Hello:
    """Return the node's HELLO from the first frame that it sent.

    Raises FrameError if no node is at that address, and RefusedError if the node refuses the
    greeting or speaks another protocol version.
    """
    kind, _, body = frame
    if kind == Kind.ERROR:
        code, leader, text = requests.decode_error(body)
        raise RefusedError(code, f"{address} refused the handshake: {text}", leader or None)
    if kind != Kind.HELLO_REPLY:
        raise FrameError(
            f"{address} replied to the handshake with an unexpected frame of kind {kind}"
        )
    try:
        node = requests.decode_hello(body)
    except MalformedError as error:
        raise FrameError(f"{address}: {error}") from error
    if not node.version_min <= frames.VERSION <= node.version_max:
        raise RefusedError(
            ErrorCode.WRONG_VERSION,
            f"{address} supports protocol versions {node.version_min} to {node.version_max}, but "
            f"this client uses version {frames.VERSION}",
        )
    return node
