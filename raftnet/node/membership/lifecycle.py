"""How a node comes to its cluster: founding, joining, healing, moving.

Rules (peers.md, Becoming a member): phases.py has the table of all states; what is done in
each is here. What was founded is dropped where nothing hangs on it yet: when a founder was emptied
before the founding was complete, and when a lone founder turns out to belong to another cluster. Of
founders that reach each other for the first time, the first one campaigns at once, for nobody can
be leading yet. A node asks to join until the entry that does so is committed. A member whose
address has changed asks in the same way. A node that heals (storage/healing.py) asks all whom it
knows in turn, and only those of the cluster that its damaged files belong to. No I/O but the
Store's.
"""

from raftnet import CLIENT_COMMAND
from raftnet.errors import ChangeRefusedError, ErrorCode, MalformedError
from raftnet.machine.machine import Machine
from raftnet.node.applier import Applier
from raftnet.node.leadership import Leadership
from raftnet.node.logs.actionlog import DEBUG, INFO, WARNING
from raftnet.node.logs.progresslog import count_nodes, reachable_text
from raftnet.node.membership.bootstrap import FOUNDING_TERM, Founders, founders_checksum
from raftnet.node.membership.joining import PATIENCE_MS_MIN, Asking
from raftnet.node.membership.phases import TRANSITIONS, Event, Phase
from raftnet.node.replicatedtime import ReplicatedTime
from raftnet.node.serving.reads import Reads
from raftnet.node.snapshots.snapshots import Snapshots
from raftnet.node.state import NodeState
from raftnet.raft.core import Raft
from raftnet.raft.election import holds_only_founding
from raftnet.raft.log import RaftLog
from raftnet.raft.membership import Member
from raftnet.wire import requests
from raftnet.wire.address import check_address
from raftnet.wire.frames import Kind
from raftnet.wire.joining import (
    JOIN_RETURNING,
    decode_invite,
    decode_join_reply,
    encode_invite_reply,
    encode_join,
)
from raftnet.wire.requests import NO_CLUSTER, Hello

JOIN_RETRY_MS = 200
_CONFLICT_PATIENCE_MS = 3_000   # for founders to drop a cluster that was founded without this node
# Without a leader for so long, and so many election timeouts: perhaps one looks elsewhere for us.
_LOST_MEMBER_MS, _LOST_MEMBER_TIMEOUTS = 10_000, 4
# Refusals of a JOIN that tell of no leader who would take this node in later.
_NOT_HERE = (ErrorCode.NOT_A_MEMBER, ErrorCode.WRONG_CLUSTER, ErrorCode.REMOVED)


class Lifecycle:
    """One node's way into its cluster, and out of one that nobody used."""

    def __init__(self, state: NodeState, applier: Applier, snapshots: Snapshots, reads: Reads,
                 leadership: Leadership):
        self._state = state
        self._applier = applier
        self._snapshots = snapshots
        self._reads = reads
        self._leadership = leadership
        self._ask_deadline_ms = 0
        self._found_alone_ms = 0            # not before
        self._reached: set[int] = set()     # node ids of those that have founded the same with it

    def begin(self) -> None:
        """The process starts."""
        state = self._state
        store, start = state.store, state.start
        if store.cluster_id is not None:
            meta = store.snapshot.meta if store.snapshot is not None else None
            replayed = store.take_replayed()
            state.phase = Phase.RUNNING
            self._run(RaftLog(replayed.entries, replayed.base_index, replayed.base_term,
                              term_runs=replayed.term_runs, memberships=replayed.memberships,
                              snapshot=meta))
        elif store.healing is not None:
            # What the command line says is one more place to ask. It may have moved to where
            # another member was.
            others = ([a for a in (*start.others, *store.healing.contacts) if a != state.address]
                      or store.healing.contacts)
            self._ask(Event.HEAL, others[0], JOIN_RETURNING)
        elif start.join:
            self._ask(Event.JOIN, start.join, start.join_flags)
        else:
            self._found_alone_ms = state.now_ms + state.config.raft.lone_founder_ms
            self._found(Event.FOUND)

    def _enter(self, event: Event) -> None:
        """The only way from one phase to another, once the process has started."""
        state = self._state
        state.phase = TRANSITIONS[state.phase, event]

    def _run(self, log: RaftLog) -> None:
        """The directory has an identity, and this log: begin as a follower."""
        state = self._state
        state.raft = Raft(state.node_id, state.config.raft, state.store.hard_state, log,
                          state.randint, state.jobs_before)
        if log.snapshot is not None:
            state.founded = log.snapshot.membership.founded
        self._snapshots.begin()
        state.time = ReplicatedTime(log, state.store, state.machine.time_ms)
        state.time.follow(state.now_ms, state.machine.time_ms)
        state.peers_changed = True
        state.check_state_version(state.raft.membership)
        self._leadership.follow_role()

    @property
    def is_quiet(self) -> bool:
        """Whether no disk work is under way, and no snapshot is being made out of the files."""
        return self._state.raft.disk_idle and self._snapshots.is_idle

    def _drop_cluster(self, alone: bool = False) -> None:
        """Forget a cluster in which this node promised nothing but votes to anybody: its founding
        was never completed, or it was `alone` and no client used it. The greetings find another."""
        assert self.is_quiet
        state = self._state
        state.store.forget(alone)
        state.jobs_before = state.job_number
        self._leadership.reset()
        self._reads.refuse_all()
        state.raft = state.time = None
        state.founded = False
        # What was held at the start says nothing to the next cluster, whose members may meet an
        # emptied start after this one.
        state.known.forget()
        state.held_at_start = state.held()
        self._applier.reset(Machine(state.config.machine, state.config.wire, state.new_pager()))
        self._snapshots.reset()
        state.peers_changed = True

    # --- founding

    def _found(self, event: Event) -> None:
        """An empty directory, and no contact to ask: found, as the command line says."""
        self._enter(event)
        self._new_founders()
        state = self._state
        state.actions.say("bootstrap", "creating a new cluster; initial members: %s",
                          ", ".join(state.founders.addresses))
        self._found_if_complete()

    def _new_founders(self) -> None:
        state = self._state
        state.asking = None
        state.founders = Founders(state.node_id, state.address,
                                  state.start.founders or [state.address], state.start.quorum_rule)

    def founders_checksum(self) -> int:
        """Which founders' list this node knows: its own, or that of a cluster not founded yet."""
        state = self._state
        raft = state.raft
        if state.founders is not None:
            return state.founders.checksum
        if raft is not None and not raft.membership.founded:
            # Each address once: a founder that was emptied has a newcomer beside it.
            return founders_checksum(list({m.address for m in raft.membership.members}),
                                     raft.membership.quorum_rule)
        return 0

    def hear(self, hello: Hello, address: str) -> None:
        """What a greeting says about the founding of this node's cluster."""
        state = self._state
        founding = state.phase is Phase.FOUNDING
        if not hello.founders_checksum:
            if (founding and hello.cluster_id != NO_CLUSTER
                and address in state.founders.addresses):
                # That cluster is complete: with the node that was here before, if any.
                state.actions.say("bootstrap", "%s already belongs to a cluster: trying to rejoin "
                                  "that cluster instead of creating one", address, level=WARNING)
                self._come_back(address)
            return
        if hello.founders_checksum != self.founders_checksum():
            if founding and hello.address in state.founders.addresses:
                state.actions.say("refusal", "%s was started with a different --cluster or "
                                  "--quorum than this node: use the same values on all nodes",
                                  hello.address, level=WARNING)
        elif founding:
            if state.founders.learn(address, hello.node_id, hello.cluster_id):
                missing = ", ".join(state.founders.missing)
                state.actions.say("bootstrap", "initial member %s is up (node %016x)%s", address,
                                  hello.node_id, missing and f"; waiting for {missing}")
            self._found_if_complete()
        elif state.raft is None:
            if hello.cluster_id == NO_CLUSTER and address == state.asking.contact:
                self._found_after_all(hello, address)
        elif hello.cluster_id != state.cluster_id:
            self._hear_emptied_founder(hello, address)

    def _come_back(self, contact: str) -> None:
        """Ask that founder to be taken in. Its cluster may yet be dropped or emptied."""
        founders = self._state.founders
        self._ask(Event.FOUNDED_WITHOUT, contact, JOIN_RETURNING)
        self._state.founders = founders

    def _found_after_all(self, hello: Hello, address: str) -> None:
        """The cluster that this node wanted to come back to was dropped, or was a mistake."""
        state = self._state
        state.actions.say("bootstrap", "%s no longer belongs to a cluster: creating a new cluster "
                          "with it", address, level=WARNING)
        self._enter(Event.CLUSTER_DROPPED)
        state.peers_changed = True
        self._new_founders()
        state.founders.learn(address, hello.node_id, hello.cluster_id)

    def _hear_emptied_founder(self, hello: Hello, address: str) -> None:
        """This node had completed the founding: with another node at that address?"""
        state = self._state
        member = state.raft.membership.member_at(address)
        if (member is None or member.node_id == hello.node_id or not self.is_quiet
            or not holds_only_founding(state.raft)):
            return
        state.actions.say("recreate", "the initial member %s lost its data before the cluster "
                          "had formed: creating the cluster again", address, level=WARNING)
        self._drop_cluster()
        self._enter(Event.FOUNDER_EMPTIED)
        self._new_founders()
        state.founders.learn(address, hello.node_id, hello.cluster_id)

    def _found_if_complete(self) -> None:
        state = self._state
        founders = state.founders
        if founders.missing or founders.is_alone and state.now_ms < self._found_alone_ms:
            return
        twice = founders.one_node_twice()
        if twice:
            state.actions.say("refusal", "%s are the same node: list each node only once in "
                              "--cluster", " and ".join(twice), level=WARNING)
            return
        conflicting = founders.conflicting()
        if conflicting:
            if founders.conflict_ms is None:
                founders.conflict_ms = state.now_ms
            elif state.now_ms - founders.conflict_ms >= _CONFLICT_PATIENCE_MS:
                # An election was held in their cluster, so they cannot drop it.
                state.actions.say("bootstrap", "%s formed a cluster with the previous node at this "
                                  "address, whose data is lost: rejoining that cluster",
                                  conflicting[0], level=WARNING)
                self._come_back(conflicting[0])
            return
        cluster_id, entry = founders.entry_1()
        state.store.found(cluster_id, entry)
        state.actions.say("created", "created cluster %s with %s; this is node %016x",
                          cluster_id.hex()[:8], count_nodes(len(founders.addresses)),
                          state.node_id)
        self._enter(Event.ALL_FOUNDERS_KNOWN)
        state.founders = None
        self._reached.clear()
        self._run(RaftLog([entry]))

    def reached(self, node_id: int) -> None:
        """That node takes messages of this cluster. Where all founders do, an election need not
        wait; one of them begins it, so that the votes are not split."""
        raft = self._state.raft
        if raft.current_term > FOUNDING_TERM or not holds_only_founding(raft):
            return
        self._reached.add(node_id)
        voters = raft.membership.voters
        if voters[:1] == [raft.node_id] and self._reached.issuperset(voters[1:]):
            raft.campaign_soon()

    # --- a lone founder that belongs elsewhere

    def hear_cluster_of_address(self, hello: Hello) -> None:
        """A node of another cluster dialled this address: is this a lone founder by mistake, on an
        emptied directory of that cluster?"""
        state = self._state
        # Founders of one list settle it between them; one of another list may have been here.
        founds_alone = state.phase is Phase.FOUNDING and state.founders.is_alone
        if (state.raft is None and not founds_alone
            or hello.cluster_id in (NO_CLUSTER, state.cluster_id)
            or hello.founders_checksum and hello.founders_checksum == self.founders_checksum()):
            return
        state.actions.say("bootstrap", "%s of cluster %s is connecting to this address: this node "
                          "may have been a member of that cluster",
                          hello.address, hello.cluster_id.hex()[:8], level=WARNING)
        if founds_alone:
            self._ask(Event.DIALLED_BY_OTHERS, hello.address, JOIN_RETURNING)
        else:
            self._leave_own_cluster(hello.address, JOIN_RETURNING)

    def _leave_own_cluster(self, contact: str, flags: int) -> bool:
        """Forget a cluster of this node alone that no client has used, and ask `contact` to be
        taken in. False where that must not be, or not yet."""
        state = self._state
        if not state.is_unused or not self.is_quiet:
            return False
        state.actions.say("join", "leaving this node's own cluster, which has acknowledged no "
                          "writes", level=WARNING)
        self._drop_cluster(alone=True)
        self._ask(Event.DIALLED_BY_OTHERS if flags & JOIN_RETURNING else Event.JOIN, contact, flags)
        return True

    # --- asking to join

    def _ask(self, event: Event, contact: str, flags: int) -> None:
        """Ask that contact to be taken in. `flags`: of a JOIN."""
        self._enter(event)
        state = self._state
        healing = state.store.healing
        more = [*state.start.others, *healing.contacts] if healing is not None else []
        state.founders = None
        state.asking = Asking([contact, *(a for a in dict.fromkeys(more)
                                          if a not in (contact, state.address))],
                              flags, state.asking)
        self._ask_deadline_ms = state.now_ms
        state.peers_changed = True
        state.actions.say("join", "requesting to join the cluster through %s", contact)

    def invited(self, client: object, request_id: int, body: bytes) -> None:
        """An INVITE."""
        try:
            self._invited(client, request_id, body)
        except MalformedError as error:
            self._state.refuse(client, request_id, ErrorCode.BAD_REQUEST, str(error))
        except ChangeRefusedError as error:
            self._state.refuse(client, request_id, error.code, str(error))

    def _invited(self, client: object, request_id: int, body: bytes) -> None:
        cluster_id, contact, flags = decode_invite(body)
        check_address(contact)
        state = self._state
        belongs = state.raft is not None and state.cluster_id == cluster_id
        if belongs and state.is_removed:
            raise ChangeRefusedError(f"{state.address} was removed from this cluster: start it "
                                     "again with a new data directory", ErrorCode.NOT_EMPTY)
        if not belongs and state.raft is not None and not self.is_quiet:
            raise ChangeRefusedError("this node is busy writing to its disk: retry", ErrorCode.BUSY)
        if not belongs and not self._go_to(cluster_id, contact, flags):
            raise ChangeRefusedError(
                f"{state.address} belongs to a different cluster ({state.cluster_id.hex()[:8]}) "
                "and holds data", ErrorCode.NOT_EMPTY)
        state.answer(client, request_id, Kind.INVITE_REPLY, encode_invite_reply(state.node_id))

    def _go_to(self, cluster_id: bytes, contact: str, flags: int) -> bool:
        """Ask `contact` to be taken in; False where this node has data of its own."""
        if not self._comes_back_to(cluster_id):
            return False
        if self._state.raft is not None:
            return self._leave_own_cluster(contact, flags)
        self._ask(Event.JOIN, contact, flags)
        return True

    def connected(self, address: str) -> None:
        """A dialled connection was greeted: whoever is to be asked there is asked at once."""
        asking = self._state.asking or self._state.moving
        if asking is not None and address == asking.target and not asking.in_vain:
            asking.asked = False
            self._ask_deadline_ms = self._state.now_ms

    def tick(self) -> None:
        """Ask, and ask again where no answer came."""
        state = self._state
        if state.phase is Phase.FOUNDING and state.founders.is_alone:
            self._found_if_complete()
        asking = state.asking or state.moving
        if asking is None or state.now_ms < self._ask_deadline_ms:
            return
        if asking.asked or asking.in_vain:
            self._refresh_contacts(asking)
            text = "trying %s" if asking.in_vain else "no response: trying %s"
            if asking.go_on() if asking.in_vain else asking.unanswered():
                state.peers_changed = True
                state.actions.say("join", text, asking.target)
        asking.asked = True     # though nobody may be there
        self._ask_deadline_ms = state.now_ms + asking.patience_ms
        if self._may_ask(asking):
            state.links.send_frame(asking.target, Kind.JOIN,
                                   encode_join(state.node_id, state.address, asking.flags))

    def next_deadline_ms(self) -> int | None:
        """When `tick` wants to be called, if there is anything to ask."""
        if self._state.asking is not None:
            return self._state.now_ms + JOIN_RETRY_MS
        return self._ask_deadline_ms if self._state.moving is not None else None

    def _go_on_soon(self, asking: Asking) -> None:
        """Ask the next contact, a little later; the same one, where there is no other."""
        if not asking.in_vain:      # else that time has begun
            asking.in_vain = True
            self._ask_deadline_ms = self._state.now_ms + JOIN_RETRY_MS

    # --- a node that heals

    def _comes_back_to(self, cluster_id: bytes) -> bool:
        """Whether a node without a history may belong there: one that heals, only where it did."""
        healing = self._state.store.healing
        return healing is None or healing.cluster_id in (NO_CLUSTER, cluster_id)

    def heals_elsewhere(self, hello: Hello, address: str) -> bool:
        """Whether a node that heals, and would ask at that address, finds another cluster there.
        Then it does not ask, since it could be taken in."""
        state = self._state
        asking, healing = state.asking, state.store.healing
        if (asking is None or healing is None or healing.cluster_id == NO_CLUSTER
            or address != asking.target):
            return False
        if hello.cluster_id == healing.cluster_id:
            asking.of_our_cluster = address
            return False
        asking.of_our_cluster = ""
        foreign = hello.cluster_id != NO_CLUSTER        # else it asks to join itself
        if foreign:
            state.actions.say("join", "%s belongs to cluster %s, but this node's damaged files "
                              "belong to cluster %s; if a restore has replaced that cluster, start "
                              "this node with a new data directory and --join",
                              address, hello.cluster_id.hex()[:8], healing.cluster_id.hex()[:8],
                              level=WARNING)
        self._go_on_soon(asking)
        return foreign

    def greeting_refused(self, address: str) -> None:
        """The node at that address refuses this one's greeting."""
        asking = self._state.asking
        if (self._state.store.healing is not None and asking is not None
            and address == asking.target):
            self._go_on_soon(asking)

    def _may_ask(self, asking: Asking) -> bool:
        """Whether the target is known to be of the cluster to which a node that heals belongs."""
        healing = self._state.store.healing
        return (asking is self._state.moving or healing is None
                or healing.cluster_id == NO_CLUSTER or asking.of_our_cluster == asking.target)

    # --- a member that has moved

    def follow_address(self) -> None:
        """A node that was started at a new address asks to be known there; and so does one that is
        lost, for it cannot know that."""
        state = self._state
        raft = state.raft
        member = raft.membership.member(state.node_id)
        if (member is None or member.address == state.address) and self._is_lost(member):
            if state.moving is None:
                self._ask_members(JOIN_RETURNING if member is None else 0,
                                  "no leader has contacted this node" if member is None
                                  else f"no leader: {reachable_text(state)}",
                                  INFO if member is None else WARNING)
        elif member is None or member.address == state.address:
            state.moving = None
        elif state.leads:
            if raft.leads_ready and not raft.membership.members_at(state.address):
                try:
                    raft.propose_membership(raft.membership.with_member(
                        Member(member.node_id, state.address, member.voter, member.stays)))
                except ChangeRefusedError as error:
                    state.actions.say("membership", "the address change to %s is postponed: %s",
                                      state.address, error, level=DEBUG)
        elif state.moving is None:
            self._ask_members(0, f"this node moved from {member.address} to {state.address}")

    def _is_lost(self, member: Member | None) -> bool:
        """Of a node that its log does not know yet, or knows where it is: whether no leader has
        spoken for long. Both may have moved since, and then none knows where the other is."""
        raft = self._state.raft
        patience_ms = PATIENCE_MS_MIN
        if member is not None:      # then an election that takes long is the likelier reason
            patience_ms = max(_LOST_MEMBER_MS,
                              _LOST_MEMBER_TIMEOUTS * raft.election_timeout_ms)
        return (not raft.leader_id and not self._state.is_removed
                and self._state.leaderless_ms >= patience_ms)

    def _ask_members(self, flags: int, why: str, level: int = WARNING) -> None:
        others = self._other_members()
        if others:
            self._state.actions.say("moved", "%s; announcing this node's address to %s",
                                    why, others[0], level=level)
            self._state.moving = Asking(others, flags)

    def _other_members(self) -> list[str]:
        """Where members may be: by their own word, by the log, and by the command line."""
        state = self._state
        others = [m for m in state.raft.membership.members if m.node_id != state.node_id]
        places = [state.address_of(m.node_id) for m in others]
        places += [m.address for m in others]
        if state.misses_members():
            places += state.start.others
        return [a for a in dict.fromkeys(places) if a not in ("", state.address)]

    def _refresh_contacts(self, asking: Asking) -> None:
        """A member asks those who are members now."""
        if asking is self._state.moving:
            asking.contacts = self._other_members()

    # --- answers

    def answered(self, address: str, kind: int, body: bytes) -> None:
        """A frame that came back on a connection that this node dialled, after the greeting.
        Raises MalformedError."""
        state = self._state
        asking = state.asking or state.moving
        if asking is None or address != asking.target:
            if kind == Kind.ERROR:
                code, _, text = requests.decode_error(body)
                state.actions.say("connect", "refused by %s: %s: %s", address,
                                  requests.describe_error(code), text, level=WARNING)
        elif kind == Kind.JOIN_REPLY:
            self._taken_in(asking, address, decode_join_reply(body))
        elif kind == Kind.ERROR:
            self._ask_refused(asking, address, *requests.decode_error(body))

    def _taken_in(self, asking: Asking, address: str, cluster_id: bytes) -> None:
        state = self._state
        if state.asking is None:
            self._ask_deadline_ms = state.now_ms + asking.patience_ms     # the log follows
            return
        if not self._comes_back_to(cluster_id):
            asking.of_our_cluster = ""
            state.actions.say("join", "%s accepted this node into cluster %s, but the damaged "
                              "files belong to a different cluster: not joining", address,
                              cluster_id.hex()[:8], level=WARNING)
            self._go_on_soon(asking)
            return
        state.store.join(cluster_id)
        state.actions.say("joined", "joined cluster %s as node %016x",
                          cluster_id.hex()[:8], state.node_id)
        self._enter(Event.TAKEN_IN)
        state.asking = state.founders = None
        self._run(RaftLog([]))

    def _ask_refused(self, asking: Asking, address: str, code: int, leader: str,
                     text: str) -> None:
        state = self._state
        if code == ErrorCode.NOT_A_MEMBER and asking.flags & JOIN_RETURNING and (
                state.store.healing is not None):
            self._ask_as_newcomer(asking, address)
        elif code == ErrorCode.NOT_A_MEMBER and state.phase is Phase.LEFT:
            # It had a member here, or will tell so by an INVITE.
            state.peers_changed = True
            self._found(Event.NO_MEMBER_HERE)
            return
        elif code == ErrorCode.NOT_LEADER and leader not in ("", address):
            state.actions.say("join", "%s is not the leader: trying %s", address, leader)
        else:
            waits = ("cannot join yet" if asking is state.asking
                     else "cannot announce this node's address yet")
            state.actions.say("join", "%s: %s: %s", waits, requests.describe_error(code), text,
                              level=INFO if code == ErrorCode.NOT_LEADER else WARNING)
        if code == ErrorCode.NOT_LEADER and not leader or (
                code in _NOT_HERE and len(asking.contacts) > 1 and asking is state.asking):
            self._go_on_soon(asking)
            return
        # Who refuses it for now is asked again: back to the contact would go astray.
        if asking.turn_to(leader if code == ErrorCode.NOT_LEADER else address):
            state.peers_changed = True
        in_vain = code in _NOT_HERE and asking is state.moving
        self._ask_deadline_ms = state.now_ms + (asking.patience_ms if in_vain else JOIN_RETRY_MS)

    def _ask_as_newcomer(self, asking: Asking, address: str) -> None:
        """This node heals, and its cluster knows no member at its address: it has moved, or it was
        removed meanwhile. Only an operator knows which, and who was removed stays so by itself."""
        state = self._state
        if not state.start.join:
            state.actions.say("join", "%s reports that %s is not a member: start this node at its "
                              "previous address, or add --join ADDRESS to join as a new node",
                              address, state.address, level=WARNING)
            return
        asking.flags = state.start.join_flags
        state.actions.say("join", "%s reports that %s is not a member: joining as a new node "
                          "because of --join; the old node stays a member until you remove it (%s "
                          "remove)", address, state.address, CLIENT_COMMAND, level=WARNING)
