"""The commands on the table of tokens, and their results (protocol.md, Authentication).

A *token* is a client's credential. Its *row* in the table has its name, ID, role and expiry, and
the *prefix* of the queue and key names that it may use. The token itself is in no row, command or
result: it includes a MAC that is computed from the cluster's secret, which is not replicated.

Tokens are numbered as they are created. This *serial* is the upper 32 bits of the token's ID.

A command is its length (u32), its operation (1 byte) and its arguments. An encoder returns all
three. A decoder gets the command without its length, so the arguments start at offset 1. Each
`take` function returns a value and the offset after it. Decoders raise MalformedError.
"""

import re
import struct
from functools import partial
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.wire import fields, pages
from raftnet.wire.auth import Role
from raftnet.wire.operations import SEND_ROLE_SINCE, STATE_VERSION, Operation

TOKENS_MAX = 10_000
SERIAL_MAX = 0xFFFF_FFFF
# The rule that the role SEND breaks in a state version before SEND_ROLE_SINCE.
RULE_BEFORE_SEND = "a token's role is read, write or admin"
_NAME = re.compile(r"[a-z0-9][a-z0-9_-]{0,62}")
_PUT = struct.Struct(">BQI")  # role, expiry, the random half of the ID
_ROW = struct.Struct(">BQQ")  # role, expiry, ID
_U32 = struct.Struct(">I")
_U64 = struct.Struct(">Q")


class TokenRow(NamedTuple):
    """A token's entry in the replicated state."""

    name: str
    id: int  # the serial in the upper 32 bits, a random number in the lower ones
    role: Role
    prefix: bytes
    expires_ms: int  # Unix time; 0: never


def serial_of(token_id: int) -> int:
    """Return the serial that the state gave to the token with this ID."""
    return token_id >> 32


def why_invalid(name: str, role: int, prefix: bytes, state_version: int = STATE_VERSION) -> str:
    """Return the rule that a token with these properties would break, or "" if there is none."""
    if not _NAME.fullmatch(name):
        return "a token's name has 1 to 63 of a-z, 0-9, _ and -, and starts with a letter or digit"
    if name == "root":
        return "the name root is reserved for the secret file"
    if state_version < SEND_ROLE_SINCE and not Role.READ <= role <= Role.ADMIN:
        return RULE_BEFORE_SEND
    if not Role.SEND <= role <= Role.ADMIN:
        return "a token's role is send, read, write or admin"
    if role == Role.ADMIN and prefix:
        return "an admin token has no prefix"
    return ""


def _take_name(data: bytes, offset: int) -> tuple[str, int]:
    """Return the token name at `offset`, and the offset after it."""
    name, end = fields.take_name(data, offset)
    return name.decode("latin-1"), end  # any bytes are valid Latin-1; the name is checked later


def encode_token_put(name: str, role: int, prefix: bytes, expires_ms: int, random: int) -> bytes:
    """Return a TOKEN_PUT command, which creates a token.

    Its result is the new token's ID, whose lower 32 bits are `random`.
    """
    return fields.encode_command(
        Operation.TOKEN_PUT,
        fields.encode_name(name.encode()),
        fields.encode_text(prefix),
        _PUT.pack(role, expires_ms, random),
    )


def decode_token_put(command: bytes) -> tuple[str, int, bytes, int, int]:
    """Return the name, role, prefix, expires_ms and `random` of a TOKEN_PUT, which creates a token.

    `random` becomes the lower 32 bits of the token's ID. Only the layout is checked here, and not
    whether the values are allowed.
    """
    name, offset = _take_name(command, 1)
    prefix, offset = fields.take_text(command, offset)
    role, expires_ms, random = fields.take_rest(_PUT, command, offset)
    return name, role, prefix, expires_ms, random


def encode_token_put_result(token_id: int) -> bytes:
    """Return the result of a TOKEN_PUT."""
    return _U64.pack(token_id)


def decode_token_put_result(payload: bytes) -> int:
    """Return the new token's ID."""
    return fields.take_rest(_U64, payload, 0)[0]


def encode_token_delete(name: str) -> bytes:
    """Return a TOKEN_DELETE command. The reply has the status EMPTY if no token has the name."""
    return fields.encode_command(Operation.TOKEN_DELETE, fields.encode_name(name.encode()))


def decode_token_delete(command: bytes) -> str:
    """Return the token's name in a TOKEN_DELETE."""
    return fields.decode_name(command).decode("latin-1")


def encode_tokens(after: str = "", limit: int = TOKENS_MAX) -> bytes:
    """Return a TOKENS, which lists up to `limit` rows whose names sort after `after`."""
    return fields.encode_command(
        Operation.TOKENS, fields.encode_text(after.encode()), _U32.pack(limit)
    )


def decode_tokens(command: bytes) -> tuple[str, int]:
    """Return the name after which a TOKENS starts to list, and its limit."""
    after, offset = fields.take_text(command, 1)
    (limit,) = fields.take_rest(_U32, command, offset)
    return after.decode("latin-1"), limit


def encode_row(row: TokenRow) -> bytes:
    """Return a row as it is written in the result of TOKENS and in a snapshot."""
    return (
        fields.encode_name(row.name.encode())
        + fields.encode_text(row.prefix)
        + _ROW.pack(row.role, row.expires_ms, row.id)
    )


def take_row(data: bytes, offset: int, state_version: int = STATE_VERSION) -> tuple[TokenRow, int]:
    """Return the row at `offset`, and the offset after it."""
    name, offset = _take_name(data, offset)
    prefix, offset = fields.take_text(data, offset)
    (role, expires_ms, token_id), offset = fields.take(_ROW, data, offset)
    broken_rule = why_invalid(name, role, prefix, state_version)
    if broken_rule:
        raise MalformedError(broken_rule)
    return TokenRow(name, token_id, Role(role), prefix, expires_ms), offset


def decode_tokens_result(payload: bytes) -> tuple[bool, list[TokenRow]]:
    """Return whether more rows follow the last one, and the rows."""
    return pages.decode_page(payload, take_row)


def encode_token_copy(serial: int, revoked: list[int], rows: list[TokenRow]) -> bytes:
    """Return a TOKEN_COPY command, which updates one shard's table of tokens from another's.

    `rows` are the new tokens up to the serial `serial`, in the order of their IDs. `revoked` has
    the IDs of revoked tokens.
    """
    return fields.encode_command(
        Operation.TOKEN_COPY,
        _U32.pack(serial),
        fields.encode_counted(b"".join(map(_U64.pack, revoked))),
        pages.encode_page(more=False, encoded_rows=list(map(encode_row, rows))),
    )


def decode_token_copy(
    command: bytes, state_version: int = STATE_VERSION
) -> tuple[int, list[int], list[TokenRow]]:
    """Decode a TOKEN_COPY, which gives a shard the changes in another shard's table of tokens.

    Return the highest serial that the copy covers, the IDs of revoked tokens, and the new rows.
    """
    (serial,), offset = fields.take(_U32, command, 1)
    packed_ids, offset = fields.take_counted(command, offset)
    # The rows have the layout of a listing, whose flag for further rows must be off.
    more, rows = pages.decode_page(command[offset:], partial(take_row, state_version=state_version))
    if len(packed_ids) % _U64.size or more:
        raise MalformedError("TOKEN_COPY: the IDs or the rows are cut short")
    revoked = [token_id for (token_id,) in _U64.iter_unpack(packed_ids)]
    return serial, revoked, rows


def encode_forbidden() -> bytes:
    """Return a FORBIDDEN command, which has no effect, and is answered with that status.

    The leader puts it in place of a command that the sender's token does not allow. Any arguments
    are ignored, so overwriting the operation's byte also turns a command into a FORBIDDEN.
    """
    return fields.encode_command(Operation.FORBIDDEN)
