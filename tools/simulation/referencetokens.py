"""The reference model of the table of tokens. It shares no code with raftnet/machine."""

from collections.abc import Callable

from raftnet.config import MachineConfig, WireConfig
from raftnet.wire import pages, tokens
from raftnet.wire.auth import Role
from raftnet.wire.commands import Status
from raftnet.wire.tokens import TokenRow
from tools.simulation.referencerequest import OK, Prepared, ReferenceRequest, Result


class ReferenceTokens(ReferenceRequest):
    """All tokens, as a part of `State`. The table is assumed never to reach its limits."""

    def __init__(self, config: MachineConfig, wire: WireConfig) -> None:
        super().__init__(config, wire)
        self.tokens: dict[str, TokenRow] = {}
        self.token_serial = 0

    def _change_tokens(self, change: Callable[[], Result]) -> Prepared:
        def perform() -> Result:
            if self.in_list:
                return int(Status.UNKNOWN), b""
            if not self.is_alone:
                return self.text(int(Status.LIMIT), b"a change of tokens is alone in its request")
            return change()

        return OK, perform

    def prepare_token_put(self, command: bytes) -> Prepared:
        """Prepare a TOKEN_PUT."""
        name, role, prefix, expires_ms, random = tokens.decode_token_put(command)
        if rule := tokens.why_invalid(name, role, prefix, self.state_version):
            return int(Status.LIMIT), rule.encode()

        def put() -> Result:
            if name in self.tokens:
                return self.text(
                    int(Status.IN_USE), b"a token has this name: revoke it, or choose another"
                )
            self.token_serial += 1
            token_id = self.token_serial * 2**32 + random
            self.tokens[name] = TokenRow(name, token_id, Role(role), prefix, expires_ms)
            return OK, tokens.encode_token_put_result(token_id)

        return self._change_tokens(put)

    def prepare_token_delete(self, command: bytes) -> Prepared:
        """Prepare a TOKEN_DELETE."""
        name = tokens.decode_token_delete(command)
        return self._change_tokens(
            lambda: (OK if self.tokens.pop(name, None) else int(Status.EMPTY), b"")
        )

    def prepare_tokens(self, command: bytes) -> Prepared:
        """Prepare a TOKENS."""
        after, limit = tokens.decode_tokens(command)
        if not limit:
            return int(Status.LIMIT), b"limit: at least 1"

        def perform() -> Result:
            rows = [
                tokens.encode_row(row) for name, row in sorted(self.tokens.items()) if name > after
            ]
            for count in range(min(limit, len(rows)), 0, -1) if rows else (0,):
                payload = pages.encode_page(count < len(rows), rows[:count])
                if self.spend(len(payload)):
                    return OK, payload
            return self.no_room()

        return OK, perform
