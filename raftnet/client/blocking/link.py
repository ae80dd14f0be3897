"""The blocking way to whoever leads: redirects, pauses, reconnecting.

Rules: an exchange (a ClientSession, or one read) says what to send and judges what comes; the link
connects, sends and waits. Everything ends at the exchange's deadline with a NoAnswerError. Where to
go and when again, when a node is silent, and how long a single step may take is decided in core/.
One thread a link, and one process: what a fork copied is refused.
"""

import contextlib
import math
import time
from collections.abc import Sequence

from raftnet.client.blocking.connection import Connection, dial_patiently, greet_others
from raftnet.client.core import silences
from raftnet.client.core.authentication import revocation
from raftnet.client.core.choice import ClusterChoice, needs_choice
from raftnet.client.core.clocks import clock, session_clock
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.exchange import Read, refused_by
from raftnet.client.core.leadersearch import LeaderSearch, permanent_error
from raftnet.client.core.liveness import PROBE_ID, Liveness
from raftnet.client.core.networkerrors import describe_os_error, is_foreign
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.process import FORKED, this_process
from raftnet.client.core.race import LeaderRace
from raftnet.client.core.session import RETRY_ELSEWHERE, RETRY_HERE, ClientSession, Refusal
from raftnet.client.core.shardsearch import LOCAL_MAP
from raftnet.client.core.timeouts import DIAL_S_MIN, LAST_TRY_S, ROUND_TRIPS
from raftnet.errors import ErrorCode, FrameError, MalformedError, NoAnswerError, RefusedError
from raftnet.wire import requests
from raftnet.wire.frames import Kind
from raftnet.wire.requests import Reply

_ANSWER = "a reply"


class Link:
    """A connection to the leader, made anew as often as needed.

    The members that a node in use names are tried too, so that one address is enough to outlive
    that node.
    """

    def __init__(self, nodes: Nodes):
        self.nodes = nodes
        self.search = LeaderSearch(nodes)
        self.connection: Connection | None = None
        self.address = ""                       # of the newest connection, also when it has ended
        self._dialled = ""                      # the node that was gone to last
        self.alive_at = 0.0                     # when a node answered the newest probe
        self.timeouts = self.nodes.timeouts
        self.process = this_process()
        self.liveness = Liveness(nodes, clock())
        self._waited_s = 0.0                # in silence already, before the next turn
        self._ended_in_silence = False          # a turn has, since `resume_wait`
        self._is_waiting = False                # nothing has come since something was sent
        self._refused = 0                       # by this connection's node: the newest code

    def sibling(self, address: str | None = None) -> "Link":
        """A link of its own to the same cluster; with `address`, to that node alone."""
        return Link(self.nodes if address is None else self.nodes.only(address))

    def awaited(self) -> str:
        """What a turn that lasts waits for. Any thread may ask."""
        connection, refused = self.connection, self._refused
        if connection is None:
            return f"a connection to {self._dialled}" if self._dialled else ""
        if refused == ErrorCode.NOT_LEADER:
            return f"a leader ({connection.address} has no leader)"
        if refused:
            return f"{connection.address}, which replied {requests.describe_error(refused)}"
        return f"{_ANSWER} from {connection.address}"

    def awaited_message(self) -> str:
        """The same, of a request that is answered when there is a message."""
        text = self.awaited()
        return "a message" if text.startswith(_ANSWER) else text

    # --- one request

    def ask(self, session: ClientSession, command: bytes, deadline: float,
            sent_at: float) -> Reply | None:
        """Send one command in a session that has no other under way, and give its reply: what
        `turn` does where nothing is unusual, in far fewer steps. None: turns go on from there.
        `sent_at` is the present by the session's clock. The link must be of this process."""
        connection, liveness, now = self.connection, self.liveness, clock()
        if (connection is None or liveness.is_probing or now >= liveness.refresh_at
                or now >= deadline or liveness.backoff > 1.0 or not self.search.is_healthy
                or connection.reads_first and connection.has_news(now)):
            session.submit(command)
            return None
        request_id, data = session.encode_single(command)
        try:
            connection.send(data, deadline, self.timeouts.stall_s)
            wait_s = self.timeouts.quiet_s(connection.address)
            if wait_s > deadline - now:     # min() is slower
                wait_s = deadline - now
            received = connection.receive_bytes(wait_s)
            reply = requests.read_single_reply(received, request_id, session.next_sequence)
            if reply is not None:
                session.single_answered()
                return reply
            connection.take_back(received)
        except (OSError, FrameError) as error:
            session.single_unanswered(command, request_id, sent_at)
            self._is_waiting = True
            self._failed(session, error, deadline)
            return None
        except BaseException:               # Ctrl-C: half a frame may have been sent
            self._is_waiting = True
            self._give_up()
            raise
        session.single_unanswered(command, request_id, sent_at)
        self._is_waiting = True
        self._waited_s = clock() - now
        return None

    # --- one turn

    def turn(self, exchange, deadline: float, block: bool = True) -> None:
        """Connect where needed, send what may be sent, take what has come.

        With `block`, waits until something came (or the exchange must try again). Raises
        NoAnswerError after the deadline, RefusedError for what no retry can heal.
        """
        if self.process != this_process():
            raise NoAnswerError(FORKED, False)
        now = clock()
        if now >= deadline:
            self._out_of_time(exchange)
        if self.nodes.shard and self.connection and self.liveness.is_stale(now) and (
                exchange.known and exchange.resume is not None):    # a command yet to be sent
            self._drop(exchange)
            self.search.target = self.address
        if self.connection is None and not self._reconnect(exchange, deadline):
            return
        connection, liveness = self.connection, self.liveness
        if liveness.is_probing and connection.readable:
            liveness.drop_sample()
        refusal = revoked = None
        try:
            # If the token was revoked while the connection was idle, nothing must be sent on it:
            # the call is then refused, instead of having an unknown outcome.
            reads_first = connection.reads_first and connection.has_news(now) and exchange.known
            data = b"" if reads_first else exchange.output(session_clock())
            if exchange.overdue:
                self._out_of_time(exchange)
            if liveness.needs_refresh(now):         # it leaves before the data, and covers no more
                self._probe(connection, deadline, liveness.received_until)
            if data:
                self._is_waiting = True
                connection.send(data, deadline, self.timeouts.stall_s)
            if not block and not connection.readable:
                return
            for kind, request_id, body in self._receive(connection, deadline):
                if request_id == PROBE_ID:
                    liveness.replied(kind, body, clock())
                    if kind == Kind.STATUS_REPLY:
                        self.alive_at = session_clock()
                    revoked = revocation(connection.address, (kind, request_id, body))
                    continue
                found = exchange.receive(kind, request_id, body)
                refusal = found or refusal
                liveness.hurry()
                if found is None and kind != Kind.ERROR:
                    if not self.search.is_healthy:
                        self.search.answered()
                    self._refused = 0
        except (OSError, FrameError, MalformedError) as error:
            self._failed(exchange, error, deadline)
            return
        except BaseException:               # Ctrl-C: half a frame may have been sent
            self._give_up()
            raise
        if revoked is not None:
            self._drop(exchange)
            if exchange.unanswered:
                self._fail(exchange, revoked.code, str(revoked), None)
        elif refusal is not None:
            self._react(exchange, refusal, deadline)

    def _failed(self, exchange, error: Exception, deadline: float) -> None:
        """It was raised while the connection was used, and is being handled."""
        if is_foreign(error):               # a time limit of the caller's, not of the network
            self._give_up()
            raise error
        if clock() < deadline:              # else it is our time that is up, not the node's fault
            self._lost(exchange, error, deadline)

    def resume_wait(self) -> None:
        """Call this before each turn of a wait that outlasts its turns' deadlines. The silence of
        earlier turns then counts too, so that short turns also find a node silent."""
        if self._ended_in_silence and self.connection is not None and not self.connection.readable:
            self._waited_s = math.inf
        self._ended_in_silence = False

    def check_silence(self, exchange, deadline: float) -> None:
        """Probe a quiet node, and leave a silent one. A turn that blocks does this itself."""
        if self.connection is None or self.is_readable:
            return
        try:
            if self.liveness.needs_probe(clock()):
                self._probe(self.connection, deadline, session_clock())
            self.liveness.check(clock())
        except OSError as error:
            self._failed(exchange, error, deadline)
        except BaseException:               # Ctrl-C: half a frame may have been sent
            self._give_up()
            raise

    def finish(self, exchange, deadline: float) -> None:
        """Turn until the exchange has nothing unanswered."""
        while exchange.unanswered:
            self.turn(exchange, deadline)

    def _receive(self, connection: Connection, deadline: float) -> list[tuple[int, int, bytes]]:
        liveness, now = self.liveness, clock()
        liveness.heard(now - self._waited_s)
        self._waited_s = 0.0
        while True:
            if liveness.needs_probe(now):
                self._probe(connection, deadline, session_clock())
            until = min(deadline, liveness.check(clock()))
            try:
                received = connection.receive(until)
            except TimeoutError as error:
                now = clock()
                if now >= deadline or is_foreign(error):
                    self._ended_in_silence = True
                    raise
            else:
                self._is_waiting = False
                return received

    def _probe(self, connection: Connection, deadline: float, covers: float) -> None:
        self._is_waiting = True
        connection.send(self.liveness.probe, deadline, self.timeouts.stall_s)
        self.liveness.probed(clock(), covers)

    # --- where to

    def _reconnect(self, exchange, deadline: float) -> bool:
        """Try one node; whether the exchange is to be sent to it."""
        self._ask_other_shard(self.search.outage_s(clock()), deadline)
        if self._leaves(exchange):
            return False
        return self._connect(exchange, deadline) and not self._leaves(exchange)

    def _ask_other_shard(self, outage_s: float, deadline: float) -> None:
        shards = self.search.shards
        if address := shards.informant(outage_s, clock()):
            with contextlib.suppress(NoAnswerError, RefusedError, MalformedError):
                shards.informed(ask_node(self.nodes.endpoint.only(address), Kind.READ, LOCAL_MAP,
                                         Kind.READ_REPLY, deadline, DIAL_S_MIN))

    def _leaves(self, exchange) -> bool:
        """Whether the map has ended the exchange here; it may also raise its error."""
        shards = self.search.shards
        if shards.leaving([exchange]):
            if refusal := exchange.leave(self.nodes.shard):
                self._fail(exchange, refusal.code, refusal.text, None)
            return True
        if not exchange.known and (problem := shards.why_gone()):
            self.search.trouble.problem = problem
            self._out_of_time(exchange)
        return False

    def _read_map(self, connection: Connection, deadline: float) -> FrameError | None:
        read = Read(Kind.READ, LOCAL_MAP, Kind.READ_REPLY, PROBE_ID)
        try:
            with contextlib.suppress(RefusedError):
                _exchange(connection, read, deadline)
        except BaseException:
            connection.close()
            raise
        return self.search.shards.take_map(connection, read.answer)

    def _choose_cluster(self, race: LeaderRace, connection: Connection,
                        deadline: float) -> FrameError | None:
        choice = ClusterChoice(race, connection, clock(), deadline - clock())
        try:
            greet_others(choice, self.nodes.endpoint, deadline)
        except BaseException:
            connection.close()
            raise
        return choice.decide()

    def _connect(self, exchange, deadline: float) -> bool:
        search, connection = self.search, None
        race = LeaderRace(search, clock())
        self._pause(search.dial_delay_s(clock()), deadline)
        search.dialling(clock())
        self._dialled = race.first
        dial_s = race.dial_s
        try:
            connection = Connection(self.nodes.endpoint, deadline, race=race)
            stranger = None
            if needs_choice(race, connection):
                stranger = self._choose_cluster(race, connection, deadline)
            if stranger is None and search.shards.wants_map(connection):
                limit_s = max(dial_s, ROUND_TRIPS * connection.round_trip_s)
                stranger = self._read_map(connection, min(deadline, clock() + limit_s))
            stranger = stranger or search.stranger(connection)
        except (OSError, FrameError, MalformedError) as error:
            if is_foreign(error):
                raise
            race.retry_first()
            if refused := search.locked_out(race.address, error, dial_s):
                self._fail(exchange, refused.code, str(refused), None)
            pause_s = search.not_reached(race.address, error, dial_s, clock(), deadline)
            self._pause(pause_s, deadline)
            return False
        except RefusedError as error:
            if connection is not None:
                connection.close()
            if empty := search.empty_node(race.address, error):
                self._pause(search.failed(race.address, empty, clock(), deadline), deadline)
                return False
            if race.retry_first():
                return False
            if connection is not None:
                self._ask_other_shard(math.inf, deadline)       # the shard may be elsewhere now
                if self._leaves(exchange):
                    return False
            self._fail(exchange, error.code, str(error), error.leader)
        address = race.address
        if stranger is not None:
            connection.close()
            self._pause(search.failed(address, stranger, clock(), deadline), deadline)
            return False
        search.arrived(connection, clock())
        self.connection, self.address, self.nodes.grant = connection, address, connection.grant
        self.liveness.connected(address, clock())
        self._refused = 0
        self._waited_s = 0.0
        self._is_waiting = False
        return True

    def _react(self, exchange, refusal: Refusal, deadline: float) -> None:
        address, search, code = self.connection.address, self.search, refusal.code
        search.refused(address, refusal)
        self._refused = code
        if code in RETRY_HERE:
            self._pause(search.pause_s(clock()), deadline)
        elif code in RETRY_ELSEWHERE:
            if code == ErrorCode.NOT_LEADER and not search.redirect:
                self._fail(exchange, code, search.trouble.problem, refusal.leader or None)
            leaves, pause_s = search.not_leader(address, refusal.leader, clock())
            if leaves:
                self._drop(exchange)
            self._pause(pause_s, deadline)
        else:
            self.close()
            raise search.trouble.final(exchange, refusal)

    def _lost(self, exchange, error: Exception, deadline: float) -> None:
        """The connection ended, brought damage, or was silent for too long."""
        address = self.connection.address
        if isinstance(error, TimeoutError):
            silences.note(silences.unanswered_at, address, clock())
        self._drop(exchange)
        self._pause(self.search.failed(address, error, clock(), deadline, dialled=False), deadline)

    def _pause(self, seconds: float, deadline: float) -> None:
        if not seconds:
            return
        left = deadline - clock()
        if left - seconds < max(LAST_TRY_S, 2 * self.timeouts.round_trip_s(self.address)):
            seconds = left      # an answer would come too late, and the outcome be unknown
        time.sleep(max(0.0, seconds))

    def _drop(self, exchange) -> None:
        self.connection.close()
        self.connection = None
        exchange.connection_lost()

    # --- ends

    def _out_of_time(self, exchange) -> None:
        self.nodes.is_suspect |= not self.search.is_healthy
        self._give_up()
        raise self.search.trouble.out_of_time(exchange)

    def _give_up(self) -> None:
        """Close the link of a call that has timed out or was interrupted. Its time may have been
        too short to find the node silent, so a missing answer is enough to avoid the node."""
        if self.connection is not None and self._is_waiting:
            silences.note(silences.unanswered_at, self.address, clock())
            self.nodes.left(self.address, clock())
        self.close()

    def _fail(self, exchange, code: int, text: str, leader: str | None) -> None:
        self.close()
        raise permanent_error(exchange, code, text, leader)

    @property
    def is_answered(self) -> bool:
        """Whether the link is connected, and something has come since it last sent anything."""
        return self.connection is not None and not self._is_waiting

    @property
    def is_readable(self) -> bool:
        """Whether something has come that no turn has taken yet."""
        return self.connection is not None and self.connection.readable

    def leave_silent_node(self) -> None:
        """Close an idle connection if another link has found its node silent since its last use."""
        silent_at = silences.unanswered_at.get(self.address, -math.inf)
        if self.connection is not None and silent_at > self.liveness.heard_at:
            self.nodes.left(self.address, silent_at)
            self.close()

    def close(self) -> None:
        """End the connection; the next turn dials anew, as if nothing had happened."""
        self.search.reset_backoff()
        if self.connection is not None:
            self.connection.close()
            self.connection = None


def ask_node(endpoint: Endpoint, kind: int, body: bytes, reply_kind: int, deadline: float,
             usual_s: float | None = None, rivals: Sequence[str] = ()) -> bytes:
    """Ask the endpoint's first node once, on a new connection, and return the reply's body. With
    `usual_s` it has that time, and more only if connecting and the greeting show that it is far.
    If it is silent, one of the `rivals` may be asked instead.

    Raises NoAnswerError or RefusedError.
    """
    address, read = endpoint.address, Read(kind, body, reply_kind, 1)
    connection, began = None, clock()
    try:
        connection = dial_patiently(endpoint, deadline, usual_s, rivals=rivals)
        if usual_s is not None:
            far_s = ROUND_TRIPS * connection.round_trip_s
            deadline = min(deadline, max(began + usual_s, clock() + far_s))
        _exchange(connection, read, deadline)
    except (OSError, FrameError, MalformedError) as error:
        if is_foreign(error):
            raise
        raise NoAnswerError(f"{address}: {describe_os_error(error)}", True) from error
    finally:
        if connection is not None:
            connection.close()
    return read.answer


def _exchange(connection: Connection, read: Read, deadline: float) -> None:
    """Send the request and wait for its answer."""
    connection.send(read.output(clock()), deadline)
    while read.unanswered:
        for received in connection.receive(deadline):
            refusal = read.receive(*received)
            if refusal is not None:
                raise refused_by(connection.address, refusal)
            if read.unanswered and (revoked := revocation(connection.address, received)):
                raise revoked
