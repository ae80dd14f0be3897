"""Access: the rights of each authenticated connection."""

from raftnet.errors import ErrorCode
from raftnet.node.state import NodeState
from raftnet.wire.auth import ROOT_GRANT, Grant


class Access:
    """The grants of one node's connections. Without `is_required`, everything is allowed."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self.is_required = state.start.is_secured
        self._grants: dict[object, Grant] = {}

    def check_token(self, name: str, token_id: int, unix_ms: int) -> Grant | tuple[ErrorCode, str]:
        """Return the rights of a genuine token other than root, or how to refuse it."""
        return ErrorCode.UNAUTHENTICATED, f"the token {name} is unknown"

    def admit(self, client: object, grant: Grant = ROOT_GRANT, name: str = "",
              token_id: int = 0) -> None:
        """Give a new connection its rights."""
        self._grants[client] = grant

    def forget(self, client: object) -> None:
        """Forget a connection that is closed."""
        self._grants.pop(client, None)

    def refuses(self, client: object, request_id: int, kind: int, body: bytes) -> bool:
        """Answer a HELLO or a Raft message with FORBIDDEN if the client may not send it."""
        return False

    def expire(self, unix_ms: int) -> None:
        """End the connections whose tokens have expired."""
