"""The bodies of AUTH and AUTH_REPLY (protocol.md, Authentication).

A client sends its *token*, a credential, in AUTH. The node replies with a *grant*: the rights that
this token gives the connection.
"""

import struct
from enum import IntEnum
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.wire import fields
from raftnet.wire.requests import check_end, pack_string, unpack_head, unpack_string

# Part of the text of the NOT_LEADER error with which a follower refuses an expired token. Only the
# leader's verdict is final.
EXPIRED_HERE = "has expired by this node's clock"
# Part of the text of the UNAUTHENTICATED error with which a lone node that has never stored
# anything refuses a token. The client may have other addresses, at which the token is known.
EMPTY_NODE = "whose only node is empty"
# Part of the text of every FORBIDDEN error that is due to the role SEND.
HAS_ROLE_SEND = "has the role send"

_REPLY = struct.Struct(">BQ")  # role, expires_ms


class Role(IntEnum):
    """The rights of a token. Each role includes the lower ones, except that READ cannot send."""

    # Only enqueues, and reads the results of jobs. It has the lowest number, so that a check such
    # as `role >= Role.READ` refuses it.
    SEND = 0
    READ = 1
    WRITE = 2
    ADMIN = 3
    ROOT = 4  # the holders of the secret file: the nodes and the cluster's owner


def role_to_advise(role: Role, required: Role) -> Role:
    """Return the role that a token with `role` should be replaced with, if it lacks `required`."""
    if role == Role.SEND:
        return max(required, Role.WRITE)  # with READ, its program could no longer enqueue
    return required


class Grant(NamedTuple):
    """The rights of a connection."""

    role: Role
    expires_ms: int = 0  # Unix time; 0: never
    prefix: bytes = b""  # the connection may use only queues, keys and locks with this prefix


ROOT_GRANT = Grant(Role.ROOT)


def encode_auth(token: str) -> bytes:
    """Return the body of AUTH."""
    return pack_string(token)


def decode_auth(body: bytes) -> str:
    """Return the token in the body of AUTH. Raises MalformedError."""
    token, end = unpack_string(body, 0)
    check_end(end, body, "AUTH")
    return token


def encode_auth_reply(grant: Grant) -> bytes:
    """Return the body of AUTH_REPLY."""
    return _REPLY.pack(grant.role, grant.expires_ms) + fields.encode_text(grant.prefix)


def decode_auth_reply(body: bytes) -> Grant:
    """Return the grant in the body of AUTH_REPLY. Raises MalformedError."""
    role, expires_ms = unpack_head(_REPLY, body, "AUTH_REPLY")
    if role > Role.ROOT:
        raise MalformedError(f"AUTH_REPLY: role {role} is unknown")
    prefix, end = fields.take_text(body, _REPLY.size)
    check_end(end, body, "AUTH_REPLY")
    return Grant(Role(role), expires_ms, prefix)
