"""Every exception of raftnet, and the error codes that travel on the wire.

Rules: an exception here is something that the world may do (a bad frame, a full disk, a leader that
is elsewhere); a broken rule of our own is an `assert` and stops the node. Floor 0: imports nothing
of the package. The numbers are part of the protocol (protocol.md, Errors): never renumber.
"""

import os
from enum import IntEnum


class ErrorCode(IntEnum):
    """Why a request was refused as a whole; body of an ERROR frame, or form REFUSED of a REPLY."""

    NOT_LEADER = 1
    LEADERSHIP_LOST = 2
    BUSY = 3
    OUT_OF_ORDER = 4
    SESSION_EXPIRED = 5
    ALREADY_ACKNOWLEDGED = 6
    BAD_FRAME = 7
    UNKNOWN_KIND = 8
    BAD_REQUEST = 9
    DISK_FULL = 10
    NOT_READY = 11
    WRONG_CLUSTER = 12
    ADDRESS_TAKEN = 13
    CHANGE_UNDER_WAY = 14
    TOO_LARGE = 15
    SESSION_LIMIT = 16
    WRONG_VERSION = 17
    GREETING_REQUIRED = 18
    OLD_COPY = 19
    REMOVED = 20
    NOT_A_MEMBER = 21
    QUORUM_AT_RISK = 22
    NOT_EMPTY = 23
    TRANSFER_FAILED = 24
    NO_SNAPSHOT = 25
    WATCH_GONE = 26
    FULL = 27
    UNAUTHENTICATED = 28
    FORBIDDEN = 29
    MOVED = 30
    DIFFERENT_REQUEST = 31


# What the reader of the code should do; one line each, also shown to people.
ERROR_MEANING = {
    ErrorCode.NOT_LEADER:
        "not executed: send it to the leader named in the reply, or to any other node",
    ErrorCode.LEADERSHIP_LOST: "outcome unknown: retry with the same session and sequence number",
    ErrorCode.BUSY: "not executed: retry shortly with the same sequence number",
    ErrorCode.OUT_OF_ORDER: "not executed: resend from the lowest unanswered sequence number",
    ErrorCode.SESSION_EXPIRED:
        "the session is unknown or has expired, so the outcome is no longer available",
    ErrorCode.ALREADY_ACKNOWLEDGED:
        "executed earlier; its reply was acknowledged and is no longer stored",
    ErrorCode.BAD_FRAME: "the frame is malformed or corrupt: reconnect",
    ErrorCode.UNKNOWN_KIND: "this node does not support that frame kind",
    ErrorCode.BAD_REQUEST: "the body does not match the layout of its frame kind",
    ErrorCode.DISK_FULL: "not executed: the leader's disk is full; free some space on it",
    ErrorCode.NOT_READY: "not executed: the cluster has not formed yet, or the leader is not ready",
    ErrorCode.WRONG_CLUSTER: "the two nodes belong to different clusters",
    ErrorCode.ADDRESS_TAKEN: "another node of the cluster already uses that address",
    ErrorCode.CHANGE_UNDER_WAY:
        "another membership change is in progress: retry when it has finished",
    ErrorCode.TOO_LARGE: "the request exceeds a protocol limit: send less at once",
    ErrorCode.SESSION_LIMIT:
        "not executed: the session limit is reached; the error text says what to do",
    ErrorCode.WRONG_VERSION: "the two sides have no protocol version in common",
    ErrorCode.GREETING_REQUIRED: "a node must send HELLO on a connection before any other message",
    ErrorCode.OLD_COPY: "the node's data directory is an outdated copy, so the node must stop",
    ErrorCode.REMOVED:
        "the node was removed from the cluster: stop it, or add it again with a new data directory",
    ErrorCode.NOT_A_MEMBER: "the cluster has no such member: check the list of members",
    ErrorCode.QUORUM_AT_RISK:
        "not executed: too few of the remaining voters are reachable; start them first",
    ErrorCode.NOT_EMPTY: "the node already has data: start it with a new data directory",
    ErrorCode.TRANSFER_FAILED: "the leader is unchanged: the other node did not take over in time",
    ErrorCode.NO_SNAPSHOT:
        "the snapshot does not exist or was deleted: ask this node for a new one",
    ErrorCode.WATCH_GONE:
        "those changes are no longer kept: read again, and watch from that read's index",
    ErrorCode.FULL: "not executed: the nodes have no room left for more messages and keys",
    ErrorCode.UNAUTHENTICATED:
        "the connection has no valid token and will be closed: do not retry with that token",
    ErrorCode.FORBIDDEN: "not executed: the token does not allow this; use one with more rights",
    ErrorCode.MOVED:
        "not executed here: another shard owns the name; read the map and send it there",
    ErrorCode.DIFFERENT_REQUEST:
        "not executed: the session began with a request that has another digest; use a new session",
}


class RaftnetError(Exception):
    """Parent of all; its text is one line that says what to do next. It can be pickled, as worker
    processes send their errors."""

    def __reduce__(self):
        return _restore, (type(self), self.args, self.__dict__)


def _restore(kind: type[RaftnetError], arguments: tuple, attributes: dict) -> RaftnetError:
    error = kind.__new__(kind, *arguments)
    error.__dict__.update(attributes)
    return error


class FrameError(RaftnetError):
    """Bytes that are not a valid frame: the connection cannot go on. `code` is what to answer."""

    def __init__(self, text: str, code: ErrorCode = ErrorCode.BAD_FRAME):
        super().__init__(text)
        self.code = code


class PinError(FrameError):
    """A server that does not show the pinned certificate. `is_plain`: it answers without TLS."""

    def __init__(self, text: str, is_plain: bool = False):
        super().__init__(text, ErrorCode.UNAUTHENTICATED)
        self.is_plain = is_plain


class MalformedError(RaftnetError):
    """A body, command or entry that does not have the layout of its kind."""


class NotLeaderError(RaftnetError):
    """Raised by the core's `propose` and `read` on a node that does not lead."""


class BusyError(RaftnetError):
    """Raised by `propose` when too much is proposed and not yet committed."""


class ChangeRefusedError(RaftnetError):
    """A membership change that the rules forbid now. `code` is what to answer."""

    def __init__(self, text: str, code: ErrorCode = ErrorCode.CHANGE_UNDER_WAY):
        super().__init__(text)
        self.code = code


class StorageError(RaftnetError):
    """A data directory that the node cannot start with, or a disk that it cannot go on with."""


class DamagedError(StorageError):
    """What was synced is damaged, missing, cut or of another directory: nothing was changed.

    The node may set its files aside and be taken in anew (storage/damage.py), never go on.
    """


class CorruptFileError(DamagedError):
    """Damage in data that was synced: names the path and the offset in bytes."""

    def __init__(self, path: str, offset: int, text: str):
        super().__init__(f"{path}: damaged at byte {offset}: {text}")
        self.path = path
        self.offset = offset


class FilesLostError(StorageError):
    """The data directory, or a file in it, was taken away or exchanged under the running node."""


class DirectoryLockedError(StorageError):
    """Another process has this data directory."""


class DiskFullError(StorageError):
    """No space left: nothing of the refused write remains in the file; it may be tried again."""


class RefusedError(RaftnetError):
    """A server refused a request, surely without executing it (client library).

    `code` is an ErrorCode, `leader` an address. Where a command was refused, `status` says why
    (wire/commands.py, Status), and `limit` names what it is over: `lease_ms_max`, or of a full
    queue its setting, `max_messages`.
    """

    def __init__(self, code: int, text: str, leader: str | None = None, status: int | None = None,
                 limit: str | None = None):
        super().__init__(text)
        self.code = code
        self.leader = leader
        self.status = status
        self.limit = limit


class StateRefusedError(RefusedError):
    """What the queues or keys hold forbids a command: nothing was done (client library).

    `version` and `value`: what the key has (CONFLICT; 0: it is absent). `position`: of the
    condition or operation in its list, from 0; `reason`: that operation's own status (ABORTED).
    """

    reason: int | None = None           # what an earlier version has pickled has none

    def __init__(self, status: int, text: str, version: int | None = None,
                 value: bytes | None = None, position: int | None = None,
                 limit: str | None = None, reason: int | None = None):
        super().__init__(ErrorCode.BAD_REQUEST, text, status=status, limit=limit)
        self.version = version
        self.value = value
        self.position = position
        self.reason = reason


class LockError(RaftnetError):
    """A lock that somebody else kept for too long, or that was lost (client library)."""


class JobError(RaftnetError):
    """A job that has no result (client library).

    `state` is "failed", "unknown", or "pending" after a timeout. `reason` says why it failed, or
    why the last attempt of a pending job did.
    """

    def __init__(self, text: str, state: str, reason: str = ""):
        super().__init__(text)
        self.state = state
        self.reason = reason


class NoAnswerError(RaftnetError):
    """No answer within the time limit (client library).

    `known` is True where the request was not executed; else `resume` is the
    `session:sequence` under which the outcome can still be asked for. After a timeout, `problem`
    is the cause in a few words, such as "no leader".
    """

    problem = ""                        # an error pickled by an earlier version has none

    def __init__(self, text: str, known: bool, resume: str | None = None, problem: str = ""):
        super().__init__(text)
        self.problem = problem
        self.known = known
        self.resume = resume


def os_error_text(error: OSError) -> str:
    """Return the system's words for an error, without the address that some libraries add."""
    # os.strerror knows neither the codes of a failed name look-up (negative on Linux, small and
    # positive on macOS) nor those of Winsock (10000 and above).
    if (error.errno is None or not 0 < error.errno < 10_000 or getattr(error, "winerror", None)
            or type(error).__name__ in ("gaierror", "herror")):
        return str(error.strerror or error)
    return os.strerror(error.errno)
