"""The table of access tokens, and the handlers of its commands.

Each token gets the next *serial* number, which is the high half of its id. A node's loop reads
`by_name`, `serial` and `removals` while another thread may apply an entry. Each counter therefore
changes after the table: a reader that sees a serial also sees its row.

A `_prepare` method checks a command. It returns (OK, (function, name, argument)), with which the
executor then calls `function(name, argument)`, or else (status, text) to refuse the command.
`executor.room` is the number of bytes left in the reply.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from raftnet.machine.containers.sortedset import SortedSet
from raftnet.machine.operations.handlers import (
    EMPTY,
    FORBIDDEN,
    IN_USE,
    LIMIT,
    OK,
    UNKNOWN,
    Prepared,
    Result,
    handles,
)
from raftnet.wire import pages, tokens
from raftnet.wire.auth import Role
from raftnet.wire.operations import Operation
from raftnet.wire.tokens import SERIAL_MAX, TOKENS_MAX, TokenRow

if TYPE_CHECKING:
    from raftnet.machine.executor import Executor


class Tokens:
    """The tokens that exist, including expired ones. A row never changes."""

    def __init__(self) -> None:
        self.by_name: dict[str, TokenRow] = {}
        self._names = SortedSet()
        self.serial = 0  # the highest serial number that was given to a token
        self.removals = 0  # not replicated: starts at 0 in a machine loaded from a snapshot

    def add(self, row: TokenRow) -> None:
        """Add a row whose name is free."""
        self.by_name[row.name] = row
        self._names.add(row.name.encode())

    def remove(self, name: str) -> None:
        """Delete a row that exists."""
        del self.by_name[name]
        self._names.discard(name.encode())
        self.removals += 1

    def clear(self) -> None:
        """Forget all tokens, and reset the serial number. A cluster does this when it joins a
        sharded store, whose tokens it then copies."""
        for name in list(self.by_name):
            self.remove(name)
        self.serial = 0

    def rows(self, after: str = "") -> Iterator[TokenRow]:
        """Return the rows whose names sort after `after`, in that order."""
        return (self.by_name[name.decode()] for name in self._names.after(after.encode()))


class TokenOperations:
    """The handlers of an executor's commands on tokens."""

    def __init__(self, executor: Executor) -> None:
        self._executor = executor

    @handles(Operation.TOKEN_PUT)
    def _prepare_put(self, command: bytes) -> Prepared:
        name, role, prefix, expires_ms, random = tokens.decode_token_put(command)
        broken_rule = tokens.why_invalid(name, role, prefix, self._executor.state_version)
        if broken_rule:
            return LIMIT, broken_rule.encode()
        return OK, (self._put, name, (Role(role), prefix, expires_ms, random))

    @handles(Operation.TOKEN_DELETE)
    def _prepare_delete(self, command: bytes) -> Prepared:
        return OK, (self._delete, tokens.decode_token_delete(command), None)

    @handles(Operation.TOKENS)
    def _prepare_list(self, command: bytes) -> Prepared:
        after, limit = tokens.decode_tokens(command)
        if not limit:
            return LIMIT, b"limit: at least 1"
        return OK, (self._list, after, limit)

    @handles(Operation.TOKEN_COPY)
    def _prepare_copy(self, command: bytes) -> Prepared:
        serial, revoked, rows = tokens.decode_token_copy(command, self._executor.state_version)
        return OK, (self._copy, serial, (set(revoked), rows))

    @handles(Operation.FORBIDDEN)
    def _refuse(self, command: bytes) -> Prepared:
        """Refuse the command. A node puts this operation in place of one that the client may not
        use."""
        return FORBIDDEN, b""

    def _refuse_unless_only_command(self) -> Result | None:
        """Return a refusal, or None if the command is the only one in its request. A change of
        tokens must be the only one, and must not be in a transaction."""
        executor = self._executor
        if executor.journal is not None:  # a transaction treats this as an unknown operation
            return UNKNOWN, b""
        if not executor.is_alone:
            # `text` builds a refusal. Its text states the rule that was broken.
            return executor.text(LIMIT, b"a change of tokens is alone in its request")
        return None

    def _put(self, name: str, arguments: tuple[Role, bytes, int, int]) -> Result:
        """Create a token, and return its id: the next serial number, followed by 32 random bits."""
        executor = self._executor
        table = executor.tokens
        role, prefix, expires_ms, random = arguments
        if refusal := self._refuse_unless_only_command():
            return refusal
        if name in table.by_name:
            return executor.text(IN_USE, b"a token has this name: revoke it, or choose another")
        if len(table.by_name) >= TOKENS_MAX:
            return executor.text(LIMIT, b"there are 10,000 tokens: revoke unused or expired ones")
        if table.serial >= SERIAL_MAX:
            return executor.text(LIMIT, b"all serial numbers for tokens are used up")
        token_id = (table.serial + 1) << 32 | random
        table.add(TokenRow(name, token_id, role, prefix, expires_ms))
        table.serial += 1
        return OK, tokens.encode_token_put_result(token_id)

    def _delete(self, name: str, _: None) -> Result:
        """Revoke a token. Returns EMPTY if no token has this name."""
        table = self._executor.tokens
        if refusal := self._refuse_unless_only_command():
            return refusal
        if name not in table.by_name:
            return EMPTY, b""
        table.remove(name)
        return OK, b""

    def _copy(self, serial: int, changes: tuple[set[int], list[TokenRow]]) -> Result:
        """Perform a TOKEN_COPY, which updates a shard's copy of the store's tokens.

        `changes` is (ids of revoked tokens, rows to add). A row is added only if its serial number
        is new here, so a revoked token never returns. If all rows fit, the table's serial number is
        then raised to at least `serial`.
        """
        executor = self._executor
        table = executor.tokens
        if refusal := self._refuse_unless_only_command():
            return refusal
        if not executor.shards.number:  # the cluster is not sharded
            # `text` builds a refusal. LIMIT is the general status for a broken rule.
            return executor.text(LIMIT, b"only a shard takes copies of tokens")
        revoked_ids, rows = changes
        revoked_names = [row.name for row in table.by_name.values() if row.id in revoked_ids]
        for name in revoked_names:
            table.remove(name)
        for row in rows:
            if tokens.serial_of(row.id) > table.serial:
                if row.name in table.by_name:
                    table.remove(row.name)
                if len(table.by_name) >= TOKENS_MAX:
                    # Stop with a serial below `serial`, so that the sender sends the rest again.
                    return OK, b""
                table.add(row)
                table.serial = tokens.serial_of(row.id)
        table.serial = max(table.serial, serial)
        return OK, b""

    def _list(self, after: str, limit: int) -> Result:
        """Return one page of the tokens whose names sort after `after`."""
        executor = self._executor
        room = executor.room - pages.HEAD_BYTES
        rows: list[bytes] = []
        has_more = False
        for row in map(tokens.encode_row, executor.tokens.rows(after)):
            has_more = len(row) > room or len(rows) == limit
            if has_more:
                break
            room -= len(row)
            rows.append(row)
        if room < 0 or (has_more and not rows):  # not even the head, or the first row, fits
            return executor.no_room()
        executor.room = room
        return OK, pages.encode_page(has_more, rows)
