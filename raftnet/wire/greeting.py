"""The client's side of HELLO, without I/O (protocol.md, Connections)."""

from raftnet.errors import ErrorCode, FrameError, MalformedError, RefusedError
from raftnet.wire import frames, requests
from raftnet.wire.frames import Kind

BODY = requests.encode_hello(requests.Hello(requests.ROLE_CLIENT))
FRAME = frames.encode_frame(Kind.HELLO, 0, BODY)


def read_reply(address: str, frame: tuple[int, int, bytes]) -> requests.Hello:
    """Return the node's HELLO from the first frame that it sent.

    Raises FrameError if no node is at that address, and RefusedError if the node refuses the
    greeting or speaks another protocol version."""
    kind, _, body = frame
    if kind == Kind.ERROR:
        code, leader, text = requests.decode_error(body)
        raise RefusedError(code, f"{address} refused the handshake: {text}", leader or None)
    if kind != Kind.HELLO_REPLY:
        raise FrameError(f"{address} replied to the handshake with an unexpected frame of kind "
                         f"{kind}")
    try:
        node = requests.decode_hello(body)
    except MalformedError as error:
        raise FrameError(f"{address}: {error}") from error
    if not node.version_min <= frames.VERSION <= node.version_max:
        raise RefusedError(
            ErrorCode.WRONG_VERSION,
            f"{address} supports protocol versions {node.version_min} to {node.version_max}, but "
            f"this client uses version {frames.VERSION}")
    return node
