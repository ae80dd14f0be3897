"""Listener: the connections that others open: clients, peers, tools.

- The number of connections is bounded, and members always find a place (connectionlimit.py).
- Whoever has vanished, or does not go on, is ended in time (idlecheck.py).
- A damaged or unwelcome frame is answered with the reason, and only that connection ends.
- A peer counts once it has shown this cluster's id. Of a node one process counts at a time, and its
  newest connection.

The connections that this node opens are in peers.py. A node with a secret uses securelistener.py.
"""

import errno
import socket
from collections.abc import Callable

from raftnet.errors import ErrorCode, MalformedError
from raftnet.node.logs.actionlog import WARNING
from raftnet.node.ports import ServerNumbers
from raftnet.node.serving.gateway import ERROR_TEXT_MAX
from raftnet.server.network.buffers import Buffers
from raftnet.server.network.connection import Connection
from raftnet.server.network.connectionlimit import ConnectionLimit
from raftnet.server.network.foreignprotocol import ForeignProtocol
from raftnet.server.network.idlecheck import ENDS_A_TURN, IdleCheck
from raftnet.server.network.loop import READ, Loop
from raftnet.server.network.serverinterface import ServerInterface
from raftnet.server.network.sockets import bear_silence, keepalive_ms
from raftnet.wire import requests
from raftnet.wire.address import check_address, format_address
from raftnet.wire.durations import Durations
from raftnet.wire.frames import PEER_KINDS_FROM, VERSION, Kind

_ACCEPTS_A_TURN = 64
# The system has no room for one more connection. It stays at the listener, which goes on saying so.
_NO_ROOM = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)
_NO_ROOM_MS = 250               # until it is tried again
# What a guest may ask for at a leader, beside messages between nodes.
_FOR_GUESTS = (Kind.HELLO, Kind.STATUS, Kind.CHANGE, Kind.JOIN, Kind.INVITE, Kind.MEMORY,
               Kind.STATISTICS)


class Listener:
    """`server`: whose connections they are; `listeners`: where they come in; `dirty`: connections
    with output, which the server flushes; `handover`: for those that speak another protocol."""

    def __init__(self, server: ServerInterface, loop: Loop, listeners: list[socket.socket],
                 dirty: set[Connection], handover: ForeignProtocol | None = None,
                 strangers_max: int = 0):
        self._server = server
        self._replica = server.replica
        self._actions = server.actions
        self._config = server.config.net
        self._loop = loop
        self._listeners = listeners
        self._dirty = dirty
        self._handover = handover
        self._open: set[Connection] = set()
        # Refused, or closed by the other side: when they are closed at the latest.
        self._ends_at: dict[Connection, int] = {}
        self._places = ConnectionLimit(self._config, strangers_max)
        self._buffers: Buffers[Connection] = Buffers(self._config.buffer_bytes_max)
        self._upkeep = IdleCheck(self._config, self._open, self._buffers, self.refuse_and_end)
        self._paused_until_ms = 0       # 0: the listeners are watched
        self._told_no_room = False      # since there was room for all who came
        # By node id: just those that are open and have that `identity`; see `_disown`.
        self._peer_of: dict[int, Connection] = {}
        self._election_timeout_ms = 0                   # that the connections' patience follows
        loop.client_of = self._client_of
        self._watch()

    def _client_of(self, callback: Callable[[int], None]) -> Connection | None:
        """The connection whose callback it is, if that speaks for no node."""
        connection = getattr(callback, "__self__", None)
        return connection if connection in self._open and not connection.identity else None

    def peer(self, node_id: int) -> Connection | None:
        """The connection of that peer."""
        return self._peer_of.get(node_id)

    def has_peer_at(self, address: str) -> bool:
        """Whether a peer with that address is connected."""
        return any(c.greeting.address == address for c in self._peer_of.values())

    def numbers(self, disk_free_bytes: int | None, syncs: Durations) -> ServerNumbers:
        """What is in use here, and of the disk what is given."""
        return ServerNumbers(self._places.taken(self._others), self._places.clients_max,
                             len(self._peer_of), self._buffers.fuller.total,
                             self._buffers.fuller.bytes_max,
                             disk_free_bytes, syncs)

    def set_patience(self, election_timeout_ms: int) -> None:
        """Connections bear silence as long as elections are long."""
        self._election_timeout_ms = self._upkeep.election_timeout_ms = election_timeout_ms
        for connection in self._peer_of.values():
            bear_silence(connection.sock, keepalive_ms(election_timeout_ms))

    def close(self) -> None:
        """The node stops: send what can be sent at once, and close everything."""
        for connection in list(self._open):
            connection.flush()
            self._disown(connection)        # the node over there has not gone
            connection.close("this node is stopping")
        for listener in self._listeners:
            self._loop.forget(listener)
            listener.close()

    def addresses(self) -> list[str]:
        """Where connections come in, in numbers."""
        return [format_address(*listener.getsockname()[:2]) for listener in self._listeners]

    def _watch(self) -> None:
        for listener in self._listeners:
            self._loop.watch(listener, READ, self._accept)

    # --- time

    def deadlines_ms(self) -> list[int]:
        """When `tick` has something to do, beside what it does about once a second."""
        return [*self._ends_at.values(), *([0] if self._upkeep.is_busy else []),
                *([self._paused_until_ms] if self._paused_until_ms else [])]

    def tick(self, now_ms: int) -> None:
        """Close what is overdue."""
        overdue = [each for each, end_ms in self._ends_at.items() if now_ms >= end_ms]
        for connection in overdue[:ENDS_A_TURN]:
            connection.close(connection.closing or "closed by the other side before the reply was "
                             "ready")
        if self._paused_until_ms and now_ms >= self._paused_until_ms:
            self._paused_until_ms = 0
            self._watch()
        self._upkeep.tick(now_ms)

    # --- connections come and go

    def _accept(self, events: int) -> None:
        for listener in self._listeners:
            if not self._accept_at(listener):
                return

    def _accept_at(self, listener: socket.socket) -> bool:
        """Take in who waits there; False: there is no room."""
        for _ in range(_ACCEPTS_A_TURN):
            try:
                sock, where = listener.accept()
            except BlockingIOError:
                self._told_no_room = False
                return True
            except OSError as error:
                if error.errno in _NO_ROOM:
                    self._pause(self._server.now_ms() + _NO_ROOM_MS)
                    self._tell_no_room(error)
                    return False
                # The other side is gone already: that one is lost.
                self._actions.say("accept", "cannot accept a connection: %s", error,
                                 level=WARNING)
                continue
            if not where:       # macOS: it was reset already
                sock.close()
                continue
            self._accepted(sock, format_address(where[0], where[1]))
            next_ms = self._next_accept_ms()
            if next_ms > self._server.now_ms():
                self._pause(next_ms)
                return False
        return True

    def _accepted(self, sock: socket.socket, name: str) -> None:
        connection = Connection(*self._connection_arguments(sock, name))
        self._take_in(connection)
        if self._handover is not None:
            self._handover.watch(connection)

    def _connection_arguments(self, sock: socket.socket, name: str) -> tuple:
        return (sock, name, self._loop, self._config, self._dirty, self.frames, self._closed,
                self._other_half_closed, self._buffers)

    def _take_in(self, connection: Connection) -> None:
        bear_silence(connection.sock, self._config.vanished_ms)
        if not self._places.has_place(self._others):
            if self._next_place_ms():
                self._places.longest_silent().close("a newer connection needs its slot")
            self._places.heard(connection, self._server.now_ms())
            connection.tell_frames_to(self._guest_frames)
        self._open.add(connection)
        self._replica.gateway.client_opened(connection)
        self._actions.say("accept", "connection from %s", connection.name)

    @property
    def _others(self) -> int:
        """How many connections are open that are no member's."""
        return len(self._open) - len(self._peer_of)

    def _next_place_ms(self) -> int:
        """When the next connection can be taken in; 0: at once, and nobody must leave for it."""
        if self._places.has_place(self._others):
            return 0
        return self._places.next_guest_ms(len(self._open))

    def _next_accept_ms(self) -> int:
        """Return when `accept` may be called again."""
        return self._next_place_ms()

    def _pause(self, until_ms: int) -> None:
        """Whoever wants in waits for a moment, and this node does not spin."""
        for listener in self._listeners:
            self._loop.forget(listener)
        self._paused_until_ms = until_ms

    def _tell_no_room(self, error: OSError) -> None:
        if not self._told_no_room:
            self._told_no_room = True
            self._actions.say("accept error", "cannot accept connections at the moment: %s; new "
                              "connections have to wait", error.strerror, level=WARNING)

    def _closed(self, connection: Connection, reason: str) -> None:
        self._open.discard(connection)
        self._places.leave(connection)
        self._ends_at.pop(connection, None)
        self._replica.client_gone(connection)
        self._replica.reads.forget(connection)
        self._replica.questions.forget(connection)
        if self._disown(connection):
            self._actions.say("peer gone", "%s disconnected: %s",
                              connection.greeting.address, reason)
        else:
            self._actions.say("accept", "connection from %s ended: %s", connection.name, reason)

    def _other_half_closed(self, connection: Connection) -> None:
        """It sends no more and is owed answers: it gets those, but its waits end now, as it may
        well be dead."""
        self._replica.client_gone(connection)
        self._end_soon(connection)

    def _end_soon(self, connection: Connection) -> None:
        """It closes once its output is sent. One that does not read is closed all the same."""
        if not connection.closed:
            self._ends_at.setdefault(connection,
                                     self._server.now_ms() + self._config.half_closed_ms)

    # --- what they say

    def frames(self, connection: Connection, frames: list) -> None:
        """Whole frames that came; none: a part of one, from a peer."""
        replica, spoke = self._replica, False
        try:
            for kind, request_id, body in frames:
                if kind >= PEER_KINDS_FROM:
                    if not connection.identity:
                        if replica.access.refuses(connection, request_id, kind, body):
                            continue
                        self._refuse(connection, request_id, ErrorCode.GREETING_REQUIRED,
                                     "send a HELLO with this cluster's id first")
                        return
                    replica.peer_frame(connection.identity, kind, body)
                    if kind != Kind.HEARTBEAT_REPLY or any(body[16:]):
                        spoke = True        # and else it is a sign of life, which answers nothing
                elif kind != Kind.HELLO:
                    replica.client_frame(connection, request_id, kind, body)
                elif replica.access.refuses(connection, request_id, kind, body):
                    continue
                elif not self._greeted(connection, request_id, requests.decode_hello(body)):
                    return
                if connection.closed:
                    return
        except MalformedError as error:
            self._refuse(connection, request_id, ErrorCode.BAD_REQUEST, str(error))
            return
        if spoke:
            connection.heard_ms = replica.state.now_ms
        error = connection.reader.error
        if error is not None:
            self._refuse(connection, 0, error.code, self._server.describe_damage(error))
        elif not frames and connection.identity:
            # A part of a large one: without this, an append over a slow link would look like death.
            replica.sign_of_life(connection.identity)

    def _guest_frames(self, connection: Connection, frames: list) -> None:
        """As `frames`, from one that came when no client could be taken in. A node that
        does not lead answers nearly everything by naming the leader, so it answers guests too."""
        places, now_ms = self._places, self._server.now_ms()
        places.heard(connection, now_ms)
        asks = [frame for frame in frames
                if frame[0] not in _FOR_GUESTS and frame[0] < PEER_KINDS_FROM]
        if places.has_place(self._others) or (
                asks and self._replica.state.leads and self._upkeep.end_idle(now_ms)):
            self._settle(connection)
        elif asks and self._replica.state.leads:
            self._turn_away(connection, [request_id for _, request_id, _ in asks])
            frames = [frame for frame in frames if frame not in asks]
        self.frames(connection, frames)

    def _settle(self, connection: Connection) -> None:
        """It is no guest any more."""
        self._places.leave(connection)
        connection.tell_frames_to(self.frames)

    def _turn_away(self, connection: Connection, request_ids: list[int]) -> None:
        """Tell a client that it must wait. It stays connected, and may ask again."""
        count = self._places.clients_max
        self._actions.say("slots", "all %d client connection slots are in use: new clients have to "
                          "wait", count, level=WARNING)
        body = requests.encode_error(
            ErrorCode.BUSY, f"all {count} client connection slots on this node are in use: close "
            "unused connections and retry. An idle connection frees its slot after "
            f"{self._config.idle_ms / 1000:g} s; the number of slots depends on connections_max "
            "and the node's open-file limit")
        for request_id in request_ids:
            connection.send(Kind.ERROR, request_id, body)

    def refuse_and_end(self, connection: Connection, code: ErrorCode, text: str) -> None:
        """At once: who does not read would keep all that is held for it for ever."""
        self._refuse(connection, 0, code, text)
        connection.flush()
        connection.close(text)

    def _refuse(self, connection: Connection, request_id: int, code: ErrorCode, text: str) -> None:
        """Say why, then close: what follows on this connection cannot be trusted."""
        text = text[:ERROR_TEXT_MAX]
        self._actions.say("refusal", "refused %s: %s: %s", connection.name, code.name, text,
                         level=WARNING)
        self._end_with_error(connection, request_id, requests.encode_error(code, text), text)

    def _end_with_error(self, connection: Connection, request_id: int, error: bytes,
                        reason: str) -> None:
        connection.send(Kind.ERROR, request_id, error)
        self._disown(connection)        # what follows in its buffers counts no more
        connection.close_after_flush(reason)
        self._end_soon(connection)

    def _disown(self, connection: Connection) -> bool:
        """It speaks for no node from now on; whether it did. Nothing else takes an `identity`
        away: the table would keep a connection that is closed by the time it is used."""
        node_id, connection.identity = connection.identity, 0
        if self._peer_of.get(node_id) is not connection:
            return False
        del self._peer_of[node_id]
        return True

    def _greeted(self, connection: Connection, request_id: int, hello: requests.Hello) -> bool:
        """Answer a greeting; whether it was welcome."""
        replica = self._replica
        if not hello.version_min <= VERSION <= hello.version_max:
            self._refuse(connection, request_id, ErrorCode.WRONG_VERSION,
                         f"this node supports only protocol version {VERSION}")
            return False
        if hello.role == requests.ROLE_PEER:
            check_address(hello.address)        # MalformedError where it is none
            refusal = self._why_second(hello) or replica.handshake.greeted(hello)
            if refusal is not None:
                if refusal[0] == ErrorCode.WRONG_VERSION:       # the handshake logs that only once
                    self._end_with_error(connection, request_id, requests.encode_error(*refusal),
                                         "refused")
                else:
                    self._refuse(connection, request_id, *refusal)
                return False
            ours = hello.cluster_id == replica.state.cluster_id and any(replica.state.cluster_id)
            if connection.identity != (hello.node_id if ours else 0):
                self._disown(connection)        # it is another node than it was, or of no cluster
            connection.greeting = hello
            self._server.peer_seen(hello.address)
            if ours:
                self._identify(connection, hello)
        connection.send(Kind.HELLO_REPLY, request_id, replica.handshake.reply_to(hello))
        return True

    def _why_second(self, hello: requests.Hello) -> tuple[ErrorCode, str] | None:
        """How to refuse another process of a node while one is connected, which must not suffer
        from it; None: it is the only one."""
        living = self._peer_of.get(hello.node_id)
        if (living is None or living.greeting.process == hello.process
                or hello.cluster_id != self._replica.state.cluster_id):
            return None
        return self._replica.handshake.why_unwelcome(hello) or (
            ErrorCode.ADDRESS_TAKEN, f"another process of node {hello.node_id:016x} is already "
            f"connected from {living.greeting.address}: stop one of the two, and never run a copy "
            "of a data directory")

    def greet_again(self) -> None:
        """The members have changed: who belongs no more is told so."""
        for connection in list(self._peer_of.values()):
            refusal = self._replica.handshake.why_unwelcome(connection.greeting)
            if refusal is not None:
                self._refuse(connection, 0, *refusal)
            elif connection.greeting.cluster_id != self._replica.state.cluster_id:
                self._disown(connection)        # of a cluster that this node has left

    def _identify(self, connection: Connection, hello: requests.Hello) -> None:
        """A peer of our cluster; a newer connection of it replaces an older one."""
        older = self._peer_of.get(hello.node_id)
        connection.identity = hello.node_id
        self._settle(connection)
        connection.count_buffers()      # no more: they are a node's
        bear_silence(connection.sock, keepalive_ms(self._election_timeout_ms))
        self._peer_of[hello.node_id] = connection
        if older is connection:
            return
        self._replica.peer_identified(hello.node_id)
        if older is not None:
            older.close("replaced by a newer connection of the same node")
        else:
            self._actions.say("peer connected", "%s connected", hello.address)
