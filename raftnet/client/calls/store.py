"""Store: looking at all shards of a store, bringing them up to date, and adding one.

There is no controller. Every step can be repeated, and none is harmful if it arrives late, so a
command may be interrupted anywhere and run again.
"""

from collections.abc import Iterable
from typing import Any, NamedTuple

from raftnet.client.calls import restoring
from raftnet.client.calls.routing import Router
from raftnet.client.calls.steps import Command, Question, Steps, needing_version_4, read
from raftnet.client.core.nodes import Nodes
from raftnet.errors import ErrorCode, NoAnswerError, RaftnetError, RefusedError
from raftnet.wire import requests, shards, tokens
from raftnet.wire.frames import Kind
from raftnet.wire.requests import NodeStatus
from raftnet.wire.shards import SHARDS_MAX, Shard, ShardMap, View
from raftnet.wire.tokens import TokenRow

LOOK_S = 4.0                # for each shard that a command can do without; a failover is shorter
NOT_SHARDED = "this cluster is not sharded: add a second cluster with `raftnet shards add ADDRESS`"
_TOKENS_AT_ONCE = 1_000
_ROUNDS = 5                 # of a change that another command may overtake


class ShardState(NamedTuple):
    """A shard that has answered."""

    nodes: Nodes
    view: View
    leader: NodeStatus

    @property
    def entry(self) -> Shard:
        """Its entry in the list of shards, as it should be."""
        return entry_of(self.leader)


def entry_of(leader: NodeStatus) -> Shard:
    """Return the entry of a leader's cluster for the list of shards."""
    return Shard(leader.cluster_id, tuple(sorted(member.address for member in leader.members)))


def refusal(text: str) -> RefusedError:
    """Return the error of a command that cannot be carried out."""
    return RefusedError(ErrorCode.BAD_REQUEST, text)


class Store:
    """One command's knowledge of the store. `problems` says why a shard is not among `shards`."""

    def __init__(self, router: Router) -> None:
        self.router = router
        self.shards: dict[int, ShardState] = {}
        self.problems: dict[int, str] = {}

    @property
    def map(self) -> ShardMap:
        """The newest list and rows that any shard has given."""
        return self.router.routes.map or ShardMap()

    def ask(self, nodes: Nodes, request: Any, limit_s: float | None = None) -> Steps[Any]:
        """Send one request to a shard, with a new time limit."""
        self.router.restart(self.router.timeout_s)
        return (yield self.router.at(nodes, request, limit_s))

    def view(self, nodes: Nodes, limit_s: float | None = None, learns: bool = True) -> Steps[View]:
        """Read a cluster's view, with a new time limit."""
        self.router.restart(self.router.timeout_s)
        return needing_version_4(self.router.view(nodes, limit_s, learns), "sharding requires")

    def state(self, nodes: Nodes, limit_s: float | None = None) -> Steps[ShardState]:
        """Read a cluster's view and members. The view is merged only if it is of this store."""
        view = yield from self.view(nodes, limit_s, learns=False)
        if self.router.routes.map is None or view.map.store_id == self.map.store_id:
            self.router.routes.learn(view)
        leader = yield from self.ask(nodes, Question(
            Kind.STATUS, b"", Kind.STATUS_REPLY, lambda _, body: requests.decode_status(body),
            of_leader=True), limit_s)
        return ShardState(nodes, view, leader)

    # --- looking

    def look(self, elsewhere: Iterable[str] = (), needs_shards: bool = True) -> Steps[None]:
        """Ask every shard; an unsharded cluster counts as shard 1. `elsewhere` are addresses of
        shards that the list may not have."""
        routes, self.shards, self.problems = self.router.routes, {}, {}
        try:
            home = yield from self.state(routes.home, LOOK_S if routes.map else None)
            self.shards[home.view.number or 1] = home
        except NoAnswerError as error:
            if routes.map is None:
                raise
            self.problems = {number: error.problem or str(error) for number in self.map.in_use()
                             if routes.nodes_of(number) is routes.home}
        if routes.map is None and needs_shards:
            raise refusal(NOT_SHARDED)
        for address in elsewhere:
            found = yield from self.state(routes.home.of_other_cluster([address]))
            if not found.view.number or found.view.map.store_id != self.map.store_id:
                raise refusal(f"{address} is not a shard of this store: check the address, or use "
                              "`raftnet shards add`")
            self.shards[found.view.number] = found
        while left := sorted(set(self.map.in_use()) - self.shards.keys() - self.problems.keys()):
            try:
                self.shards[left[0]] = yield from self._look_at(left[0])
            except (NoAnswerError, RefusedError) as error:
                self.problems[left[0]] = getattr(error, "problem", "") or str(error)

    def _look_at(self, number: int) -> Steps[ShardState]:
        nodes = self.router.routes.nodes_of(number)
        try:
            return (yield from self.state(nodes, LOOK_S))
        except RefusedError as error:
            if error.code != ErrorCode.WRONG_CLUSTER:
                raise
            found = yield from self.state(nodes.of_other_cluster(nodes.servers), LOOK_S)
            if (found.view.number, found.view.map.store_id) != (number, self.map.store_id):
                raise
            return found        # a restore has given it a new cluster id

    def need(self, numbers: Iterable[int]) -> None:
        """Raise an error unless these shards have answered, have joined and serve."""
        for number in numbers:
            if number in self.problems:
                raise NoAnswerError(f"this needs shard {number}, which does not answer: "
                                    f"{self.problems[number]}", True)
            view = self.shards[number].view
            if view.is_restored or not view.number:
                state = "was restored" if view.number else "has not joined yet"
                raise refusal(f"shard {number} {state}: run `raftnet shards sync` first")

    def unsynced(self) -> list[str]:
        """Return a line about each shard that the last `sync` has left out."""
        restored = {number: "it was restored from a backup" for number, shard in self.shards.items()
                    if shard.view.is_restored}
        return [f"shard {number} was not updated ({problem})"
                for number, problem in sorted((self.problems | restored).items())]

    # --- bringing shards up to date

    def look_and_sync(self) -> Steps[list[str]]:
        """End a change with a sync, and return the result of `unsynced`."""
        try:
            yield from self.look()
            yield from self.sync()
        except (NoAnswerError, RefusedError) as error:
            return [f"the other shards were not updated ({error})"]
        return self.unsynced()

    def sync(self) -> Steps[None]:
        """Give the shards of the last `look` the newest list, rows and tokens."""
        serving = {number: shard for number, shard in self.shards.items()
                   if not shard.view.is_restored}
        if 1 in serving:
            yield from self.change_list({number: shard.entry for number, shard in serving.items()})
        for number in sorted(serving):
            try:
                yield from self.send_map(number)
                if number != 1 and 1 in self.shards and 1 in serving:
                    yield from self._send_tokens(self.shards[number].nodes)
            except (NoAnswerError, RefusedError) as error:
                self.problems[number] = getattr(error, "problem", "") or str(error)
                del self.shards[number]

    def change_list(self, entries: dict[int, Shard]) -> Steps[None]:
        """Put these entries into the master copy of the list. A removed shard stays removed."""
        for _ in range(_ROUNDS):
            yield from self.send_map(1)
            listed = dict(enumerate(self.map.shards, 1))
            wanted = listed | {
                number: entry._replace(is_removed=entry.is_removed or listed[number].is_removed)
                for number, entry in entries.items()}
            if wanted == listed:
                return
            yield from self._propose(tuple(wanted.values()))
        raise refusal("other commands keep changing the list of shards: run this one again")

    def _propose(self, listed: tuple[Shard, ...]) -> Steps[None]:
        """Shard 1 takes a list only if no other has got its version first."""
        first = self.shards[1]
        store_id = self.map.store_id if self.map.shards else first.leader.cluster_id
        yield from self._map(1, self.map._replace(store_id=store_id, version=self.map.version + 1,
                                                  shards=listed))

    def send_map(self, number: int) -> Steps[None]:
        """Give a shard the newest map, unless it has that."""
        view = self.shards[number].view
        if not view.number or view.map.merged(self.map, number) != view.map:
            yield from self._map(number, self.map)

    def _map(self, number: int, shard_map: ShardMap, resumes: bool = False) -> Steps[None]:
        shard = self.shards[number]
        yield from self.ask(shard.nodes, Command(
            shards.encode_map_command(number, shard_map, resumes), lambda *_: None))
        self.shards[number] = shard._replace(view=(yield from self.view(shard.nodes)))

    def _send_tokens(self, nodes: Nodes) -> Steps[None]:
        """Repeat until nothing differs, because an older sync may add a token meanwhile."""
        master = self.shards[1].nodes
        for _ in range(_ROUNDS):
            its_serial = (yield from self.view(nodes)).token_serial
            its_rows = yield from self._tokens(nodes)
            serial = (yield from self.view(master)).token_serial
            if its_serial > serial:         # shard 1 was restored: its next token must be new
                yield from self._copy(master, its_serial, [], [])
                continue
            rows = yield from self._tokens(master)
            revoked = sorted({row.id for row in its_rows} - {row.id for row in rows})
            new = sorted((row for row in rows if its_serial < tokens.serial_of(row.id) <= serial),
                         key=lambda row: row.id)
            if not revoked and its_serial == serial:
                return
            while len(new) > _TOKENS_AT_ONCE:
                yield from self._copy(nodes, 0, revoked, new[:_TOKENS_AT_ONCE])
                del new[:_TOKENS_AT_ONCE]
            yield from self._copy(nodes, serial, revoked, new)
        raise refusal("its tokens keep changing")

    def _copy(self, nodes: Nodes, serial: int, revoked: list[int],
              rows: list[TokenRow]) -> Steps[None]:
        return self.ask(nodes, Command(tokens.encode_token_copy(serial, revoked, rows),
                                       lambda *_: None))

    def _tokens(self, nodes: Nodes) -> Steps[list[TokenRow]]:
        rows: list[TokenRow] = []
        more = True
        while more:
            more, page = yield from self.ask(nodes, read(
                tokens.encode_tokens(rows[-1].name if rows else ""),
                lambda _, payload: tokens.decode_tokens_result(payload)))
            rows += page
        return rows

    # --- restored shards

    def resume(self, elsewhere: list[str], accepts_loss: bool) -> Steps[list[str]]:
        """Let the restored shards of the last `look` serve again. Returns lines about the loss."""
        restored = [number for number, shard in self.shards.items() if shard.view.is_restored]
        if not restored:
            return []
        first = {number: shard.view for number, shard in self.shards.items()}
        yield from self.look(elsewhere)
        self.need(self.problems)
        views = {number: shard.view for number, shard in self.shards.items()}
        if restoring.differ(first, views):
            raise refusal("slots are moving between other shards: run this again when `raftnet "
                          "shards` shows no move")
        for number in restored:
            yield from self._check_original_is_gone(number)
        maps, losses = restoring.plan(views, self.map)
        if losses and not accepts_loss:
            raise refusal(f"slots have moved since the backup: {'; '.join(losses)}. Restore a "
                          "newer backup, or run this again with --accept-loss")
        for number in restored:
            yield from self._map(number, maps[number], resumes=True)
        return losses

    def _check_original_is_gone(self, number: int) -> Steps[None]:
        """Two clusters must never be the same shard."""
        listed = self.map.shards[number - 1]
        if listed.cluster_id == self.shards[number].leader.cluster_id:
            return
        nodes = self.router.routes.home.of_other_cluster(listed.addresses)
        nodes.pin(listed.cluster_id)
        nodes.nobody = None
        try:
            status = yield from self.ask(nodes, Question(
                Kind.STATUS, b"", Kind.STATUS_REPLY, lambda _, body: requests.decode_status(body)),
                LOOK_S / 2)
        except RaftnetError:
            return
        raise refusal(f"the original shard {number} is still running at {status.address}: stop all "
                      "of its nodes before its backup takes its place")

    # --- adding a shard

    def add(self, addresses: list[str]) -> Steps[int]:
        """Make the cluster at these addresses a shard without slots, and return its number."""
        yield from self.look(needs_shards=False)
        if self.map.shards:
            self.need([1])
        new = yield from self._candidate(addresses)
        for _ in range(_ROUNDS):
            listed = self.map.shards or (self.shards[1].entry,)
            ids = [shard.cluster_id for shard in listed]
            if new.leader.cluster_id in ids:
                break
            if len(listed) == SHARDS_MAX:
                raise refusal(f"all {SHARDS_MAX} numbers for shards are used up")
            yield from self._propose((*listed, new.entry))
        else:
            raise refusal("other commands keep changing the list of shards: run this one again")
        number = ids.index(new.leader.cluster_id) + 1
        if listed[number - 1].is_removed:
            raise refusal(f"{addresses[0]} was shard {number}, which was removed: start a new "
                          "cluster with empty data directories")
        self.shards[number] = new
        self.problems.pop(number, None)
        yield from self.send_map(number)
        yield from self.sync()
        return number

    def _candidate(self, addresses: list[str]) -> Steps[ShardState]:
        """Return the state of a cluster that may join, or has joined."""
        first = self.shards[1]
        nodes = first.nodes.of_other_cluster(addresses)
        view = yield from self.view(nodes, learns=False)
        if view.number and view.map.store_id != self.map.store_id:
            raise refusal(f"{addresses[0]} is shard {view.number} of another store: start a new "
                          "cluster with empty data directories")
        new = yield from self.state(nodes)
        if new.leader.cluster_id == first.leader.cluster_id:
            raise refusal(f"{addresses[0]} is a node of the original cluster: pass the address of "
                          "a separate, empty cluster")
        if view.number and self.map.shards[view.number - 1].cluster_id != new.leader.cluster_id:
            raise refusal(f"{addresses[0]} is a restored copy of shard {view.number}: run `raftnet "
                          f"shards sync {addresses[0]}`")
        if not (view.number or view.is_empty):
            raise refusal(f"{addresses[0]} holds queues, keys or schedules, but a new shard must "
                          "be empty: start a new cluster with empty data directories")
        return new
