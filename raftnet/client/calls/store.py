"""Store: looking at all shards of a store, bringing them up to date, and adding one.

There is no controller. Every step can be repeated, and none is harmful if it arrives late, so a
command may be interrupted anywhere and run again.
"""

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from raftnet.client.calls.routing import Router
from raftnet.client.calls.steps import Command, Question, Steps, needing_version_4, read
from raftnet.client.core.nodes import Nodes
from raftnet.errors import ErrorCode, NoAnswerError, RefusedError
from raftnet.wire import requests, shards, tokens
from raftnet.wire.frames import Kind
from raftnet.wire.operations import Operation
from raftnet.wire.requests import NodeStatus
from raftnet.wire.shards import SHARDS_MAX, Shard, ShardMap, View
from raftnet.wire.tokens import TokenRow

LOOK_S = 4.0  # for each shard that a command can do without; a failover is shorter
NOT_SHARDED = "this cluster is not sharded: add a second cluster with `raftnet shards add ADDRESS`"
ROUNDS = 5  # of a change that another command may overtake
_TOKENS_AT_ONCE = 1_000
_LAST_OF_MASTER = (1 << 32) - 1  # a new master begins above every version of a lost one
_NEW_CLUSTER = "start a new cluster with empty data directories"


class ShardState(NamedTuple):
    """A shard that has answered."""

    nodes: Nodes
    view: View
    leader: NodeStatus

    @property
    def entry(self) -> Shard:
        """Its entry in the list of shards, as it should be."""
        return entry_of(self.leader)

    @property
    def knows_losses(self) -> bool:
        """Whether all of its nodes can serve in a store that has lost a shard."""
        return self.leader.state_version >= Operation.TAKE_OVER.row.since


def entry_of(leader: NodeStatus) -> Shard:
    """Return the entry of a leader's cluster for the list of shards."""
    return Shard(leader.cluster_id, tuple(sorted(member.address for member in leader.members)))


def refusal(text: str) -> RefusedError:
    """Return the error of a command that cannot be carried out."""
    return RefusedError(ErrorCode.BAD_REQUEST, text)


def _unfinished(number: int) -> str:
    return (
        f"shard {number} is still being given up: run `raftnet shards remove {number} "
        "--accept-loss` again"
    )


class Store:
    """One command's knowledge of the store. `problems` says why a shard is not among `shards`, and
    `refusing` has those of them that are up but refuse the command."""

    def __init__(self, router: Router) -> None:
        self.router = router
        self.shards: dict[int, ShardState] = {}
        self.problems: dict[int, str] = {}
        self.refusing: set[int] = set()

    @property
    def map(self) -> ShardMap:
        """The newest list and rows that any shard has given."""
        return self.router.routes.map or ShardMap()

    def ask(self, nodes: Nodes, request: Any, limit_s: float | None = None) -> Steps[Any]:
        """Send one request to a shard, with a new time limit."""
        self.router.restart(self.router.timeout_s)
        return (yield self.router.at(nodes, request, limit_s))

    def find_map(self) -> Steps[None]:
        """Get a map from any of the given servers, with a new time limit."""
        self.router.restart(self.router.timeout_s)
        return needing_version_4(self.router.find_map(), "sharding requires")

    def view(self, nodes: Nodes, limit_s: float | None = None, learns: bool = True) -> Steps[View]:
        """Read a cluster's view, with a new time limit."""
        self.router.restart(self.router.timeout_s)
        return needing_version_4(self.router.view(nodes, limit_s, learns), "sharding requires")

    def state(self, nodes: Nodes, limit_s: float | None = None) -> Steps[ShardState]:
        """Read a cluster's view and members. The view is merged only if it is of this store."""
        view = yield from self.view(nodes, limit_s, learns=False)
        if self.router.routes.map is None or view.map.store_id == self.map.store_id:
            self.router.routes.learn(view)
        leader = yield from self.ask(
            nodes,
            Question(
                Kind.STATUS,
                b"",
                Kind.STATUS_REPLY,
                lambda _, body: requests.decode_status(body),
                of_leader=True,
            ),
            limit_s,
        )
        return ShardState(nodes, view, leader)

    # --- looking

    def look(
        self, elsewhere: Iterable[str] = (), needs_shards: bool = True, without: Iterable[int] = ()
    ) -> Steps[None]:
        """Ask every shard but those in `without`; an unsharded cluster counts as shard 1.
        `elsewhere` are addresses of shards that the list may not have."""
        routes, self.shards, self.problems, self.refusing = self.router.routes, {}, {}, set()
        yield from self.find_map()
        try:
            if routes.home.shard not in {*without, *self.map.lost}:
                home = yield from self.state(routes.home, LOOK_S if routes.map else None)
                self.shards[home.view.number or 1] = home
        except NoAnswerError as error:
            if routes.map is None:
                raise
            if routes.home.shard in self.map.in_use():
                self.leave_out(routes.home.shard, error)
        if routes.map is None and needs_shards:
            raise refusal(NOT_SHARDED)
        for address in elsewhere:
            found = yield from self.state(routes.home.of_other_cluster([address]))
            if not found.view.number or found.view.map.store_id != self.map.store_id:
                raise refusal(
                    f"{address} is not a shard of this store: check the address, or use "
                    "`raftnet shards add`"
                )
            self.shards[found.view.number] = found
        while left := set(self.map.in_use()).difference(
            self.shards, self.problems, self.map.lost, without
        ):
            try:
                self.shards[min(left)] = yield from self.look_at(min(left))
            except (NoAnswerError, RefusedError) as error:
                self.leave_out(min(left), error)
        self._refuse_strays()
        self.problems = {
            number: problem
            for number, problem in self.problems.items()
            if number in self.map.in_use() and number not in self.map.lost
        }

    def look_at(self, number: int) -> Steps[ShardState]:
        """Ask one shard at its listed addresses."""
        nodes = self.router.routes.nodes_of(number)
        try:
            return (yield from self.state(nodes, LOOK_S))
        except RefusedError as error:
            if error.code != ErrorCode.WRONG_CLUSTER:
                raise
            found = yield from self.state(nodes.of_other_cluster(nodes.servers), LOOK_S)
            if (found.view.number, found.view.map.store_id) != (number, self.map.store_id):
                raise
            return found  # a restore has given it a new cluster id

    def leave_out(self, number: int, error: NoAnswerError | RefusedError) -> None:
        """Record that a shard has failed, so that the rest of the command does without it."""
        self.problems[number] = getattr(error, "problem", "") or str(error)
        self.shards.pop(number, None)
        if isinstance(error, RefusedError) and error.code in (
            ErrorCode.FORBIDDEN,
            ErrorCode.UNAUTHENTICATED,
        ):
            self.refusing.add(number)

    def _refuse_strays(self) -> None:
        """Raise an error if a cluster has answered as a shard that the store no longer has."""
        for number, shard in self.shards.items():
            if number in self.map.lost:
                raise refusal(
                    f"{shard.leader.address} is a node of shard {number}, which was "
                    "given up as lost: stop its nodes, and use another shard's address"
                )
            if self.map.lost and number > len(self.map.shards):
                raise refusal(
                    f"{shard.leader.address} was added by a shard that was then given "
                    "up, and is not part of this store: stop its nodes"
                )

    def need_answers(self, numbers: Iterable[int]) -> None:
        """Raise an error unless these shards have answered."""
        self._refuse_strays()
        for number in numbers:
            if number in self.map.lost:
                raise refusal(_unfinished(number))
            if number in self.refusing:
                raise refusal(f"this needs shard {number}, which refuses: {self.problems[number]}")
            if number in self.problems:
                raise NoAnswerError(
                    f"this needs shard {number}, which does not answer: {self.problems[number]}; "
                    "if it is lost for good, restore its backup or see `raftnet shards remove "
                    f"{number} --accept-loss`",
                    True,
                )

    def need(self, numbers: Iterable[int]) -> None:
        """Raise an error unless these shards have answered, have joined and serve."""
        for number in numbers:
            self.need_answers([number])
            view = self.shards[number].view
            if view.is_restored or not view.number:
                state = "was restored" if view.number else "has not joined yet"
                raise refusal(f"shard {number} {state}: run `raftnet shards sync` first")

    def unsynced(self) -> list[str]:
        """Return a line about each shard that the last `sync` has left out, with what to do."""
        lines = {
            number: (
                problem,
                "with the secret file" if number in self.refusing else "when it is back",
            )
            for number, problem in self.problems.items()
        }
        lines |= {
            number: ("it was restored from a backup", "with its address")
            for number, shard in self.shards.items()
            if shard.view.is_restored
        }
        return [
            f"shard {number} was not updated ({problem}): run `raftnet shards sync` {how}"
            for number, (problem, how) in sorted(lines.items())
        ] + [_unfinished(number) for number in sorted(self.map.lost & {*self.map.owners})]

    # --- bringing shards up to date

    def look_and_sync(self, looks: bool = True) -> Steps[list[str]]:
        """End a change with a sync, and return the result of `unsynced`."""
        try:
            if looks:
                yield from self.look()
            yield from self.sync()
        except (NoAnswerError, RefusedError) as error:
            return [f"the other shards were not updated ({error}): run `raftnet shards sync`"]
        return self.unsynced()

    def sync(self) -> Steps[None]:
        """Give the shards of the last `look` the newest list, rows and tokens."""
        first = self.map.first
        if first in self._serving():
            yield from self.change_list(
                {number: self.shards[number].entry for number in self._serving()}
            )
        yield from self._for_each(self.send_map)
        if first in self._serving():
            yield from self.gather_tokens(first)
            master = self.shards[first].nodes
            yield from self._for_each(
                lambda number: self._merge_tokens(master, self.shards[number].nodes), first
            )

    def _serving(self) -> list[int]:
        return sorted(number for number, shard in self.shards.items() if not shard.view.is_restored)

    def _for_each(self, update: Callable[[int], Steps[None]], but: int = 0) -> Steps[None]:
        """Update each shard that serves, and leave out those that fail."""
        for number in self._serving():
            try:
                if number != but:
                    yield from update(number)
            except (NoAnswerError, RefusedError) as error:
                if getattr(error, "code", None) == ErrorCode.FORBIDDEN:  # as on every shard
                    raise RefusedError(
                        ErrorCode.FORBIDDEN,
                        "updating the shards needs an admin "
                        "token or the secret file (--secret FILE)",
                    ) from error
                self.leave_out(number, error)

    def change_list(self, entries: dict[int, Shard]) -> Steps[None]:
        """Put these entries into the master copy of the list, which moves to another shard if the
        master is among the lost ones. A removed shard stays removed, and a lost one lost."""
        for _ in range(ROUNDS):
            master = self.map._replace(shards=self._with(entries)).first
            if master != self.map.first and not self._with(entries)[self.map.first - 1].is_lost:
                raise refusal(
                    f"shard {self.map.first} now has the master copy of the list of "
                    "shards, so it cannot be removed"
                )
            self.need_answers([master])
            yield from self.send_map(master)
            if self._with(entries) == self.map.shards:
                return
            yield from self._propose(master, self._with(entries))
        raise refusal("other commands keep changing the list of shards: run this one again")

    def _with(self, entries: dict[int, Shard]) -> tuple[Shard, ...]:
        """Return the list of shards with these entries."""
        listed = list(self.map.shards)
        for number, entry in entries.items():
            if not (old := listed[number - 1]).is_lost:
                listed[number - 1] = entry._replace(is_removed=entry.is_removed or old.is_removed)
        return tuple(listed)

    def _propose(self, master: int, listed: tuple[Shard, ...]) -> Steps[None]:
        """The master takes a list only if no other has got its version first."""
        old = self.map
        new = old._replace(
            shards=listed,
            version=1 + (old.version if master == old.first else old.version | _LAST_OF_MASTER),
        )
        if not old.shards:
            new = new._replace(store_id=self.shards[master].leader.cluster_id)
        if new.first == master:  # or else the list has just changed
            yield from self.give_map(master, new)

    def send_map(self, number: int) -> Steps[None]:
        """Give a shard the newest map, unless it has that."""
        view = self.shards[number].view
        if not view.number or view.map.merged(self.map, number) != view.map:
            yield from self.give_map(number, self.map)

    def give_map(self, number: int, shard_map: ShardMap, resumes: bool = False) -> Steps[None]:
        """Send a MAP, and read the shard's view again."""
        shard = self.shards[number]
        yield from self.ask(
            shard.nodes,
            Command(shards.encode_map_command(number, shard_map, resumes), lambda *_: None),
        )
        self.shards[number] = shard._replace(view=(yield from self.view(shard.nodes)))

    # --- tokens

    def gather_tokens(self, master: int) -> Steps[None]:
        """Give the master the tokens and revocations that only other shards know. That happens if
        it was restored, was down during a revocation, or takes over from a lost shard."""

        def gather(number: int) -> Steps[None]:
            if self.shards[number].view.number:  # or else its tokens are not the store's
                yield from self._merge_tokens(self.shards[number].nodes, self.shards[master].nodes)

        return self._for_each(gather, master)

    def revoke_elsewhere(self, name: str) -> Steps[None]:
        """Delete a token on all shards of the last `look` but the master."""

        def revoke(number: int) -> Steps[None]:
            nodes = self.shards[number].nodes
            if ids := [row.id for row in (yield from self._tokens(nodes)) if row.name == name]:
                yield from self._copy(nodes, 0, ids, [])

        return self._for_each(revoke, self.map.first)

    def _merge_tokens(self, source: Nodes, target: Nodes) -> Steps[None]:
        """Give the target the source's new tokens and its revocations. A shard has revoked the
        tokens that it lacks although its counter has reached their serial."""
        for _ in range(ROUNDS):  # an older sync may add a token meanwhile
            its_serial = (yield from self.view(target)).token_serial
            its_rows = yield from self._tokens(target)
            serial = (yield from self.view(source)).token_serial
            rows = yield from self._tokens(source)
            revoked = sorted(
                {row.id for row in its_rows if tokens.serial_of(row.id) <= serial}
                - {row.id for row in rows}
            )
            new = sorted(
                (row for row in rows if its_serial < tokens.serial_of(row.id) <= serial),
                key=lambda row: row.id,
            )
            if not revoked and its_serial >= serial:
                return
            while len(new) > _TOKENS_AT_ONCE:
                yield from self._copy(target, 0, revoked, new[:_TOKENS_AT_ONCE])
                del new[:_TOKENS_AT_ONCE]
            yield from self._copy(target, serial, revoked, new)
        raise refusal("its tokens keep changing")

    def _copy(
        self, nodes: Nodes, serial: int, revoked: list[int], rows: list[TokenRow]
    ) -> Steps[None]:
        return self.ask(
            nodes, Command(tokens.encode_token_copy(serial, revoked, rows), lambda *_: None)
        )

    def _tokens(self, nodes: Nodes) -> Steps[list[TokenRow]]:
        rows: list[TokenRow] = []
        more = True
        while more:
            more, page = yield from self.ask(
                nodes,
                read(
                    tokens.encode_tokens(rows[-1].name if rows else ""),
                    lambda _, payload: tokens.decode_tokens_result(payload),
                ),
            )
            rows += page
        return rows

    # --- adding a shard

    def add(self, addresses: list[str]) -> Steps[int]:
        """Make the cluster at these addresses a shard without slots, and return its number."""
        yield from self.look(needs_shards=False)
        first = self.map.first
        if self.map.shards:
            self.need([first])
        new = yield from self._candidate(addresses, self.shards[first])
        for _ in range(ROUNDS):
            listed = self.map.shards or (self.shards[1].entry,)
            ids = [shard.cluster_id for shard in listed]
            if new.leader.cluster_id in ids:
                break
            if len(listed) == SHARDS_MAX:
                raise refusal(f"all {SHARDS_MAX} numbers for shards are used up")
            yield from self._propose(first, (*listed, new.entry))
        else:
            raise refusal("other commands keep changing the list of shards: run this one again")
        number = ids.index(new.leader.cluster_id) + 1
        if listed[number - 1].is_removed:
            raise refusal(f"{addresses[0]} was shard {number}, which was removed: {_NEW_CLUSTER}")
        self.shards[number] = new
        self.problems.pop(number, None)
        yield from self.send_map(number)
        yield from self.sync()
        return number

    def _candidate(self, addresses: list[str], first: ShardState) -> Steps[ShardState]:
        """Return the state of a cluster that may join, or has joined."""
        nodes = first.nodes.of_other_cluster(addresses)
        view = yield from self.view(nodes, learns=False)
        if view.number and view.map.store_id != self.map.store_id:
            raise refusal(
                f"{addresses[0]} is shard {view.number} of another store: " + _NEW_CLUSTER
            )
        if view.number in self.map.lost or view.number > len(self.map.shards) > 0 and self.map.lost:
            raise refusal(
                f"{addresses[0]} was shard {view.number}, which was given up as lost: "
                + _NEW_CLUSTER
            )
        new = yield from self.state(nodes)
        if new.leader.cluster_id == first.leader.cluster_id:
            raise refusal(
                f"{addresses[0]} is a node of the original cluster: pass the address of "
                "a separate, empty cluster"
            )
        if view.number and self.map.shards[view.number - 1].cluster_id != new.leader.cluster_id:
            raise refusal(
                f"{addresses[0]} is a restored copy of shard {view.number}: run `raftnet "
                f"shards sync {addresses[0]}`"
            )
        if not (view.number or view.is_empty):
            raise refusal(
                f"{addresses[0]} holds queues, keys or schedules, but a new shard must "
                f"be empty: {_NEW_CLUSTER}"
            )
        if self.map.lost and not new.knows_losses:
            raise refusal(
                f"{addresses[0]} has an older state version than this store needs: "
                "upgrade raftnet on all of its nodes"
            )
        return new
