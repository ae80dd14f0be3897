"""Changing who belongs to the cluster: adding, removing, handing over, `set` (Client.add, ...).

Rules: a CHANGE is sent at most once between two looks at the leader's members, because a lost
answer leaves open whether it was done; the look tells. A node is removed by its node id, which
never comes back, so that asking again cannot remove whoever took its address. Done means:
committed. Waiting ends when nothing has moved for the time limit; what was begun goes on by itself.
"""

import time
from collections.abc import Callable, Iterator
from typing import NamedTuple

from raftnet.client.admin.progress import held_text, target_text
from raftnet.client.blocking.link import ask_node
from raftnet.client.admin import scope
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.exchange import Read
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.session import Refusal
from raftnet.client.core.timeouts import LAST_TRY_S
from raftnet.client.values.advice import AS_BEFORE, new_node_command
from raftnet.errors import ErrorCode, MalformedError, NoAnswerError, RefusedError
from raftnet.wire import joining, requests
from raftnet.wire.address import format_address, parse_address
from raftnet.wire.frames import Kind
from raftnet.wire.requests import NO_CLUSTER, MemberStatus, NodeStatus

LOOK_S_MIN = 0.02           # between two looks, doubling
LOOK_S_MAX = 0.25
PROGRESS_S = 1.0            # between two texts for whoever waits
LAST_LOOK_S = 2.0           # of the time limit, kept for a last look at the members
NODE_ID_DIGITS = 16
_EMPTY_ROLES = ("joining", "founding")

Progress = Callable[[str], None]


class Changed(NamedTuple):
    """What a change came to."""

    text: str               # for people
    done: bool              # False: asked for, not waited for
    index: int = 0          # of the entry that did it; 0: none was needed
    node_id: int = 0        # of the node that it is about; 0: several
    members: tuple[str, ...] = ()       # addresses, as the leader knew them last


class Change(Read):
    """An exchange of one CHANGE. It ends with an answer, or where whoever asked must look at the
    members before it is sent again: redirected, lost, or another change under way."""

    def __init__(self, body: bytes, request_id: int, doubtful: bool):
        super().__init__(Kind.CHANGE, body, Kind.CHANGE_REPLY, request_id)
        self.doubtful = doubtful        # an earlier sending, or this one, may have been executed
        self.problem = ""               # why it ended without an answer
        self._sent = False              # and without a verdict

    @property
    def known(self) -> bool:
        """Whether it was not executed."""
        return not self.doubtful and not self._sent

    @property
    def unanswered(self) -> bool:
        """Whether there is still something to wait for."""
        return self.answer is None and not self.problem

    def output(self, now: float) -> bytes:
        """The request, once; again only after a refusal that says: not executed, wait."""
        data = super().output(now)
        self._sent = self._sent or bool(data)
        return data

    def connection_lost(self) -> None:
        """Whether it was executed cannot be known here, if it was sent."""
        if self._sent:
            self._sent, self.doubtful = False, True
            self.problem = "the connection was lost before the reply arrived"

    def receive(self, kind: int, request_id: int, body: bytes) -> Refusal | None:
        """Take one frame from the node; raises MalformedError for what answers no change."""
        refusal = super().receive(kind, request_id, body)
        if refusal is not None:
            self._sent = False
            self.doubtful = self.doubtful or refusal.code == ErrorCode.LEADERSHIP_LOST
            if refusal.code in (ErrorCode.NOT_LEADER, ErrorCode.LEADERSHIP_LOST,
                                ErrorCode.CHANGE_UNDER_WAY):
                self.problem = f"{requests.describe_error(refusal.code)}: {refusal.text}"
            if refusal.code == ErrorCode.CHANGE_UNDER_WAY:
                return None             # no reason to leave this node, nor to give up
        return refusal


class Changes:
    """The changes of one client. `run(exchange, deadline)` is its way to the leader; it may take
    longer by what `nodes.timeouts` adds on a slow network, and so may all else here."""

    def __init__(self, run: Callable, request_ids: Iterator[int], timeout_s: float,
                 nodes: Nodes):
        self._run = run
        self._request_ids = request_ids
        self._timeout_s = timeout_s
        self._nodes, self._endpoint, self._timeouts = nodes, nodes.endpoint, nodes.timeouts
        self._named: list[str] = []     # the addresses in the command; checked at the first look

    def _clock(self) -> float:
        """The time to compare with a deadline."""
        return clock() - self._timeouts.extra_s

    # --- add

    def add(self, address: str, stays: bool, wait: bool, progress: Progress) -> Changed:
        """Have the node at `address` taken in; see Client.add."""
        address = format_address(*parse_address(address))
        deadline, self._named = clock() + self._timeout_s, [address]
        self._nodes.takes_first_cluster = True
        leader = self._leader(deadline)
        deadline += self._timeouts.extra_s
        asked = self._endpoint.only(address)
        node = _ask_newcomer(asked, leader, stays, deadline)
        address = node.address      # the members know it by its own word
        member = _member(leader, node.node_id)
        if member is None:
            _check_empty(asked.only(address), node, leader, stays)
            node_id = _invite(asked, leader, stays, deadline)
            if not wait:
                return Changed(f"{address} (node {node_id:016x}) is joining; `members` shows its "
                               "progress", False, 0, node_id, _addresses(leader))
        else:
            node_id = member.node_id
            _check_kind(address, member, stays)
            if _is_in(leader, node_id, stays):
                return Changed(f"{address} (node {node_id:016x}) is already a {_kind(stays)}",
                               True, 0, node_id, _addresses(leader))
            if not wait:
                return Changed(f"{address} (node {node_id:016x}) is already a learner and will "
                               "become a voter automatically", False, 0, node_id,
                               _addresses(leader))
        status = self._wait_for(
            lambda s: _is_in(s, node_id, stays), lambda s: _newcomer_text(s, address, node_id),
            lambda member: member.node_id == node_id, progress,
            f"{address} is not a {_kind(stays)} yet; the change continues in the background")
        return Changed(f"{address} (node {node_id:016x}) is now a {_kind(stays)}", True,
                       status.membership_index, node_id, _addresses(status))

    # --- remove and transfer

    def remove(self, who: str) -> Changed:
        """Remove the member with that address or node id (16 hex digits)."""
        by_id = is_node_id(who)
        who = who.lower() if by_id else format_address(*parse_address(who))
        self._named = [who]
        leader = self._leader(clock() + self._timeout_s)
        node_id = int(who, 16) if by_id else _one_at(leader, who)
        member = _member(leader, node_id)
        words = [f"{node_id:016x}"] if node_id else [who]
        index, _ = self._perform(
            joining.CHANGE_REMOVE, words,
            # before it was sent, absence means: no such member, which is the leader's to say
            lambda s, sent: sent and node_id and _member(s, node_id) is None, f"{who} was removed")
        status = self._leader(clock() + self._timeout_s)
        name = f"{member.address if member else who} (node {words[0]})" if node_id else who
        return Changed(f"{name} was removed; its process keeps running until you stop it", True,
                       index, node_id, _addresses(status))

    def transfer(self, address: str) -> Changed:
        """Hand the leadership over to the voter at `address`."""
        address = format_address(*parse_address(address))
        self._named = [address]
        leader = self._leader(clock() + self._timeout_s)
        node_id = _one_at(leader, address)
        if node_id and leader.node_id == node_id:
            return Changed(f"{address} is already the leader (term "
                           f"{leader.term})", True, 0, node_id,
                           _addresses(leader))
        index, _ = self._perform(joining.CHANGE_TRANSFER, [address],
                                 lambda s, _: s.node_id == node_id, f"{address} became leader")
        return Changed(f"{address} is now the leader", True, index, node_id, _addresses(leader))

    # --- set

    def set(self, addresses: list[str], wait: bool, progress: Progress) -> Changed:
        """Make exactly these addresses the members, all voters; see Client.set_members."""
        wanted = sorted(format_address(*parse_address(address)) for address in addresses)
        if not wanted or len(set(wanted)) != len(wanted):
            raise MalformedError("the list of members must have at least one address and no "
                                 "duplicates")
        names, self._named = ", ".join(wanted), wanted
        self._nodes.takes_first_cluster = True
        index, _ = self._perform(
            joining.CHANGE_SET, wanted,
            lambda s, _: sorted(s.target) == wanted or _are_members(s, wanted),
            f"the change of members to {names} was accepted")
        if not wait:
            return Changed(f"changing the members to {names} in the background; `members` shows "
                           "the progress", False, index, 0, ())

        def is_done(status: NodeStatus) -> bool:
            if status.membership_index < index or not _committed(status):
                return False
            if status.target and sorted(status.target) != wanted:
                raise RefusedError(ErrorCode.CHANGE_UNDER_WAY, "another client has since requested "
                                   f"different members: {', '.join(status.target)}")
            return not status.target
        status = self._wait_for(
            is_done, lambda s: (target_text(s, bool(self._endpoint.credentials))
                                or "the last membership change is not committed yet"),
            lambda member: member.address in wanted, progress,
            f"the change of members to {names} is not finished and continues in the background (to "
            "cancel it, run `members --set` with the current members)")
        return Changed(f"the members are {', '.join(_addresses(status))}", True,
                       status.membership_index, 0, _addresses(status))

    # --- asking

    def _leader(self, deadline: float) -> NodeStatus:
        read = Read(Kind.STATUS, b"", Kind.STATUS_REPLY, self._request_id(), of_leader=True)
        self._run(read, deadline)
        leader, named, self._named = requests.decode_status(read.answer), self._named, []
        if named:
            scope.check_first_address(self._nodes)
            scope.check_no_other_shard(self._nodes, named, _addresses(leader))
        return leader

    def _request_id(self) -> int:
        return next(self._request_ids) & 0xFFFFFFFF

    def _perform(self, operation: int, words: list[str],
                 in_effect: Callable[[NodeStatus, bool], object], what: str) -> tuple[int, str]:
        """(index, text) of the change; (0, "") where a look showed that it needs none (any more).

        `in_effect(status, sent)`: whether the leader's members show it; `sent`: a CHANGE may have
        reached a leader. Raises RefusedError, or NoAnswerError with what is known.
        """
        deadline = clock() + self._timeout_s
        last_look = min(LAST_LOOK_S, self._timeout_s / 4)
        body = joining.encode_change(operation, words)
        sent = doubtful = False
        problem, pause = "", LOOK_S_MIN
        while True:
            try:
                status = self._leader(deadline)
            except NoAnswerError as error:
                raise _no_answer(what, doubtful, problem or str(error)) from error
            if in_effect(status, sent):
                if _committed(status):
                    return (status.membership_index if sent else 0), ""
                problem = "the change is not committed yet"
            elif self._clock() < deadline - last_look - (LAST_TRY_S if sent else 0.0):
                change = Change(body, self._request_id(), doubtful)
                try:
                    self._run(change, deadline - last_look)
                except NoAnswerError as error:
                    if self._clock() < deadline - last_look:
                        raise               # refused for good, though an earlier one may be done
                    change.problem = change.problem or str(error)
                    change.doubtful = not error.known
                sent = True
                if change.answer is not None:
                    return joining.decode_change_reply(change.answer)
                doubtful, problem = change.doubtful, change.problem
            if self._clock() + pause >= deadline:
                raise _no_answer(what, doubtful, problem)
            time.sleep(pause)
            pause = min(LOOK_S_MAX, 2 * pause)

    def _wait_for(self, is_done: Callable[[NodeStatus], bool],
                  describe: Callable[[NodeStatus], str], is_meant: Callable[[MemberStatus], bool],
                  progress: Progress, not_done: str) -> NodeStatus:
        """Look at the leader's members until `is_done`, for as long as something moves: the
        members, or what a learner that `is_meant` holds."""
        moved = told = clock()
        seen, pause = (), LOOK_S_MIN
        while True:
            try:
                status = self._leader(moved + self._timeout_s)
            except NoAnswerError as error:
                raise NoAnswerError(f"{not_done}; {error}", False) from error
            if is_done(status):
                return status
            text, now = describe(status), clock()
            learners = [(m.node_id, m.match_index, m.snapshot_bytes) for m in status.members
                        if not m.voter and is_meant(m)]
            place = status.membership_index, _committed(status), learners
            if place != seen:
                seen, moved = place, now
            if now - told >= PROGRESS_S:
                told = now
                progress(text)
            if self._clock() + pause >= moved + self._timeout_s:
                raise NoAnswerError(f"{not_done}. The wait timed out after {self._timeout_s:g} s "
                                    f"without progress: {text}", False)
            time.sleep(pause)
            pause = min(LOOK_S_MAX, 2 * pause)


def _no_answer(what: str, doubtful: bool, problem: str) -> NoAnswerError:
    last = f"; last error: {problem}" if problem else ""
    if doubtful:
        return NoAnswerError(f"the request timed out, and it is unknown whether {what}: check with "
                             f"`members`{last}", False)
    return NoAnswerError(f"the request timed out and was not executed{last}", True)


# --- the node that is to be added


def _ask_newcomer(node: Endpoint, leader: NodeStatus, stays: bool, deadline: float) -> NodeStatus:
    """Its status; raises RefusedError with the command that starts it where it does not run."""
    address = node.address
    if node.credentials and not node.secret_key:
        raise RefusedError(ErrorCode.FORBIDDEN, "adding a node requires the secret file, because a "
                           "new node has no tokens yet: pass --secret FILE")
    try:
        return requests.decode_status(ask_node(node, Kind.STATUS, b"", Kind.STATUS_REPLY, deadline))
    except NoAnswerError as error:
        if any(member.address == address for member in leader.members):
            way = f"the node is already a member, so start it {AS_BEFORE}"
        else:       # with --join, a permanent learner would become a voter
            command = new_node_command(address, leader.address, joins=not stays,
                                       is_secured=bool(node.credentials))
            way = (f"start the node on its machine with: {command}; then add it again" if stays else
                   "start the node on its machine with this command, and it joins automatically: "
                   f"{command}")
        raise RefusedError(ErrorCode.NOT_READY, f"the node is unreachable ({error}): {way}"
                           ) from error


def _check_empty(asked: Endpoint, node: NodeStatus, leader: NodeStatus, stays: bool) -> None:
    """Raises RefusedError for a node that surely holds something, with what to do."""
    address = asked.address
    if node.cluster_id == leader.cluster_id or node.role == "removed":
        if node.role == "removed":
            raise RefusedError(ErrorCode.REMOVED, f"{address} was removed from its cluster and "
                               "cannot rejoin with its old data: "
                               + _replace_it(asked, leader, stays))
        return          # on its way in, or its INVITE is answered with why not
    if node.role in _EMPTY_ROLES or node.cluster_id == NO_CLUSTER or len(node.members) <= 1:
        return          # whether a lone founder has acknowledged anything is its own to say
    others = ", ".join(m.address for m in node.members if m.node_id != node.node_id)
    raise RefusedError(ErrorCode.NOT_EMPTY, f"{address} belongs to a different cluster "
                       f"({node.cluster_id.hex()[:8]}, with {others}), which may depend on it: "
                       "remove it from that cluster first, or add a node at another address")


def _replace_it(node: Endpoint, leader: NodeStatus, stays: bool) -> str:
    """Return the advice for a node whose data keeps it from joining. Its files are kept."""
    address = node.address
    if any(member.address == address for member in leader.members):
        return ("this address belongs to a member, so stop this node and start the member "
                f"{AS_BEFORE}")
    command = new_node_command(address, leader.address, joins=not stays, has_data=True,
                               is_secured=bool(node.credentials))
    return (f"stop the node and start a new one at that address: {command}"
            + "; then add it again" * stays)


def _check_kind(address: str, member: MemberStatus, stays: bool) -> None:
    if stays and member.voter:
        raise RefusedError(ErrorCode.ADDRESS_TAKEN, f"{address} is already a voter; to make it a "
                           "learner, remove it, start it with a new data directory, and add it "
                           "again")
    if not stays and member.stays:
        raise RefusedError(ErrorCode.ADDRESS_TAKEN, f"{address} is a permanent learner; to "
                           "make it a voter, remove it, start it with a new data directory, and "
                           "add it again")


def _invite(node: Endpoint, leader: NodeStatus, stays: bool, deadline: float) -> int:
    """Have it ask the leader to be taken in, which may be asked again; gives its node id."""
    contact = next((m.address for m in leader.members if m.node_id == leader.node_id),
                   leader.address)
    body = joining.encode_invite(leader.cluster_id, contact, joining.JOIN_STAYS if stays else 0)
    while True:
        try:
            return joining.decode_invite_reply(
                ask_node(node, Kind.INVITE, body, Kind.INVITE_REPLY, deadline))
        except RefusedError as error:
            if error.code == ErrorCode.BUSY and clock() + LOOK_S_MIN < deadline:
                time.sleep(LOOK_S_MIN)      # a disk job of its own founding is under way
                continue
            if error.code != ErrorCode.NOT_EMPTY:
                raise
            raise RefusedError(error.code, f"{error}: {_replace_it(node, leader, stays)}"
                               ) from error
        except NoAnswerError as error:
            if clock() + LOOK_S_MAX >= deadline:
                raise NoAnswerError(f"{error}; it is unknown whether the node is joining: check "
                                    "with `members`", False) from error
            time.sleep(LOOK_S_MAX)


# --- what the leader's members show


def is_node_id(text: str) -> bool:
    """Whether it is 16 hex digits; an address has a colon."""
    return len(text) == NODE_ID_DIGITS and all(c in "0123456789abcdefABCDEF" for c in text)


def _member(status: NodeStatus, node_id: int) -> MemberStatus | None:
    return next((m for m in status.members if m.node_id == node_id), None)


def _one_at(status: NodeStatus, address: str) -> int:
    """The node id of the member there, 0 where there is none; raises RefusedError for two."""
    found = [member for member in status.members if member.address == address]
    if len(found) > 1:
        names = ", ".join(f"{m.node_id:016x} ({_kind(not m.voter)})" for m in found)
        raise RefusedError(ErrorCode.BAD_REQUEST, f"two members have the address {address}, "
                           "because the node there was restarted with an empty data directory; "
                           f"specify one by its node id: {names}")
    return found[0].node_id if found else 0


def _kind(learner: bool) -> str:
    return "learner" if learner else "voter"


def _committed(status: NodeStatus) -> bool:
    return status.membership_index <= status.commit_index


def _addresses(status: NodeStatus) -> tuple[str, ...]:
    return tuple(sorted(member.address for member in status.members))


def _is_in(status: NodeStatus, node_id: int, stays: bool) -> bool:
    member = _member(status, node_id)
    return member is not None and (member.voter or stays) and _committed(status)


def _are_members(status: NodeStatus, wanted: list[str]) -> bool:
    return (not status.target and all(member.voter for member in status.members)
            and list(_addresses(status)) == wanted)


def _newcomer_text(status: NodeStatus, address: str, node_id: int) -> str:
    member = _member(status, node_id)
    if member is None:
        return f"{address} has not joined yet; its log shows which nodes it is contacting"
    if member.voter or not _committed(status):
        return (f"{address}: the membership change at index {status.membership_index} is not "
                "committed yet")
    return f"{address}: learner, {held_text(member, status)}"
