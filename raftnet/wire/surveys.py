"""The body of SURVEY, and the names in its reply, which is a STATISTICS_REPLY (peers.md)."""

import struct
from enum import IntEnum
from typing import NamedTuple

from raftnet.wire.fields import encode_text, take, take_text
from raftnet.wire.reservedkeys import POOL_FIGURES

POOL_FOLDER = POOL_FIGURES.folder_bytes  # between the queue and the id in the key of a pool
POOL_KEPT_MS = 3_600_000
POOLS, CONSUMERS, GROUPS = "pools", "consumers", "groups"  # tables
GROUPS_MAX = 50
ROWS_MAX = 5_000
_SUBJECT = struct.Struct(">B")


class Subject(IntEnum):
    POOLS = 1
    GROUPS = 2


class Survey(NamedTuple):
    subject: int
    queue: bytes = b""  # empty: all queues that the token may read


def encode_survey(survey: Survey) -> bytes:
    return _SUBJECT.pack(survey.subject) + encode_text(survey.queue)


def decode_survey(body: bytes) -> Survey:
    """Ignores further fields, which later versions may add. Raises MalformedError."""
    (subject,), offset = take(_SUBJECT, body, 0)
    return Survey(subject, take_text(body, offset)[0])
