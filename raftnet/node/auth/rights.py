"""Rights: which frames and commands a token may send (docs/operating/security.md).

KINDS has the rule for each kind of frame, and wire/operations.py the rule for each operation.
Anything without a rule is forbidden. *Root*, the holder of the cluster's secret, is never checked.

A token has a role, and may have a *prefix*: it can then use only the queues and keys whose names
start with that prefix. A REQUEST is a frame with a fixed-size *head* and several commands. Each
command is preceded by its length, and its first byte is its operation. A *list* is a transaction: a
command that contains conditions and other commands.

The role SEND has its own column in each rule. Of the keys, it may only read and watch the result of
one job at a time. A listing could include other keys, and a condition would reveal their values.
"""

import contextlib
from functools import cache

from raftnet.errors import MalformedError
from raftnet.node.auth.prefixes import (
    FindLease,
    confine,
    confine_condition,
    is_job_key_within,
    narrowed,
)
from raftnet.wire import commands, jobs, requests, transactions
from raftnet.wire.auth import Grant, Role, role_to_advise
from raftnet.wire.fields import encode_counted, take_text
from raftnet.wire.frames import Kind
from raftnet.wire.operations import AUDITED, LISTS, ROWS, Field, Operation, Rule, select
from raftnet.wire.requests import (
    INTERNAL_SESSION,
    NO_SESSION,
    REQUEST_HEAD_BYTES,
    SESSION_BYTES,
)
from raftnet.wire.slots import DUMMY_COMMAND, HOME_BYTES, SESSION_MARK
from raftnet.wire.text.describevalues import describe_name
from raftnet.wire.tokens import encode_forbidden
from raftnet.wire.watches import Watch, WatchWhat

# fmt: off
# A rule has the lowest role that may send the kind. Its `fields` are () if a token with a prefix
# may send it too, and None otherwise. Its `send_fields` say the same about the role SEND. The class
# Rights checks the bodies.
KINDS: dict[int, Rule] = {
    **dict.fromkeys((Kind.HELLO, Kind.STATUS, Kind.READ, Kind.WATCH, Kind.UNWATCH),
                    Rule(Role.READ, (), send_fields=())),
    Kind.SURVEY: Rule(Role.READ, ()),
    **dict.fromkeys((Kind.LOG, Kind.STATISTICS, Kind.MEMORY), Rule(Role.READ)),
    Kind.REQUEST: Rule(Role.WRITE, (), send_fields=()),
    Kind.LINE_UP: Rule(Role.WRITE, ()),
    **dict.fromkeys((Kind.CHANGE, Kind.TAKE_SNAPSHOT, Kind.READ_SNAPSHOT), Rule(Role.ADMIN)),
    **dict.fromkeys((Kind.JOIN, Kind.INVITE, Kind.PRE_VOTE, Kind.PRE_VOTE_REPLY, Kind.VOTE,
                     Kind.VOTE_REPLY, Kind.APPEND, Kind.APPEND_REPLY, Kind.HEARTBEAT,
                     Kind.HEARTBEAT_REPLY, Kind.TIMEOUT_NOW, Kind.SNAPSHOT, Kind.SNAPSHOT_REPLY,
                     Kind.BODIES), Rule(Role.ROOT)),
    # A node accepts these from nobody: a second AUTH, and its own answers.
    **dict.fromkeys((Kind.AUTH, Kind.AUTH_REPLY, Kind.HELLO_REPLY, Kind.ERROR, Kind.REPLY,
                     Kind.READ_REPLY, Kind.LOG_REPLY, Kind.STATUS_REPLY, Kind.SNAPSHOT_TAKEN,
                     Kind.SNAPSHOT_PART, Kind.WATCH_EVENT, Kind.JOIN_REPLY, Kind.INVITE_REPLY,
                     Kind.CHANGE_REPLY, Kind.MEMORY_REPLY, Kind.STATISTICS_REPLY,
                     Kind.BODIES_REPLY, Kind.TURN), Rule(Role.ROOT)),
}
# fmt: on
_OPERATIONS = {row.number: row.rule for row in ROWS}
_READS = select(lambda row: row.reads)
_WRITES = select(lambda row: row.rule.role <= Role.WRITE and not (row.reads or row.hidden))
# How a refusal describes the kinds of frames that users send.
_ACTIONS: dict[int, str] = {
    Kind.LOG: "read the log",
    Kind.STATISTICS: "read statistics",
    Kind.MEMORY: "read the memory usage",
    Kind.SURVEY: "list workers or groups",
    Kind.REQUEST: "change queues or keys",
    Kind.LINE_UP: "take a lock",
    Kind.CHANGE: "change the members or the leader",
    Kind.TAKE_SNAPSHOT: "take a snapshot",
    Kind.READ_SNAPSHOT: "download a snapshot",
    Kind.JOIN: "join the cluster as a node",
    Kind.INVITE: "add a node",
}
# In a REQUEST, after the first command's length: its operation, and a name with its length.
_FIRST_COMMAND_SLICE = slice(REQUEST_HEAD_BYTES + 4, REQUEST_HEAD_BYTES + 4 + 2 + 255)
_FORBIDDEN = encode_forbidden()
_LISTS_AND_AUDITED = LISTS | AUDITED
# The commands and conditions in one request, including those in lists. The check runs in the loop,
# and 2 MiB of tiny commands would otherwise hold it for nearly an election timeout.
PARTS_MAX = 50_000


class ForbiddenError(Exception):
    """The refusal of a READ, a WATCH or a LINE_UP. Its text is for the client."""


class TooManyPartsError(Exception):
    """The refusal of a REQUEST with more than PARTS_MAX commands and conditions."""


@cache
def _allowed(role: Role, has_prefix: bool) -> tuple[frozenset[int], dict[int, tuple[Field, ...]]]:
    """Return what a token with this role, and with or without a prefix, may send.

    The result is the set of allowed kinds of frames, and a dict from each allowed operation to the
    fields that must be checked against the prefix.
    """

    def allows(rule: Rule) -> bool:
        if role == Role.SEND:
            return rule.send_fields is not None
        if has_prefix and rule.fields is None:  # the rule is only for tokens without a prefix
            return False
        return role >= rule.role

    kinds = frozenset(kind for kind, rule in KINDS.items() if allows(rule))
    fields_by_operation: dict[int, tuple[Field, ...]] = {}
    for operation, rule in _OPERATIONS.items():
        if not allows(rule):
            continue
        if role == Role.SEND and rule.send_fields:
            fields_by_operation[operation] = rule.send_fields
        elif has_prefix and rule.fields:
            fields_by_operation[operation] = rule.fields
        else:
            fields_by_operation[operation] = ()
    return kinds, fields_by_operation


def _action_of(command: bytes) -> str:
    """Return a text such as "run `purge` on jobs", which describes a command in a refusal."""
    definition = Operation(command[0]).row  # from the table in wire/operations.py
    # A variant such as "describe_with" is shown as the operation that it extends, "describe".
    action = f"run `{definition.display_name.removesuffix('_with')}`"
    argument_types = definition.rule.fields
    # If the first argument names a queue or key, show that name.
    if argument_types and argument_types[0] in (Field.NAME, Field.PREFIX):
        with contextlib.suppress(MalformedError):
            action += f" on {describe_name(take_text(command, 1)[0])}"
    return action


class Rights:
    """The rights of one token other than root."""

    __slots__ = (
        "_allowed_operations",
        "_part_count",
        "_session_hash",
        "expires_ms",
        "has_audited",
        "id",
        "kinds",
        "name",
        "prefix",
        "role",
    )

    def __init__(self, name: str, token_id: int, grant: Grant) -> None:
        import hashlib  # imported late, because only a node with a secret needs hashlib

        # Counts the commands and conditions of the request being checked, to enforce PARTS_MAX.
        self._part_count = 0
        self.has_audited = False  # whether the last checked request may have an AUDITED command
        self.name = name
        self.id = token_id
        self.role, self.expires_ms, self.prefix = grant
        # The allowed kinds of frames, and the fields to check in each allowed operation.
        self.kinds, self._allowed_operations = _allowed(grant.role, has_prefix=bool(grant.prefix))
        # Maps the session ids that a client sends to ids that only this token can reach.
        self._session_hash = hashlib.blake2s(
            key=token_id.to_bytes(8, "big"), digest_size=SESSION_BYTES
        )

    def why_not_kind(self, kind: int, body: bytes) -> str:
        """Return the error text for a frame whose kind this token may not send."""
        if kind not in KINDS:
            return (
                f"this node does not know frame kind {kind}, so no token may send it: upgrade "
                "the cluster"
            )
        action = _ACTIONS.get(kind, f"send the frame {Kind(kind).name}")
        if kind == Kind.REQUEST:
            command = body[_FIRST_COMMAND_SLICE]
            # The general text is "change queues or keys". For a write, say which change it was.
            if command and command[0] in _WRITES:
                action = _action_of(command)
        return self._why_not(action, KINDS[kind])

    def _why_not(self, action: str, rule: Rule) -> str:
        """Return the error text for an action that this token may not do, as `rule` says."""
        if rule.role == Role.ROOT:
            return f"the token {self.name} may not {action}: use the secret file (--secret)"
        if rule.role > self.role:
            advised = role_to_advise(self.role, rule.role)
            return (
                f"the token {self.name} has the role {self.role.name.lower()} and may not "
                f"{action}: use a token with the role {advised.name.lower()}"
            )
        return f"the token {self.name} may not {action}: use a token without a prefix"

    def _outside_prefix_error(self, action: str) -> ForbiddenError:
        return ForbiddenError(
            f"the token {self.name} may not {action}: use another token, or a "
            f"name that starts with {describe_name(self.prefix)}"
        )

    def _job_key_error(self, action: str, key: bytes) -> ForbiddenError:
        """Return the error for a key that this token, which has the role SEND, may not read."""
        if jobs.queue_of_job_key(key):
            return self._outside_prefix_error(action)
        return ForbiddenError(self._why_not(action, _OPERATIONS[Operation.KV_GET]))

    def checked_watch(self, asked: Watch) -> Watch:
        """Return the watch, narrowed to the token's prefix. Raises ForbiddenError."""
        action = f"watch {describe_name(asked.name)}"
        if self.role == Role.SEND:
            if asked.what != WatchWhat.KEY:
                raise ForbiddenError(self._why_not(action, KINDS[Kind.WATCH]))
            if not is_job_key_within(asked.name, self.prefix):
                raise self._job_key_error(action, asked.name)
        name = narrowed(asked.name, self.prefix)
        # Only the watch of a prefix can be narrowed, not that of a single name.
        if name is None or (name != asked.name and asked.what != WatchWhat.PREFIX):
            raise self._outside_prefix_error(action)
        return asked._replace(name=name)

    def check_lock(self, key: bytes) -> None:
        """Raise ForbiddenError if the token may not wait for this lock."""
        if not key.startswith(self.prefix):
            raise self._outside_prefix_error(f"take the lock {describe_name(key)}")

    def check_survey(self, queue: bytes) -> None:
        """Raise ForbiddenError if the token may not ask about this queue's workers or groups.

        b"" stands for all queues. That is allowed, because the answer is limited to the prefix.
        """
        if queue and not queue.startswith(self.prefix):
            raise self._outside_prefix_error(f"read {describe_name(queue)}")

    def checked_read(self, framed: bytes) -> bytes:
        """Check the command of a READ, and return the command to pass to `prefixes.read_within`.

        `framed` and the result each start with a length field. This does not use the state machine,
        which another thread may be using. Raises ForbiddenError and MalformedError.
        """
        pieces = commands.split_commands(framed, 0)
        if len(pieces) != 1 or not pieces[0]:
            raise MalformedError("a READ must have exactly one command")
        command = pieces[0]
        operation = command[0]
        if operation not in _READS:
            raise ForbiddenError(f"operation {operation} is not allowed in a READ: send a REQUEST")
        if operation == Operation.QUEUES and self.role != Role.SEND:
            # This command lists all queues. `read_within` later drops those outside the prefix.
            commands.decode_queues(command)  # raises if the command is malformed
            return framed
        if operation not in self._allowed_operations:
            raise ForbiddenError(self._why_not(_action_of(command), _OPERATIONS[operation]))
        fields = self._allowed_operations[operation]
        # Narrow a listing to the prefix. A read has no receipts, so no lease is looked up.
        checked = confine(command, fields, self.prefix, find_lease=lambda _: None)
        if checked is None:
            if Field.JOB_KEY in fields:
                raise self._job_key_error(_action_of(command), take_text(command, 1)[0])
            raise self._outside_prefix_error(_action_of(command))
        return encode_counted(checked)

    def checked_request(self, body: bytes, find_lease: FindLease) -> tuple[bytes, int]:
        """Return the REQUEST to execute instead, and the number of its forbidden commands.

        Each forbidden command is replaced by the operation FORBIDDEN, so that only that command
        fails. The session id is hashed with the token's ID, so that no other token can use the
        session. `body` must contain at least the whole head. Raises TooManyPartsError.
        """
        self.has_audited = False
        session = body[:SESSION_BYTES]
        # INTERNAL_SESSION is reserved for the leader. It stays, so that the gateway refuses it.
        if session != NO_SESSION and session != INTERNAL_SESSION:
            hashed = self._session_hash.copy()
            hashed.update(session)
            if session.startswith(SESSION_MARK):
                # The first HOME_BYTES of such an id say which shard stores the session. Keep them.
                session = session[:HOME_BYTES] + hashed.digest()[HOME_BYTES:]
            else:
                session = hashed.digest()
        head = session + body[SESSION_BYTES:REQUEST_HEAD_BYTES]
        try:
            sent = commands.split_commands(body, REQUEST_HEAD_BYTES)
        except MalformedError:
            sent = []
        _, _, _, announced_count = requests.REQUEST.unpack(head)
        if len(sent) != announced_count:
            # Pass on the malformed request without commands. The state machine then uses up its
            # sequence numbers, and answers BAD_REQUEST.
            return head, 0
        self._part_count = len(sent)  # `_checked_list` adds the contents of each transaction
        if self._part_count > PARTS_MAX:
            raise TooManyPartsError
        checked = [self._checked_command(command, find_lease) for command in sent]
        if checked == sent:
            return head + body[REQUEST_HEAD_BYTES:], 0
        framed = [_FORBIDDEN if command is None else encode_counted(command) for command in checked]
        return head + b"".join(framed), checked.count(None)

    def _checked_command(self, command: bytes, find_lease: FindLease) -> bytes | None:
        """Return the command as it may be executed, or None if it is forbidden or unreadable.

        For a token with a prefix, `confine` narrows a listing to that prefix, and invalidates the
        receipts for leases in other queues. It finds the queue of a lease with `find_lease`.
        """
        if not command:
            return None
        fields = self._allowed_operations.get(command[0])
        if fields is None:  # the operation is not allowed
            # On a newly sharded store, a request with an Idempotency-Key begins with the dummy.
            if encode_counted(command) == DUMMY_COMMAND:
                return command
            return None
        try:
            if command[0] in _LISTS_AND_AUDITED:  # one test for all other commands
                if command[0] in LISTS:
                    return self._checked_list(command, find_lease)
                self.has_audited = True
            if not fields:  # there are no names to compare with a prefix
                return command
            return confine(command, fields, self.prefix, find_lease)
        except MalformedError:
            return None

    def _checked_list(self, command: bytes, find_lease: FindLease) -> bytes | None:
        """Return a transaction as it may be executed, or None if anything in it is forbidden.

        Conditions and commands that refer to a lease outside the token's prefix are changed so that
        they match no lease. `find_lease` looks a lease up by its delivery number.
        """
        conditions, inner_commands = transactions.decode_list(command)
        self._part_count += len(conditions) + len(inner_commands)  # the whole request's count
        if self._part_count > PARTS_MAX:
            raise TooManyPartsError

        if conditions and self.role == Role.SEND:
            return None
        new_conditions = conditions
        if self.prefix:
            new_conditions = []
            for condition in conditions:
                confined = confine_condition(condition, self.prefix, find_lease)
                if confined is None:
                    return None
                new_conditions.append(confined)
        new_commands = []
        for inner in inner_commands:
            # The machine refuses a list in a list, and following it could exhaust the stack.
            if not inner or inner[0] in LISTS:
                return None
            checked = self._checked_command(inner, find_lease)
            if checked is None:
                return None
            new_commands.append(checked)
        if new_commands == inner_commands and new_conditions == conditions:
            return command
        # Encode the changed list as a TRANSACT. If it came as an EXECUTE, the older operation that
        # has no conditions, the result is the same.
        with_lengths = list(map(encode_counted, new_commands))
        framed = transactions.encode_transact(new_conditions, with_lengths)
        return commands.split_commands(framed, 0)[0]  # without its length
