"""The rights of each authenticated connection, and the end of revoked and expired tokens.

A *grant* is what a token allows: a role, an expiry and a prefix of names. A `Rights` object has one
token's name, ID and grant. *Root* is a connection that is never checked, such as one that used the
cluster's secret file. The tokens are stored in the *machine*, the replicated state machine. It is
*lent* while another thread applies entries to it.

A token ends in two steps. At once, all of its connections lose their rights, waits and watches.
They are closed later, after the pending answers have been sent. Closing is slow, so each turn of
the event loop closes only a few.

A follower's clock may be wrong. So it refuses an expired token with NOT_LEADER, which sends the
client to the leader for the final verdict.
"""

import heapq
from itertools import islice

from raftnet.errors import ErrorCode, MalformedError
from raftnet.node.auth.audit import log_audited
from raftnet.node.auth.prefixes import lease_finder
from raftnet.node.auth.rights import PARTS_MAX, Rights, TooManyPartsError
from raftnet.node.serving.gateway import Gateway
from raftnet.node.serving.watches import Watches
from raftnet.node.state import NodeState
from raftnet.wire.auth import EMPTY_NODE, EXPIRED_HERE, ROOT_GRANT, Grant, Role
from raftnet.wire.frames import Kind
from raftnet.wire.requests import REQUEST_HEAD_BYTES, ROLE_CLIENT, decode_hello
from raftnet.wire.statistics import EXPIRING_MS, EXPIRING_TOKENS, Table
from raftnet.wire.tokens import serial_of

CLOSED_A_TURN = 50  # the most connections that one turn closes
_NEVER_MS = 1 << 64
_IN_USE_MS = 7 * 86_400_000  # a token counts as in use this long, so that weekly jobs count
_NAMED_MAX = 10  # expiring tokens in the statistics
_ADVICE = "ask the cluster's owner for a new URL (raftnet token create)"
_EXPIRED = "the token {} has expired: " + _ADVICE
_EXPIRED_HERE = (
    "the token {} " + EXPIRED_HERE + ": if that clock is wrong (see `raftnet why`), "
    "correct it; otherwise " + _ADVICE
)
_REVOKED = "the token {} was revoked: " + _ADVICE
_UNKNOWN = "the token {} is unknown to this cluster: " + _ADVICE
_UNKNOWN_TO_EMPTY_NODE = (
    "the token {} is unknown to this cluster, " + EMPTY_NODE + ": check the address, or " + _ADVICE
)


class ConnectionRights:
    """The grants of one node's connections. Without `is_required`, everything is allowed."""

    def __init__(self, state: NodeState, gateway: Gateway, watches: Watches) -> None:
        self._state = state
        self._gateway = gateway
        self._watches = watches
        self.is_required = state.start.is_secured
        self.roots: set[object] = set()  # connections that are never checked
        self.rights: dict[object, Rights] = {}  # of the other connections, until their token ends
        # The connections whose token has ended, and that `close_some` has yet to close. Each has
        # the error with which its frames are refused meanwhile.
        self.ending: dict[object, tuple[ErrorCode, str]] = {}
        # The tokens with open connections: (name, ID) -> (rights, connections in order of arrival).
        self._tokens: dict[tuple[str, int], tuple[Rights, dict[object, None]]] = {}
        self._removals = -1  # the machine's count of removed tokens at the last `follow_removals`
        self._next_expiry_ms = _NEVER_MS  # no token in use expires before this Unix time
        # For the statistics, which warn of expiries: the tokens with an expiry that have connected
        # here, even if those connections are closed now.
        # name -> (ID, Unix expiry, `state.now_ms` of the last use)
        self._last_uses: dict[str, tuple[int, int, int]] = {}

    # --- connections come and go

    def check_token(self, name: str, token_id: int, unix_ms: int) -> Grant | tuple[ErrorCode, str]:
        """Return the grant of a token other than root, or the code and text of its refusal.

        The caller has verified the token against the cluster's secret. A token that was created but
        is no longer stored has been revoked. If this node has not seen the creation, the node may
        just be behind, so only the leader can call the token unknown.
        """
        tokens = self._state.machine.executor.tokens
        # A token's ID contains a serial number, and `tokens.serial` is the highest one issued.
        # Read that before `by_name`: another thread may be applying the token's creation.
        was_created = serial_of(token_id) <= tokens.serial
        row = tokens.by_name.get(name)
        if row is not None and row.id == token_id:
            if 0 < row.expires_ms <= unix_ms:  # 0 means that the token never expires
                code, text = self._expiry_refusal()
                return code, text.format(name)
            return Grant(row.role, row.expires_ms, row.prefix)
        if was_created:
            return ErrorCode.UNAUTHENTICATED, _REVOKED.format(name)
        if self._state.why_not_serving() is None:  # this node is the leader
            if self._state.is_unused:
                return ErrorCode.UNAUTHENTICATED, _UNKNOWN_TO_EMPTY_NODE.format(name)
            return ErrorCode.UNAUTHENTICATED, _UNKNOWN.format(name)
        return ErrorCode.NOT_LEADER, (
            f"this node does not know the token {name} yet: retry on the leader"
        )

    def _expiry_refusal(self) -> tuple[ErrorCode, str]:
        """Return the code for an expired token, and a text to be formatted with its name."""
        if self._state.why_not_serving() is None:  # this node is the leader
            return ErrorCode.UNAUTHENTICATED, _EXPIRED
        return ErrorCode.NOT_LEADER, _EXPIRED_HERE

    def admit(
        self, client: object, grant: Grant = ROOT_GRANT, name: str = "", token_id: int = 0
    ) -> None:
        """Give a new connection the rights of its token, which has this `name` and `token_id`."""
        self.forget(client)
        if grant.role == Role.ROOT:
            self.roots.add(client)
            return
        if (name, token_id) not in self._tokens:
            self._tokens[name, token_id] = Rights(name, token_id, grant), {}
            self._next_expiry_ms = min(self._next_expiry_ms, grant.expires_ms or _NEVER_MS)
        rights, clients = self._tokens[name, token_id]
        self.rights[client] = rights
        clients[client] = None  # the dict is an ordered set
        self._record_last_use(rights)

    def forget(self, client: object) -> None:
        """Forget a connection that is closed."""
        self.roots.discard(client)
        self.ending.pop(client, None)
        rights = self.rights.pop(client, None)
        if rights is not None:
            self._record_last_use(rights)  # the token was in use until now
            _, clients = self._tokens[rights.name, rights.id]
            del clients[client]
            if not clients:
                del self._tokens[rights.name, rights.id]

    def _record_last_use(self, rights: Rights) -> None:
        """Record that a token is in use now, so that the statistics can warn of its expiry."""
        if rights.expires_ms:
            self._last_uses[rights.name] = rights.id, rights.expires_ms, self._state.now_ms

    def has_ended(self, client: object) -> bool:
        """Return whether the connection needs a grant and has none."""
        return self.is_required and client not in self.roots and client not in self.rights

    # --- frames

    def refuses(self, client: object, request_id: int, kind: int, body: bytes) -> bool:
        """Refuse a HELLO or a Raft message that the client may not send. Return True if refused.

        With a token, a HELLO may introduce the sender only as a client, and not as a node.
        """
        if not self.is_required or client in self.roots:
            return False
        rights = self.rights_to_send(client, request_id, kind, body)
        if rights is None:  # the frame has been refused
            return True
        try:
            if kind != Kind.HELLO or decode_hello(body).role == ROLE_CLIENT:
                return False
            text = (
                f"the token {rights.name} may not connect as a node: use the secret file (--secret)"
            )
        except MalformedError as error:
            text = str(error)
        self._state.refuse(client, request_id, ErrorCode.FORBIDDEN, text)
        return True

    def rights_to_send(
        self, client: object, request_id: int, kind: int, body: bytes
    ) -> Rights | None:
        """Return the rights of a client that is not root, or refuse its frame and return None."""
        rights = self.rights.get(client)
        if rights is None:
            code, text = self.ending.get(
                client, (ErrorCode.UNAUTHENTICATED, "this connection has no valid token: reconnect")
            )
            self._state.refuse(client, request_id, code, text)
            return None
        if kind not in rights.kinds:
            text = rights.why_not_kind(kind, body)
            self._state.refuse(client, request_id, ErrorCode.FORBIDDEN, text)
            return None
        return rights

    def checked_request(self, client: object, request_id: int, body: bytes) -> bytes | None:
        """Check the REQUEST of a client other than root, and return the body to execute.

        In that body, each forbidden command is replaced by one that fails with FORBIDDEN. Return
        None if the whole request is refused. The machine must not be lent.
        """
        state = self._state
        if not REQUEST_HEAD_BYTES <= len(body) <= state.config.wire.request_bytes_max:
            return body  # the gateway refuses a request of this size
        rights = self.rights[client]
        try:
            body, forbidden = rights.checked_request(body, lease_finder(state.machine))
        except TooManyPartsError:
            state.refuse(
                client,
                request_id,
                ErrorCode.TOO_LARGE,
                "a request sent with a token may "
                f"have at most {PARTS_MAX} commands and conditions: send fewer at once",
            )
            return None
        if forbidden:
            plural = "s" if forbidden > 1 else ""
            state.refusals[ErrorCode.FORBIDDEN] += forbidden
            state.actions.say(
                "refusal",
                "refused %d command%s sent with the token %s: FORBIDDEN",
                forbidden,
                plural,
                rights.name,
            )
        if rights.has_audited:
            log_audited(state.actions, f"the token {rights.name}", body)
        return body

    def audit_root_request(self, body: bytes) -> None:
        """Log the purges, deletions and changes of settings in a REQUEST of root."""
        if len(body) <= self._state.config.wire.request_bytes_max:  # else the gateway refuses it
            log_audited(self._state.actions, "a client with the role root", body)

    # --- tokens end

    def expiring_tables(self, unix_ms: int) -> list[Table]:
        """Return the statistics table of the tokens in use that expire soon, if there are any.

        `unix_ms` is the current Unix time. Uses are timed by the node's own clock, `state.now_ms`.
        """
        since_ms = self._state.now_ms - _IN_USE_MS
        expiring_soon = []
        for name, (token_id, expires_ms, used_ms) in self._last_uses.items():
            if unix_ms < expires_ms <= unix_ms + EXPIRING_MS:
                is_connected = (name, token_id) in self._tokens
                if is_connected or used_ms > since_ms:
                    expiring_soon.append((expires_ms, name))
        if not expiring_soon:
            return []
        total = len(expiring_soon)  # each row has it, because only the first few tokens get a row
        rows = [
            (name.encode(), (expires_ms, total))
            for expires_ms, name in heapq.nsmallest(_NAMED_MAX, expiring_soon)
        ]
        return [Table(EXPIRING_TOKENS, ("expires_ms", "count"), rows)]

    def follow_removals(self, is_new_machine: bool = False) -> None:
        """End the connections whose tokens were revoked. The machine must not be lent.

        `is_new_machine` says that the machine was replaced, so that its count of removals cannot
        be compared with the previous count.
        """
        stored = self._state.machine.executor.tokens
        if stored.removals == self._removals and not is_new_machine:
            return
        self._removals = stored.removals
        rows = stored.by_name
        revoked = [
            (name, token_id)
            for name, token_id in self._tokens  # those with open connections
            if name not in rows or rows[name].id != token_id
        ]
        self._end_tokens(revoked, ErrorCode.UNAUTHENTICATED, _REVOKED)
        # The statistics must no longer warn that a revoked token expires.
        for name, (token_id, _, _) in list(self._last_uses.items()):
            if name not in rows or rows[name].id != token_id:
                del self._last_uses[name]

    def expire(self, unix_ms: int) -> None:
        """End the connections whose tokens have expired, and find the time of the next expiry."""
        if unix_ms < self._next_expiry_ms:
            return
        expired = []
        self._next_expiry_ms = _NEVER_MS
        for key, (rights, _) in self._tokens.items():
            expires_ms = rights.expires_ms or _NEVER_MS
            if expires_ms <= unix_ms:
                expired.append(key)
            else:
                self._next_expiry_ms = min(self._next_expiry_ms, expires_ms)
        code, reason = self._expiry_refusal()
        self._end_tokens(expired, code, reason)

    def _end_tokens(self, keys: list[tuple[str, int]], code: ErrorCode, reason: str) -> None:
        """Take the rights from all connections of these tokens, and queue them for `close_some`.

        `keys` has the name and ID of each token. `reason` is formatted with the token's name.
        """
        ending: dict[object, tuple[ErrorCode, str]] = {}
        for name, token_id in keys:
            _, clients = self._tokens.pop((name, token_id))
            refusal = (code, reason.format(name))
            ending |= dict.fromkeys(clients, refusal)
        if not ending:
            return
        self._gateway.dismiss(ending)  # cancels their waits for messages
        for client in ending:
            del self.rights[client]
            self._watches.client_gone(client)
        self.ending |= ending
        self._state.due_ms = 0  # run the next turn at once

    def close_some(self) -> None:
        """Close the connections whose tokens have ended, at most CLOSED_A_TURN in one turn."""
        for client, (code, text) in list(islice(self.ending.items(), CLOSED_A_TURN)):
            # An earlier `disconnect` in this loop may have closed and removed this client too.
            if self.ending.pop(client, None) is not None:
                self._state.links.disconnect(client, code, text)
        if self.ending:
            self._state.due_ms = 0  # continue in the next turn
