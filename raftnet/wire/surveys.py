"""The body of SURVEY, and the names in its reply, which is a STATISTICS_REPLY (peers.md).

A *survey* asks a node to scan its own state. Its *subject* says for what: for worker pools, or for
a queue's largest message groups.
"""

import struct
from enum import IntEnum
from typing import NamedTuple

from raftnet.wire.fields import encode_text, take, take_text
from raftnet.wire.reservedkeys import POOL_FIGURES

POOL_FOLDER = POOL_FIGURES.folder_bytes  # between the queue and the id in the key of a pool
POOL_KEPT_MS = 3_600_000  # the time to live of a pool's key
# The tables of the reply.
POOLS = "pools"
CONSUMERS = "consumers"
GROUPS = "groups"
GROUPS_MAX = 50
ROWS_MAX = 5_000
_SUBJECT = struct.Struct(">B")


class Subject(IntEnum):
    """The things that a survey looks for."""

    POOLS = 1
    GROUPS = 2


class Survey(NamedTuple):
    """The body of a SURVEY."""

    subject: int  # a Subject
    queue: bytes = b""  # empty: all queues that the token may read


def encode_survey(survey: Survey) -> bytes:
    return _SUBJECT.pack(survey.subject) + encode_text(survey.queue)


def decode_survey(body: bytes) -> Survey:
    """Return the survey in the body of a SURVEY. Raises MalformedError.

    Further fields, which later versions may add, are ignored.
    """
    (subject,), offset = take(_SUBJECT, body, 0)
    queue, _ = take_text(body, offset)
    return Survey(subject, queue)
