"""Recovery: letting restored shards serve again, and giving up lost ones (sharding.md, Sharding).

Both need an answer from every other shard, and client/calls/restoring.py decides the owners. As in
client/calls/store.py, a command may be interrupted anywhere and run again.

- A *restored* shard was started from a backup, and serves nothing until it is resumed. A *removed*
  shard stays in the list, but gets no slots. A *lost* shard is a removed one that the operator has
  given up with its data.
- The *map* has the *list* of shards, numbered from 1, and the owner of each slot (a hash bucket of
  names). The *master* is the shard with the master copy of the list and of the tokens.
- A *view* is one shard's copy of the map, with its own state. Its `number` is 0 until it has
  joined.
- A *parcel* is the data of an unfinished move of slots.
- A shard's *counters* are the numbers from which it takes message ids, deliveries and key versions.
- `store.look` asks all shards for their state. `store.shards` then has those that have answered,
  and `store.problems` the error text of each other one.
"""

from collections.abc import Callable
from contextlib import suppress

from raftnet.client.calls import restoring
from raftnet.client.calls.operation import Command, Question, Steps, pause, read
from raftnet.client.calls.store import LOOK_S, ROUNDS, Store, refusal
from raftnet.client.core.authentication import TokenTooNewError
from raftnet.errors import ErrorCode, NoAnswerError, RaftnetError, RefusedError
from raftnet.wire import counters, requests, shards
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.shards import LOST_ID, ShardMap, Takeover, View

_PAUSE_S = 0.2  # before another round
_PROBE_S = LOOK_S / 2  # the time limit for a node that is expected to be gone
_CLOCK_BEHIND = (
    "ids and fencing tokens may repeat: the shards' counters are ahead of this "
    "machine's clock, so they have risen only by the numbers of one day"
)


class _Overtaken(Exception):
    """A shard's map or parcel has changed since this command read its view."""


class Recovery:
    """The steps of one command. `elsewhere` are addresses of shards that the list may not have, and
    `now` returns Unix time. `losses` gets a line for each kind of loss that was accepted."""

    def __init__(self, store: Store, elsewhere: list[str], now: Callable[[], float]) -> None:
        self._store = store
        self._elsewhere = elsewhere
        self._now = now
        self.losses: list[str] = []

    def resume(self, accepts_loss: bool) -> Steps[None]:
        """Let the restored shards serve again. If slots have moved since a backup, data may be
        lost. This then raises RefusedError, unless `accepts_loss`."""
        store = self._store
        yield from store.look(self._elsewhere)
        if any(shard.view.is_restored for shard in store.shards.values()):
            yield from self._check_survivors(giving_up=[])
            yield from self._assign_owners(accepts_loss)

    def give_up(self, numbers: list[int]) -> Steps[None]:
        """Mark these shards as lost, and give their slots to the others."""
        store = self._store
        yield from store.look(self._elsewhere, without=numbers)
        for number in numbers:
            if not 1 <= number <= len(store.map.shards):
                raise refusal(f"there is no shard {number}: `raftnet shards` lists the shards")
            yield from self._check_is_gone(number)
        yield from self._check_survivors(numbers)
        survivors = [
            number for number in store.shards if not store.map.shards[number - 1].is_removed
        ]
        if not survivors:
            raise refusal("no shard would be left: restore one from a backup instead")
        master = min(survivors)  # if the master is lost, the lowest remaining shard takes over
        if not store.shards[master].view.number:  # it is listed, but has not joined yet
            yield from store.send_map(master)
        # `change_list` may make this shard the new master. It must know all tokens before then.
        yield from store.gather_tokens(master)
        failed_survivors = list(store.problems.keys() - {*numbers})
        store.need_answers(failed_survivors)  # raises unless the list is empty
        lost_entries = {
            number: store.map.shards[number - 1]._replace(cluster_id=LOST_ID, is_removed=True)
            for number in numbers
        }
        yield from store.change_list(lost_entries)
        yield from self._assign_owners(accepts_loss=True)

    # --- checks

    def _check_is_gone(self, number: int) -> Steps[None]:
        """Raise an error if any node of the shard answers, even without a leader."""
        store = self._store
        live_address = ""
        if number in store.shards:
            live_address = store.shards[number].leader.address
        for address in store.map.shards[number - 1].addresses:
            if not live_address:
                live_address = yield from self._probe(address, number)
        if live_address:
            raise refusal(
                f"shard {number} still answers at {live_address}: if it works, remove it "
                "without --accept-loss; if not, restore it from that node's data "
                "directory, or stop all of its nodes for good"
            )

    def _probe(self, address: str, number: int) -> Steps[str]:
        """Return the address if a node of the shard `number` runs there, or else "". A node that is
        not ready counts as such a node. Raises RefusedError if a node there refuses the client's
        token."""
        store = self._store
        # Contact only this address, with the client's credentials, whatever its cluster id.
        nodes = store.router.routes.home.of_other_cluster([address])
        nodes.nobody = None  # remove the callback that warns when no node can be reached
        question = read(
            shards.encode_shards(), lambda _, payload: shards.decode_view(payload), local=address
        )
        try:
            view = yield from store.ask(nodes, question, limit_s=_PROBE_S)
        except RaftnetError as error:
            endpoint = nodes.endpoint
            code = getattr(error, "code", None)  # only a refusal has a code
            # TokenTooNewError means that the node has not learned of the token's creation yet.
            is_refused = (
                isinstance(error.__cause__, TokenTooNewError) or code == ErrorCode.UNAUTHENTICATED
            )
            # A node of the shard may not know the client's token, but would accept the secret file.
            uses_token = endpoint.credentials and not endpoint.secret_key
            if is_refused and uses_token:
                raise refusal(
                    f"a node at {address} refuses this token, and may belong to shard "
                    f"{number}: use the secret file (--secret FILE)"
                ) from error
            if code == ErrorCode.NOT_READY:
                return address
            return ""
        if view.number == number and view.map.store_id == store.map.store_id:
            return address
        return ""

    def _check_survivors(self, giving_up: list[int]) -> Steps[None]:
        """Raise an error unless all shards except those in `giving_up` answer, and can take part in
        the recovery."""
        store = self._store
        # The shards in `refusing` are up, but refuse the client's credentials.
        unreachable = sorted(store.problems.keys() - store.refusing - {*giving_up})
        if unreachable:
            first = unreachable[0]
            all_missing = ",".join(map(str, sorted({*giving_up, *unreachable})))
            raise NoAnswerError(
                f"this needs shard {first}, which does not answer: {store.problems[first]}"
                "; if it was restored, add its new address to the command; if it is lost for good, "
                f"see `raftnet shards remove {all_missing} --accept-loss`",
                known=True,  # no request has an unknown outcome
            )
        store.need_answers(store.refusing - {*giving_up})  # raises unless this set is empty
        for number, shard in store.shards.items():
            if shard.view.is_restored:
                yield from self._check_original_is_gone(number)
        if giving_up or store.map.lost:
            # After a shard is lost, new ids are derived from this machine's clock. Check that clock
            # now, before anything is changed. The call raises if the date is implausible.
            self._counter_from_clock()

    def _check_original_is_gone(self, number: int) -> Steps[None]:
        """Raise an error if the cluster from which a shard was restored still answers. Two clusters
        must never be the same shard."""
        store = self._store
        listed = store.map.shards[number - 1]
        # A restore gives the cluster a new id. If the list has that id, the original was replaced.
        if listed.cluster_id == store.shards[number].leader.cluster_id:
            return
        nodes = store.router.routes.home.of_other_cluster(listed.addresses)
        nodes.pin(listed.cluster_id)  # accept an answer only from the original cluster
        nodes.nobody = None  # remove the callback that warns when no node can be reached
        try:
            status = yield from store.ask(
                nodes,
                Question(
                    Kind.STATUS,
                    b"",
                    Kind.STATUS_REPLY,
                    lambda _, body: requests.decode_status(body),
                ),
                limit_s=_PROBE_S,
            )
        except RaftnetError:  # the original is gone
            return
        raise refusal(
            f"the original shard {number} is still running at {status.address}: stop all "
            "of its nodes before its backup takes its place"
        )

    def _counter_from_clock(self) -> int:
        """Return the number to which the counters jump after the loss of a shard.

        The lost shard's counters are unknown. So the number is derived from the current time, and
        grows faster than counters normally do. A restore from a backup makes the same jump. Raises
        RefusedError if the date is implausible.
        """
        counter = counters.number_at(self._now())
        if counter is None:
            raise refusal(
                f"this machine's clock must show {counters.DATES}, to choose unused ids "
                "and fencing tokens: set the clock"
            )
        return counter

    # --- new owners

    def _assign_owners(self, accepts_loss: bool) -> Steps[None]:
        """Give every slot an owner among the shards that answered the last `store.look`. If a
        shard's map or parcel changes meanwhile (_Overtaken), try again, ROUNDS times at most."""
        store = self._store
        if store.map.lost:  # even the removed shards that still run must learn which are lost
            yield from self._look_at_removed()
        for _ in range(ROUNDS):
            with suppress(_Overtaken):
                return (yield from self._try_assigning(accepts_loss))
            yield pause(_PAUSE_S)
        raise refusal(
            "slots are moving between other shards: run this again when `raftnet shards` "
            "shows no move"
        )

    def _look_at_removed(self) -> Steps[None]:
        """Add the removed shards that are still running to `store.shards`.

        A lost shard could still send a parcel to a removed shard. So the removed shards must also
        learn which shards are lost.
        """
        store = self._store
        for number, listed in enumerate(store.map.shards, 1):
            # All shards in use have answered by now. So one that is not in `store.shards` is
            # removed.
            if not listed.is_lost and number not in store.shards:
                with suppress(NoAnswerError, RefusedError):
                    shard = yield from store.look_at(number)
                    # Skip a shard that has never joined.
                    if shard.view.number:
                        store.shards[number] = shard

    def _read_views(self) -> Steps[dict[int, View]]:
        """Read the views of all shards in `store.shards` again, and return them by shard number.
        Raises RefusedError if they show that a shard was added meanwhile."""
        store = self._store
        for number, shard in list(store.shards.items()):
            view = yield from store.view(shard.nodes)
            store.shards[number] = shard._replace(view=view)
        unknown_shards = set(store.map.in_use()) - store.map.lost - store.shards.keys()
        if unknown_shards:
            raise refusal("a shard was added meanwhile: run this again")
        return {number: shard.view for number, shard in store.shards.items()}

    def _try_assigning(self, accepts_loss: bool) -> Steps[None]:
        """Make one attempt to choose the slots' owners and to tell the shards. Raises _Overtaken if
        a shard changes meanwhile."""
        store = self._store
        if store.map.lost:
            # Send each shard the client's map, which marks the lost shards. From then on, the shard
            # refuses their parcels.
            for number in list(store.shards):
                yield from store.send_map(number)
        # Two equal readings show that no move is in progress.
        earlier_views = yield from self._read_views()
        views = yield from self._read_views()
        newest = store.map  # merged from all these views
        if restoring.differ(earlier_views, views):
            raise _Overtaken
        # If any shard is lost, all others must have the same list of shards.
        if newest.lost and any(view.map.shards != newest.shards for view in views.values()):
            raise _Overtaken
        restored = [number for number, view in views.items() if view.is_restored]
        if not restored and not newest.lost:  # another command has done all the work
            return
        maps, data_losses = restoring.plan(views, newest)
        if data_losses and not accepts_loss:
            raise refusal(
                f"slots have moved since the backup: {'; '.join(data_losses)}. Restore a "
                "newer backup, or run this again with --accept-loss"
            )
        self.losses += [line for line in data_losses if line not in self.losses]
        if newest.lost:
            yield from self._take_over(views, maps)
        for number in restored:  # each adopts its own planned map, and serves requests again
            yield from store.give_map(number, maps[number], resumes=True)

    def _take_over(self, views: dict[int, View], maps: dict[int, ShardMap]) -> Steps[None]:
        """Give each shard its new slots from `maps`, after the loss of a shard.

        The counters of all shards jump ahead too, so that they repeat none of the lost shard's ids.
        `views` and `maps` are by shard number.
        """
        # Read the highest counter of all shards, with a TAKE_OVER that changes nothing: it sets no
        # counter, and takes back no parcel (`entry`). It fails unless the shard's map is `seen`.
        highest = 0
        for number, view in views.items():
            shard_highest = yield from self._send_take_over(
                number, Takeover(counter=0, entry=0, seen=view.map)
            )
            highest = max(highest, shard_highest)
        # The lost shard's counters are unknown. A value derived from the time grows faster than
        # counters normally do, so it should be beyond them.
        counter = self._counter_from_clock()
        if counter < highest:
            # Even the known counters are beyond that value. Instead add as much as it grows in one
            # day, and warn that ids may repeat.
            counter = highest + counters.NUMBERS_PER_DAY
            self.losses.append(_CLOCK_BEHIND)

        for number, view in views.items():
            new_map = maps[number]
            # A shard takes back a parcel that it was sending to a lost shard. The parcel is
            # identified by the index of the log entry that packed it.
            returned_parcel_index = 0  # none
            if view.parcel and view.parcel.target in new_map.lost:
                returned_parcel_index = view.parcel.entry
            # The slots that the shard gains, each with its epoch, the version of its ownership.
            gained_slots = tuple(
                (slot, new_map.epochs[slot])
                for slot, old_owner in enumerate(view.map.owners)
                if old_owner != number and new_map.owners[slot] == number
            )
            yield from self._send_take_over(
                number, Takeover(counter, returned_parcel_index, view.map, gained_slots)
            )
        yield from self._read_views()

    def _send_take_over(self, number: int, takeover: Takeover) -> Steps[int]:
        """Send a TAKE_OVER, and return the highest of the shard's counters. Raises _Overtaken if
        the shard's map or parcel has changed."""

        def read_highest(status: int, payload: bytes) -> int | None:
            if status != Status.OK:
                return None
            return shards.decode_take_over_result(payload)

        store = self._store
        highest = yield from store.ask(
            store.shards[number].nodes, Command(shards.encode_take_over(takeover), read_highest)
        )
        if highest is None:
            raise _Overtaken
        return highest
