"""MembershipRequests: nodes ask to join (JOIN), operators change the members (CHANGE).

The leader answers both when their entry is committed. `members --set` may name nodes that are no
members yet. The leader dials them first: a node that calls itself by another address could never
become what was asked for, so then nothing changes. A node that does not answer may be started
later, and is invited then.

A node that comes from a member's address is that member with an emptied directory. It enters beside
the old identity, unless that one is heard. Which change is allowed when is raft/changes.py's rule.
"""

from dataclasses import dataclass

from raftnet.errors import ChangeRefusedError, ErrorCode, MalformedError
from raftnet.node.state import NodeState
from raftnet.raft.election import holds_only_founding
from raftnet.raft.membership import MEMBERS_MAX, Member, Membership
from raftnet.wire.address import check_address
from raftnet.wire.frames import Kind
from raftnet.wire.joining import (
    CHANGE_REMOVE, CHANGE_SET, CHANGE_TRANSFER, JOIN_RETURNING, JOIN_STAYS, decode_change,
    decode_join, encode_change_reply, encode_invite, encode_join_reply)

_NODE_ID_DIGITS = 16
_WAITING_MAX = 1_000    # JOIN and CHANGE without an answer yet
_TEXT_MAX = 1_000       # characters of a CHANGE_REPLY
_INVITE_EVERY_MS = 1_000    # those that `members --set` named and that are no members yet
_LOOK_MS = 1_000            # for their greetings, before that; more where round trips are long
_LOOK_ROUND_TRIPS = 4
# A successor asks for votes only when its own vote is on disk, so on a busy disk it may take over
# after the leader has given up. The leader waits this much longer before it reports a failure.
_LATE_TAKEOVER_MS = 2_000
_TRANSFER_FAILED = (ErrorCode.TRANSFER_FAILED,
                    "the leadership transfer did not finish within an election timeout: retry")


@dataclass(slots=True)
class _Asker:
    """Who waits for a membership to be committed; `text`: of a CHANGE_REPLY."""

    client: object
    request_id: int
    kind: Kind          # of the answer
    text: str = ""


@dataclass(slots=True)
class _Look:
    """A CHANGE of operation SET, until those who are no members have greeted, or do not answer."""

    askers: list[_Asker]            # all that have asked for these addresses
    addresses: list[str]            # that will be the members
    strangers: tuple[str, ...]      # of them, those that are none
    deadline_ms: int


class MembershipRequests:
    """The changes of membership under way at one node."""

    def __init__(self, state: NodeState):
        self._state = state
        self._waiting: dict[int, list[_Asker]] = {}     # by entry index
        self._transfers: list[_Asker] = []
        self._successor = 0             # the node id that they asked for
        self._transfers_end_ms = 0      # who leads now should be known by then
        self._invite_deadline_ms = 0
        self._look: _Look | None = None

    def frame(self, client, request_id: int, kind: int, body: bytes) -> None:
        """A JOIN or CHANGE."""
        state = self._state
        what = "a join request" if kind == Kind.JOIN else "a membership change"
        try:
            refusal = state.why_not_serving()
            if (refusal is not None and kind == Kind.JOIN and state.leads
                    and state.raft.leads_ready and not state.raft.membership.founded):
                refusal = None      # a founder whose directory was emptied meanwhile
            if refusal is not None and kind == Kind.JOIN and self._is_missed(body):
                self._answer(_Asker(client, request_id, Kind.JOIN_REPLY), 0)
                return
            waiting = len(self._transfers) + sum(map(len, self._waiting.values()))
            if self._look is not None:
                waiting += len(self._look.askers)
            if refusal is None and waiting >= _WAITING_MAX:
                refusal = (ErrorCode.BUSY, f"{_WAITING_MAX} membership changes are already "
                           "waiting: retry when they have finished")
            if refusal is not None:
                state.refuse(client, request_id, *refusal, what)
            elif kind == Kind.JOIN:
                self._join(client, request_id, *decode_join(body))
            else:
                self._change(client, request_id, *decode_change(body))
        except MalformedError as error:
            state.refuse(client, request_id, ErrorCode.BAD_REQUEST, str(error), what)
        except ChangeRefusedError as error:
            state.refuse(client, request_id, error.code, str(error), what)

    def _answer(self, asker: _Asker, index: int) -> None:
        state = self._state
        body = (encode_join_reply(state.cluster_id) if asker.kind == Kind.JOIN_REPLY
                else encode_change_reply(index, asker.text[:_TEXT_MAX]))
        state.answers.append((asker.client, asker.request_id, asker.kind, body))

    def _refuse(self, askers: list[_Asker], code: ErrorCode, text: str) -> None:
        for asker in askers:
            self._state.refuse(asker.client, asker.request_id, code, text)

    def _propose(self, membership: Membership, askers: list[_Asker], text: str) -> None:
        """Raises ChangeRefusedError."""
        index, _ = self._state.raft.propose_membership(membership)
        self._state.actions.say("admission", "%s (entry %d)", text, index)
        self._waiting.setdefault(index, []).extend(askers)

    # --- JOIN

    def _join(self, client, request_id: int, node_id: int, address: str, flags: int) -> None:
        check_address(address)          # MalformedError where it is none
        raft = self._state.raft
        membership = raft.membership
        asker = _Asker(client, request_id, Kind.JOIN_REPLY)
        known = membership.member(node_id)
        if node_id in membership.removed:
            if raft.log.membership_index > raft.log.commit_index:   # whoever is told REMOVED obeys
                raise ChangeRefusedError(f"the removal of node {node_id:016x} is in progress")
            raise ChangeRefusedError(f"node {node_id:016x} was removed: start it with a new data "
                                     "directory and --join", ErrorCode.REMOVED)
        if known is not None and known.address == address:
            self._waiting.setdefault(raft.log.membership_index, []).append(asker)
            self.membership_committed(raft.log.commit_index)
        elif known is not None:
            if membership.members_at(address):
                raise _address_taken(address, membership.member_at(address))
            if (self._is_heard(known)
                    and self._state.address_of(node_id) != address):
                raise _address_taken(known.address, known)
            self._propose(membership.with_member(
                Member(node_id, address, known.voter, known.stays)), [asker],
                f"{known.address} (node {node_id:016x}) has moved to {address}")
        else:
            self._take_in(asker, node_id, address, flags)

    def _is_missed(self, body: bytes) -> bool:
        """Whether a founder asks that dropped this very founding, although an election had been
        held in it: it is a voter still, and without its vote there may never be a leader to ask.
        Raises MalformedError."""
        node_id, address, flags = decode_join(body)
        state = self._state
        raft = state.raft
        if (raft is None or not flags & JOIN_RETURNING or raft.leader_id and not state.leads
                or raft.membership.founded or holds_only_founding(raft)):
            return False
        member = raft.membership.member(node_id)
        return member is not None and member.voter and member.address == address

    def _take_in(self, asker: _Asker, node_id: int, address: str, flags: int) -> None:
        """A node that is new to the cluster."""
        membership = self._state.raft.membership
        if len(membership.members) >= MEMBERS_MAX:
            raise ChangeRefusedError(f"a cluster can have at most {MEMBERS_MAX} members",
                                     ErrorCode.TOO_LARGE)
        there = membership.members_at(address)
        if any(self._is_heard(member) for member in there):
            raise _address_taken(address, there[0])
        if len(there) > 1:
            # Emptied again before the first newcomer was through: that one goes, this one asks on.
            newcomer = there[-1] if membership.member_at(address) is there[0] else there[0]
            self._state.raft.propose_membership(membership.without_member(newcomer.node_id))
            raise ChangeRefusedError("another new node at that address must be removed first")
        if not there and (not membership.founded
                          or flags & JOIN_RETURNING and address not in membership.target):
            raise ChangeRefusedError(f"{address} is not a member of this cluster: to add it as a "
                                     "new node, start it with --join, or run `members --set` with "
                                     "all addresses, including this one", ErrorCode.NOT_A_MEMBER)
        stays = bool(flags & JOIN_STAYS) or any(m.stays for m in there)
        text = f"adding {address} (node {node_id:016x}) as a learner"
        if there:
            text += f", to replace node {there[0].node_id:016x} once it has caught up"
        self._propose(membership.with_member(Member(node_id, address, False, stays)), [asker], text)

    def _is_heard(self, member: Member) -> bool:
        """Whether its process lives: whoever comes with its address is an impostor."""
        state = self._state
        if member.node_id == state.node_id:
            return True
        silent = state.known.silent_ms(member.node_id, state.now_ms)
        return silent is not None and silent < state.raft.timeout_of(member.node_id)

    # --- INVITE

    def invite(self) -> None:
        """Ask those whom `members --set` named to come; leaders only."""
        state = self._state
        membership = state.raft.membership
        if not membership.target or not state.leads or state.now_ms < self._invite_deadline_ms:
            return
        self._invite_deadline_ms = state.now_ms + _INVITE_EVERY_MS
        for address in membership.target:
            if membership.member_at(address) is None:
                state.links.send_frame(address, Kind.INVITE,
                                       encode_invite(state.cluster_id, state.address))

    # --- CHANGE

    def _change(self, client, request_id: int, operation: int, addresses: list[str]) -> None:
        asker = _Asker(client, request_id, Kind.CHANGE_REPLY)
        if operation == CHANGE_REMOVE:
            self._remove(asker, self._find(addresses[0]))
        elif operation == CHANGE_TRANSFER:
            self._transfer(asker, self._find(addresses[0]))
        else:
            assert operation == CHANGE_SET
            self._set(asker, addresses)

    def _find(self, name: str) -> Member:
        membership = self._state.raft.membership
        member = membership.member_at(name)
        if member is None and len(name) == _NODE_ID_DIGITS:
            try:
                member = membership.member(int(name, 16))
            except ValueError:
                pass            # no node id either: not found
        if member is None:
            addresses = ", ".join(m.address for m in membership.members)
            raise ChangeRefusedError(f"{name} is not a member; the members are {addresses}",
                                     ErrorCode.NOT_A_MEMBER)
        return member

    def _remove(self, asker: _Asker, member: Member) -> None:
        membership = self._state.raft.membership
        target = membership.target if self._look is None else self._look.addresses
        if target:
            raise ChangeRefusedError(f"a membership change to {', '.join(target)} is in progress: "
                                     "wait for it, or set the members again")
        asker.text = f"removed {member.address} (node {member.node_id:016x})"
        self._propose(membership.without_member(member.node_id), [asker],
                      f"removing {member.address} (node {member.node_id:016x}) on request")

    def _transfer(self, asker: _Asker, member: Member) -> None:
        state = self._state
        if member.node_id == state.node_id:
            asker.text = f"{member.address} is already the leader"
            self._answer(asker, 0)
            return
        state.raft.transfer(member.node_id)
        state.actions.say("transfer", "transferring leadership to %s on request", member.address)
        if member.node_id != self._successor:
            self._refuse_transfers(*_TRANSFER_FAILED)
        self._successor = member.node_id
        self._transfers.append(asker)
        # Raft's clock starts when the node becomes a member, which may be long after its start.
        left_ms = state.raft.transfer_deadline_ms - state.raft.now_ms
        self._transfers_end_ms = state.now_ms + left_ms + _LATE_TAKEOVER_MS

    def _refuse_transfers(self, code: ErrorCode, text: str) -> None:
        transfers, self._transfers = self._transfers, []
        self._refuse(transfers, code, text)

    def _set(self, asker: _Asker, addresses: list[str]) -> None:
        for address in addresses:
            check_address(address)
        if len(set(addresses)) != len(addresses):
            raise MalformedError("an address is listed twice")
        state = self._state
        membership = state.raft.membership
        look = self._look
        if look is not None:
            if look.addresses != addresses:     # who asks later is to have the last word
                raise ChangeRefusedError("another membership change is being checked: retry")
            look.askers.append(asker)
            return
        strangers = tuple([a for a in addresses if membership.member_at(a) is None])
        if not strangers:
            self._propose_target([asker], addresses)
            return
        state.known.forget_names(strangers, state.dial_targets())
        patience_ms = max(_LOOK_MS, _LOOK_ROUND_TRIPS * state.raft.rtt_ms)
        self._look = _Look([asker], addresses, strangers, state.now_ms + patience_ms)
        state.looked_at = strangers
        state.peers_changed = True

    def _go_on_looking(self, look: _Look) -> None:
        """Propose what was asked for, or refuse it, once that is clear."""
        state = self._state
        names = state.known.names
        aliases = [f"{a} is another address of {names[a]}"
                   for a in look.strangers if names.get(a, a) != a]
        if not aliases and state.now_ms < look.deadline_ms and not all(
                address in names for address in look.strangers):
            return
        self._look, state.looked_at = None, ()
        state.peers_changed = True
        try:
            if aliases:
                raise ChangeRefusedError(f"{', '.join(aliases)}: use the address that the node was "
                                         "started with; nothing was changed",
                                         ErrorCode.ADDRESS_TAKEN)
            self._propose_target(look.askers, look.addresses)
        except ChangeRefusedError as error:
            self._refuse(look.askers, error.code, str(error))

    def _propose_target(self, askers: list[_Asker], addresses: list[str]) -> None:
        """Raises ChangeRefusedError."""
        text = f"changing the members to {', '.join(addresses)}"
        for asker in askers:
            asker.text = text
        self._propose(self._state.raft.membership.with_target(tuple(addresses)), askers,
                      f"{text} on request")
        self._state.peers_changed = True

    # --- what comes of it

    def membership_committed(self, index: int) -> None:
        """Memberships up to `index` are committed: whoever waited for one is answered."""
        for at in [at for at in self._waiting if at <= index]:
            for asker in self._waiting.pop(at):
                self._answer(asker, at)

    def tick(self) -> None:
        """Once a turn: who was looked at has answered; a transfer that came to nothing is told."""
        state = self._state
        if self._look is not None:
            self._go_on_looking(self._look)
        if not self._transfers or state.now_ms < self._transfers_end_ms:
            return
        if state.leads:
            self._refuse_transfers(*_TRANSFER_FAILED)
        else:
            self._refuse_transfers(ErrorCode.LEADERSHIP_LOST,
                                   "this node is no longer the leader and does not know the new "
                                   "leader: check the status of the other nodes")

    def leader_changed(self) -> None:
        """Another leader is known: transfers are done."""
        state = self._state
        if not self._transfers or not state.leader_address or state.leads:
            return
        if state.raft.leader_id != self._successor:
            self._refuse_transfers(ErrorCode.LEADERSHIP_LOST, f"{state.leader_address} became the "
                                   "leader instead: ask it for the transfer")
        for asker in self._transfers:
            asker.text = f"{state.leader_address} is now the leader"
            self._answer(asker, 0)
        self._transfers.clear()

    def leadership_lost(self) -> None:
        """Whoever waits for a change must look whether it was done."""
        state = self._state
        if self._look is not None:
            askers, self._look, state.looked_at = self._look.askers, None, ()
            self._refuse(askers, ErrorCode.NOT_LEADER, "this node is no longer the leader")
        self._transfers_end_ms = state.now_ms + 2 * state.raft.election_timeout_ms
        for waiting in self._waiting.values():
            self._refuse(waiting, ErrorCode.LEADERSHIP_LOST, "this node is no longer the leader: "
                         "list the members to see whether the change was made")
        self._waiting.clear()


def _address_taken(address: str, member: Member) -> ChangeRefusedError:
    return ChangeRefusedError(f"{address} belongs to node {member.node_id:016x}, which is running: "
                              "use that node's data directory, or join with a different address",
                              ErrorCode.ADDRESS_TAKEN)
