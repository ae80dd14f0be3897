"""Recovery: letting restored shards serve again, and giving up lost ones (design.md, Sharding).

Both need an answer from every other shard, and restoring.py decides the owners. As in store.py, a
command may be interrupted anywhere and run again.
"""

from collections.abc import Callable
from contextlib import suppress

from raftnet.client.calls import restoring
from raftnet.client.calls.steps import Command, Question, Steps, pause, read
from raftnet.client.calls.store import LOOK_S, ROUNDS, Store, refusal
from raftnet.client.core.authentication import TokenTooNewError
from raftnet.errors import ErrorCode, NoAnswerError, RaftnetError, RefusedError
from raftnet.wire import counters, requests, shards
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.shards import LOST_ID, ShardMap, Takeover, View

_PAUSE_S = 0.2  # before another round
_CLOCK_BEHIND = (
    "ids and fencing tokens may repeat: the shards' counters are ahead of this "
    "machine's clock, so they have risen only by the numbers of one day"
)


class _Overtaken(Exception):
    """A shard's map or parcel has changed since the look."""


class Recovery:
    """The steps of one command. `elsewhere` are addresses of shards that the list may not have, and
    `now` returns Unix time. `losses` gets a line for each kind of loss that was accepted."""

    def __init__(self, store: Store, elsewhere: list[str], now: Callable[[], float]) -> None:
        self._store, self._elsewhere, self._now = store, elsewhere, now
        self.losses: list[str] = []

    def resume(self, accepts_loss: bool) -> Steps[None]:
        """Let the restored shards serve again."""
        store = self._store
        yield from store.look(self._elsewhere)
        if any(shard.view.is_restored for shard in store.shards.values()):
            yield from self._check_survivors([])
            yield from self._settle(accepts_loss)

    def give_up(self, numbers: list[int]) -> Steps[None]:
        """Mark these shards as lost, and give their slots to the others."""
        store = self._store
        yield from store.look(self._elsewhere, without=numbers)
        for number in numbers:
            if not 1 <= number <= len(store.map.shards):
                raise refusal(f"there is no shard {number}: `raftnet shards` lists the shards")
            yield from self._check_is_gone(number)
        yield from self._check_survivors(numbers)
        master = min(
            (number for number in store.shards if not store.map.shards[number - 1].is_removed),
            default=0,
        )
        if not master:
            raise refusal("no shard would be left: restore one from a backup instead")
        if not store.shards[master].view.number:
            yield from store.send_map(master)
        yield from store.gather_tokens(master)  # before it can create a token
        store.need_answers(list(store.problems.keys() - {*numbers}))
        yield from store.change_list(
            {
                number: store.map.shards[number - 1]._replace(cluster_id=LOST_ID, is_removed=True)
                for number in numbers
            }
        )
        yield from self._settle(True)

    # --- checks

    def _check_is_gone(self, number: int) -> Steps[None]:
        """Raise an error if any node of the shard answers, even without a leader."""
        store = self._store
        found = store.shards[number].leader.address if number in store.shards else ""
        for address in store.map.shards[number - 1].addresses:
            found = found or (yield from self._answer_of(address, number))
        if found:
            raise refusal(
                f"shard {number} still answers at {found}: if it works, remove it "
                "without --accept-loss; if not, restore it from that node's data "
                "directory, or stop all of its nodes for good"
            )

    def _answer_of(self, address: str, number: int) -> Steps[str]:
        """Return the address if a node of the shard runs there, or else ""."""
        store = self._store
        nodes = store.router.routes.home.of_other_cluster([address])
        nodes.nobody = None
        question = read(
            shards.encode_shards(), lambda _, payload: shards.decode_view(payload), address
        )
        try:
            view = yield from store.ask(nodes, question, LOOK_S / 2)
        except RaftnetError as error:
            endpoint = nodes.endpoint
            is_refused = isinstance(error.__cause__, TokenTooNewError) or (
                getattr(error, "code", None) == ErrorCode.UNAUTHENTICATED
            )
            if is_refused and endpoint.credentials and not endpoint.secret_key:
                raise refusal(
                    f"a node at {address} refuses this token, and may belong to shard "
                    f"{number}: use the secret file (--secret FILE)"
                ) from error
            return address if getattr(error, "code", None) == ErrorCode.NOT_READY else ""
        return address if (view.number, view.map.store_id) == (number, store.map.store_id) else ""

    def _check_survivors(self, numbers: list[int]) -> Steps[None]:
        """Raise an error unless all other shards answer, and can take part."""
        store = self._store
        if silent := sorted(store.problems.keys() - store.refusing - {*numbers}):
            both = ",".join(map(str, sorted({*numbers, *silent})))
            raise NoAnswerError(
                f"this needs shard {silent[0]}, which does not answer: {store.problems[silent[0]]}"
                "; if it was restored, add its new address to the command; if it is lost for good, "
                f"see `raftnet shards remove {both} --accept-loss`",
                True,
            )
        store.need_answers(store.refusing - {*numbers})
        for number, shard in store.shards.items():
            if shard.view.is_restored:
                yield from self._check_original_is_gone(number)
            if (numbers or store.map.lost) and not shard.knows_losses:
                raise refusal(
                    f"shard {number} has an older state version than this needs: upgrade "
                    "raftnet on all of its nodes (`status` shows their versions)"
                )
        if numbers or store.map.lost:
            self._number_by_clock()

    def _check_original_is_gone(self, number: int) -> Steps[None]:
        """Two clusters must never be the same shard."""
        store = self._store
        listed = store.map.shards[number - 1]
        if listed.cluster_id == store.shards[number].leader.cluster_id:
            return
        nodes = store.router.routes.home.of_other_cluster(listed.addresses)
        nodes.pin(listed.cluster_id)
        nodes.nobody = None
        try:
            status = yield from store.ask(
                nodes,
                Question(
                    Kind.STATUS,
                    b"",
                    Kind.STATUS_REPLY,
                    lambda _, body: requests.decode_status(body),
                ),
                LOOK_S / 2,
            )
        except RaftnetError:
            return
        raise refusal(
            f"the original shard {number} is still running at {status.address}: stop all "
            "of its nodes before its backup takes its place"
        )

    def _number_by_clock(self) -> int:
        """Return the number to which the counters jump, as they do in a restore."""
        number = counters.number_at(self._now())
        if number is None:
            raise refusal(
                f"this machine's clock must show {counters.DATES}, to choose unused ids "
                "and fencing tokens: set the clock"
            )
        return number

    # --- new owners

    def _settle(self, accepts_loss: bool) -> Steps[None]:
        """Give every slot an owner, starting from the last look."""
        store = self._store
        if store.map.lost:
            yield from self._look_at_removed()
        for _ in range(ROUNDS):
            with suppress(_Overtaken):
                return (yield from self._decide(accepts_loss))
            yield pause(_PAUSE_S)
        raise refusal(
            "slots are moving between other shards: run this again when `raftnet shards` "
            "shows no move"
        )

    def _look_at_removed(self) -> Steps[None]:
        """A removed shard that is still running could install a parcel of a lost one."""
        store = self._store
        for number, listed in enumerate(store.map.shards, 1):
            if not listed.is_lost and number not in store.shards:
                with suppress(NoAnswerError, RefusedError):
                    found = yield from store.look_at(number)
                    if found.view.number and found.knows_losses:
                        store.shards[number] = found

    def _views(self) -> Steps[dict[int, View]]:
        """Read the views of all shards again."""
        store = self._store
        for number, shard in list(store.shards.items()):
            store.shards[number] = shard._replace(view=(yield from store.view(shard.nodes)))
        if set(store.map.in_use()) - store.map.lost - store.shards.keys():
            raise refusal("a shard was added meanwhile: run this again")
        return {number: shard.view for number, shard in store.shards.items()}

    def _decide(self, accepts_loss: bool) -> Steps[None]:
        store = self._store
        if store.map.lost:
            for number in list(store.shards):  # from now on they refuse the lost shards
                yield from store.send_map(number)
        first = yield from self._views()
        views = yield from self._views()
        newest = store.map
        if (
            restoring.differ(first, views)
            or newest.lost
            and any(view.map.shards != newest.shards for view in views.values())
        ):
            raise _Overtaken
        restored = [number for number, view in views.items() if view.is_restored]
        if not restored and not newest.lost:  # another command has resumed them
            return
        maps, losses = restoring.plan(views, newest)
        if losses and not accepts_loss:
            raise refusal(
                f"slots have moved since the backup: {'; '.join(losses)}. Restore a "
                "newer backup, or run this again with --accept-loss"
            )
        self.losses += [line for line in losses if line not in self.losses]
        if newest.lost:
            yield from self._take_over(views, maps)
        for number in restored:
            yield from store.give_map(number, maps[number], resumes=True)

    def _take_over(self, views: dict[int, View], maps: dict[int, ShardMap]) -> Steps[None]:
        """Raise the counters of all shards, and give each its new slots."""
        highest = 0
        for number, view in views.items():
            highest = max(highest, (yield from self._send(number, Takeover(0, 0, view.map))))
        counter = self._number_by_clock()
        if counter < highest:
            counter = highest + counters.NUMBERS_PER_DAY
            self.losses.append(_CLOCK_BEHIND)
        for number, view in views.items():
            new, label = maps[number], view.parcel
            entry = label.entry if label and label.target in new.lost else 0
            yield from self._send(
                number,
                Takeover(
                    counter,
                    entry,
                    view.map,
                    tuple(
                        (slot, new.epochs[slot])
                        for slot, owner in enumerate(view.map.owners)
                        if owner != number == new.owners[slot]
                    ),
                ),
            )
        yield from self._views()

    def _send(self, number: int, takeover: Takeover) -> Steps[int]:
        """Send a TAKE_OVER, and return the highest of the shard's counters."""
        store = self._store
        highest = yield from store.ask(
            store.shards[number].nodes,
            Command(
                shards.encode_take_over(takeover),
                lambda status, payload: (
                    shards.decode_take_over_result(payload) if status == Status.OK else None
                ),
            ),
        )
        if highest is None:
            raise _Overtaken
        return highest
