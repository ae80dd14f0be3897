"""Strangers: the connections to a node with a secret, from `accept` until they are authenticated.

Only a limited number are read at a time, and each of those has a *slot*. These slots are separate
from those of clients and members, so a stranger never displaces them. A stranger's time and bytes
are limited, and it receives only the handshake and at most one ERROR.

A stranger completes a TLS handshake, and then sends a token in an AUTH frame. TLS carries its data
in *records*. A *plain* connection has no TLS. If the node allows that, it counts as *root*: it has
all rights, like the holder of the secret. A *grant* is what a token allows.
"""

import contextlib
import socket
import time
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from raftnet.errors import ErrorCode, FrameError, MalformedError
from raftnet.node.logs.actionlog import WARNING
from raftnet.security.credentials import ROOT_ID, ROOT_NAME
from raftnet.security.tls import FIRST_BYTE as TLS_FIRST_BYTE
from raftnet.security.tls import RECORD_BYTES, Tls
from raftnet.server.network.idlecheck import ENDS_A_TURN
from raftnet.server.network.loop import HEARD_END, READ, Loop
from raftnet.server.network.security import Security
from raftnet.server.network.serverinterface import ServerInterface
from raftnet.wire.auth import ROOT_GRANT, Grant, decode_auth
from raftnet.wire.frames import HEADER_BYTES, FrameReader, Kind, encode_frame
from raftnet.wire.requests import encode_error

_HANDSHAKE_BYTES_MAX = 16 * 1024
# The record that contains AUTH may be full of the frames that follow it.
_BYTES_MAX = _HANDSHAKE_BYTES_MAX + RECORD_BYTES + 1024
_FIRST_FRAME_BYTES_MAX = 1024
_READ_BYTES = 4096
_RECORD_HEAD_BYTES = 5  # of a TLS record; its last two bytes are the length of the rest
_HANDSHAKE_COST = 6_000  # the cost of a handshake in `Loop.heard`: about ten fit in a turn
_BURST_MS = ENDS_A_TURN  # allows as many evictions at once as one turn may close connections
_NO_TOKEN = (
    "this cluster requires a token: set RAFTNET_URL to a URL from `raftnet token create`, "
    "or use --secret FILE"
)
_WRONG_TOKEN = (
    "the token is not valid for this cluster: check RAFTNET_URL for typos, or the "
    "--secret file for damage; `raftnet token url NAME` prints the URL again"
)


class Caller(NamedTuple):
    """An authenticated connection."""

    sock: socket.socket
    name: str  # its address
    tls: Tls | None = None  # None: a plain connection, of which nothing has been read
    grant: Grant = ROOT_GRANT
    token_name: str = ROOT_NAME
    token_id: int = ROOT_ID
    has_old_secret: bool = False
    request_id: int = 0  # of its AUTH
    early: bytes = b""  # decrypted bytes after AUTH


class Stranger:
    """One unauthenticated connection.

    The event loop treats it as a client. `is_free` is False, which marks a busy client, so that the
    loop reads from other clients first.
    """

    __slots__ = (
        "_read",
        "data",
        "is_refused",
        "name",
        "received_bytes",
        "since_ms",
        "sock",
        "tls",
        "uses_tls",
    )
    is_free = False

    def __init__(
        self, sock: socket.socket, name: str, now_ms: int, read: Callable[[Stranger], None]
    ) -> None:
        self.sock = sock
        self.name = name  # the remote address, for log messages
        # The time limits count from this time. It is set again when the stranger gets a slot.
        self.since_ms = now_ms
        self._read = read
        self.uses_tls = False  # `Strangers` sets this from the first byte that arrives
        self.tls: Tls | None = None  # made once its first record is complete
        self.received_bytes = 0  # the connection is closed if this total exceeds a limit
        # This buffer collects the first TLS record until it is complete, and then the first frame.
        self.data = b""
        # After a refusal, the socket stays open and its input is discarded, because closing it
        # could lose the ERROR frame.
        self.is_refused = False

    def hear(self, events: int, bytes_max: int = 0) -> None:
        """Read from the socket once. The event loop calls this; the arguments are not needed."""
        self._read(self)


class Strangers:
    """All strangers of a node, at most `sockets_max`. `admit` is called for each authenticated one.

    `waiting` has the strangers with a slot. If all slots are taken, new sockets are kept unread in
    `queued`, and the newest gets the next slot. They are not left in the kernel's backlog, where a
    real client would wait behind all idle connections, and time out.

    A stranger may be evicted for a newer one after `stranger_ms_min`, and is closed in any case
    after `stranger_ms_max`.
    """

    def __init__(
        self,
        host: ServerInterface,
        loop: Loop,
        security: Security,
        sockets_max: int,
        admit: Callable[[Caller], None],
    ) -> None:
        self._host = host
        self._loop = loop
        self._security = security
        self._config = host.config.net
        # `sockets_max` is split into the maximum lengths of `waiting` (`_slots`) and of `queued`.
        self._slots = min(self._config.strangers_max, max(1, sockets_max // 2))
        self._queued_max = max(1, sockets_max - self._slots)
        self._admit = admit
        # Evictions are paced at one a millisecond. A new stranger keeps its slot for at least
        # `stranger_ms_min`, so if all were replaced at once, no slot would be free for that long.
        self._next_eviction_ms = 0
        self.waiting: dict[Stranger, None] = {}  # those with a slot, oldest first
        self.queued: deque[Stranger] = deque()  # oldest first

    def next_accept_ms(self) -> int:
        """Return when another connection may be added; 0 if there is room."""
        if len(self.queued) < self._queued_max:
            return 0
        return self.queued[0].since_ms + self._config.stranger_ms_min

    def add(self, sock: socket.socket, name: str) -> None:
        """Take a connection from the address `name`. If the queue is full, close its oldest one."""
        if len(self.queued) >= self._queued_max:
            self.queued.popleft().sock.close()
        now_ms = self._host.now_ms()
        sock.setblocking(False)
        self.queued.append(Stranger(sock, name, now_ms, self._read))
        if now_ms >= self._next_slot_ms():  # a slot is free, or its stranger may be evicted
            self._give_slot(now_ms)
        self._loop.stirred = True  # makes the server look at its deadlines again

    def _give_slot(self, now_ms: int) -> None:
        """Start reading the newest queued connection, in place of the oldest one if necessary."""
        if len(self.waiting) >= self._slots:
            oldest = next(iter(self.waiting))
            self._close(oldest, "a newer connection needs its slot")
            # Each eviction delays the next by 1 ms; `_next_slot_ms` enforces that. Unused time is
            # saved up, but only for a short burst.
            self._next_eviction_ms = max(self._next_eviction_ms, now_ms - _BURST_MS) + 1
        stranger = self.queued.pop()
        stranger.since_ms = now_ms
        self.waiting[stranger] = None
        self._loop.watch(stranger.sock, READ, stranger.hear)  # call `hear` when it is readable

    def _next_slot_ms(self) -> int:
        """Return when a queued connection can get a slot; 0 if one is free."""
        if len(self.waiting) < self._slots:
            return 0
        oldest = next(iter(self.waiting))
        return max(oldest.since_ms + self._config.stranger_ms_min, self._next_eviction_ms)

    def tick(self, now_ms: int) -> None:
        """Close the strangers whose time is over, and give slots to queued ones."""
        too_old_ms = now_ms - self._config.stranger_ms_max
        for _ in range(ENDS_A_TURN):  # limits the work in one turn of the loop
            oldest = next(iter(self.waiting), None)
            if oldest is not None and oldest.since_ms <= too_old_ms:
                self._close(oldest, "it did not authenticate in time")
            elif self.queued and self.queued[0].since_ms <= too_old_ms:
                self.queued.popleft().sock.close()
            elif self.queued and now_ms >= self._next_slot_ms():
                self._give_slot(now_ms)
            else:
                return

    def deadlines_ms(self) -> list[int]:
        """Return the times at which `tick` has something to do."""
        deadlines = []
        if self.waiting:
            oldest = next(iter(self.waiting))
            deadlines.append(oldest.since_ms + self._config.stranger_ms_max)
        if self.queued:
            deadlines.append(self.queued[0].since_ms + self._config.stranger_ms_max)
            deadlines.append(self._next_slot_ms())
        return deadlines

    def close(self) -> None:
        """Close all strangers."""
        while self.queued:
            self.queued.pop().sock.close()
        for stranger in list(self.waiting):
            self._close(stranger, "this node is stopping")

    def _remove(self, stranger: Stranger) -> None:
        del self.waiting[stranger]
        self._loop.forget(stranger.sock)

    def _close(self, stranger: Stranger, reason: str) -> None:
        self._remove(stranger)
        stranger.sock.close()
        if not stranger.is_refused:  # a refusal has been logged already
            self._host.actions.say(
                "accept", "unauthenticated connection from %s ended: %s", stranger.name, reason
            )

    # --- reading

    def _read(self, stranger: Stranger) -> None:
        """Read once. Admit the stranger if it is authenticated, or close it after an error."""
        # `heard` is the work done in this turn, which the loop limits. This read counts as much as
        # the end of a connection.
        self._loop.heard += HEARD_END
        try:
            caller = self._advance(stranger)  # the authenticated connection, or None
        except BlockingIOError:
            return
        except OSError as error:
            self._close(stranger, error.strerror or str(error))
            return
        except FrameError as error:
            if not stranger.is_refused:  # count each stranger only once
                self._count_refusal(stranger, ErrorCode.UNAUTHENTICATED, str(error))
            self._close(stranger, str(error))
            return
        if caller is not None:
            self._remove(stranger)
            self._admit(caller)

    def _advance(self, stranger: Stranger) -> Caller | None:
        """Read from the socket once. Return the authenticated connection, a Caller.

        Return None if more data is needed, or if the stranger is refused.
        """
        if not stranger.received_bytes:  # the first byte shows whether it uses TLS
            first_byte = stranger.sock.recv(1, socket.MSG_PEEK)
            stranger.uses_tls = TLS_FIRST_BYTE in first_byte  # false if the input has ended
            if first_byte and not stranger.uses_tls and self._security.allows_plain:
                return Caller(stranger.sock, stranger.name)
        data = stranger.sock.recv(_READ_BYTES)
        if not data:
            raise ConnectionError("closed by the other side")

        in_handshake = stranger.uses_tls and not (stranger.tls and stranger.tls.is_established)
        bytes_max = _HANDSHAKE_BYTES_MAX if in_handshake else _BYTES_MAX
        stranger.received_bytes += len(data)
        if stranger.received_bytes > bytes_max:
            raise FrameError(f"it sent {stranger.received_bytes} bytes without authenticating")
        if stranger.is_refused:  # discard its input
            return None
        if in_handshake:
            if not self._handshake(stranger, data):
                return None
            data = b""  # TLS already has it, and `decrypt` returns what follows the handshake
        if stranger.tls is not None:
            data = stranger.tls.decrypt(data)
        stranger.data += data

        # Parse all data so far, to see whether the first frame is complete.
        reader = FrameReader(_FIRST_FRAME_BYTES_MAX)
        frames = reader.feed(stranger.data[:_FIRST_FRAME_BYTES_MAX])
        if frames:
            kind, request_id, body = frames[0]
            return self._authenticate(stranger, kind, request_id, body)
        if reader.error is not None:
            self._refuse(stranger, request_id=0, code=ErrorCode.UNAUTHENTICATED, text=_NO_TOKEN)
        return None

    def _handshake(self, stranger: Stranger, data: bytes) -> bool:
        """Continue the handshake, and return whether it is complete."""
        if stranger.tls is None:  # wait until the first record is complete
            stranger.data += data
            data = stranger.data
            # Bytes 3 and 4 of a record's header hold the length of the rest.
            record_bytes = _RECORD_HEAD_BYTES + int.from_bytes(data[3:_RECORD_HEAD_BYTES])
            if len(data) < record_bytes:
                return False
            # `accept` only searches the record for the server name, to choose a certificate.
            stranger.tls = self._security.certificates.accept(data)
            stranger.data = b""
        answer = stranger.tls.handshake(data)
        if answer:
            # `heard` is the work done in this turn, which the loop limits.
            self._loop.heard += _HANDSHAKE_COST
            _send(stranger.sock, answer)
        return stranger.tls.is_established

    def _authenticate(
        self, stranger: Stranger, kind: int, request_id: int, body: bytes
    ) -> Caller | None:
        """Check the first frame. Return the Caller, or refuse the stranger and return None."""
        if stranger.tls is None or kind != Kind.AUTH:
            self._refuse(stranger, request_id, ErrorCode.UNAUTHENTICATED, _NO_TOKEN)
            return None
        # While secrets are rotated, a node has several. The handshake has selected one of them.
        secret = self._security.certificates.secret_of(stranger.tls)
        token = None
        with contextlib.suppress(MalformedError):
            token = secret.verify(decode_auth(body))
        if token is None:
            self._refuse(stranger, request_id, ErrorCode.UNAUTHENTICATED, _WRONG_TOKEN)
            return None

        token_name, token_id = token
        grant = ROOT_GRANT
        if token != (ROOT_NAME, ROOT_ID):
            verdict = self._host.replica.access.check_token(token_name, token_id, unix_ms())
            if not isinstance(verdict, Grant):
                code, text = verdict
                self._refuse(stranger, request_id, code, text)
                return None
            grant = verdict
        newest_secret = self._security.secrets[0]
        return Caller(
            stranger.sock,
            stranger.name,
            stranger.tls,
            grant,
            token_name,
            token_id,
            has_old_secret=secret.pin != newest_secret.pin,  # a pin is a secret's fingerprint
            request_id=request_id,
            early=stranger.data[HEADER_BYTES + len(body) :],  # the bytes after the AUTH frame
        )

    def _refuse(self, stranger: Stranger, request_id: int, code: ErrorCode, text: str) -> None:
        """Send an ERROR, and shut down the sending side. The socket is closed later."""
        self._count_refusal(stranger, code, text)
        stranger.data = b""
        # It is safe to reveal the leader's address, because only a genuine token gets NOT_LEADER.
        leader = ""
        if code == ErrorCode.NOT_LEADER:
            leader = self._host.replica.state.leader_address
        frame = encode_frame(Kind.ERROR, request_id, encode_error(code, text, leader))
        if stranger.tls is not None:
            frame = stranger.tls.encrypt(frame)
        _send(stranger.sock, frame)
        stranger.sock.shutdown(socket.SHUT_WR)

    def _count_refusal(self, stranger: Stranger, code: ErrorCode, text: str) -> None:
        """Mark a stranger as refused, and count and log the refusal."""
        stranger.is_refused = True
        self._host.replica.state.refusals[code] += 1
        say = self._host.actions.say
        if code == ErrorCode.NOT_LEADER:
            say("redirect", "refused %s: %s: %s", stranger.name, code.name, text)
        else:
            say("refusal", "refused %s: %s: %s", stranger.name, code.name, text, level=WARNING)


def unix_ms() -> int:
    """Return the Unix time in ms, with which a token's expiry is compared."""
    return int(time.time() * 1000)


def _send(sock: socket.socket, data: bytes) -> None:
    """Send a few hundred bytes, for which a new socket always has room."""
    try:
        sock.sendall(data)
    except BlockingIOError:
        raise ConnectionError("the other side is not reading") from None
