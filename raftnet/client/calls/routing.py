"""Router: sends one call to the shard that owns its names, and follows moves.

Its methods are generators that yield requests and are sent their results (operation.py). Each
request names its shard, as a Nodes object.

A shard answers MOVED if it does not own a name. The router then reads that shard's map, and the map
of each owner that a map names, until a shard names itself. Only then is the command sent again, as
a new one. A command without an answer is never sent to another shard, because the first may have
executed it.

- A *slot* is a hash bucket of queue and key names, and belongs to one shard. A set of slots is an
  integer with one bit for each slot.
- A *subject* is what decides a request's shard: the name of a queue or key, or a slot. Three
  special subjects stand for the shard that has the tokens and the receipts from before sharding
  (FIRST_SHARD), for all shards (EVERY_SLOT), and for none (NO_SHARD).
- A *view* is what one shard knows about the store, including its map of the slots' owners.
- The *home* is the cluster of the client's first address.
- A shard is *suspect* if its last call got no answer.
- A *receipt* is a leased message's (id, delivery number), and the delivery number contains the
  queue's slot. A receipt's *place* is its index in the command. A command whose receipts are on
  several shards is split into one *part* for each shard.
- To *resume* a request is to send it again in its old session, to learn its outcome.
"""

import contextlib
from collections.abc import Callable
from typing import Any, NamedTuple

from raftnet.client.calls.operation import (
    OPERATION_AT,
    READ_AT,
    Command,
    Question,
    Steps,
    pause,
    split_part,
)
from raftnet.client.calls.state import CallerState
from raftnet.client.core.clocks import clock
from raftnet.client.core.exchange import Exchange
from raftnet.client.core.networkerrors import NO_ANSWER
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.session import REROUTED
from raftnet.client.core.shardsearch import ASK_EVERY_S_MAX, read_view
from raftnet.errors import ErrorCode, NoAnswerError, RaftnetError, RefusedError
from raftnet.input.quoting import name_words
from raftnet.wire import queuecommands, queueresults, requests, shards
from raftnet.wire.commands import Status
from raftnet.wire.fields import encode_counted
from raftnet.wire.frames import Kind
from raftnet.wire.shards import ALL_SLOTS, View
from raftnet.wire.slots import (
    EVERY_SLOT,
    FIRST_SHARD,
    NO_SHARD,
    Subject,
    receipts_at,
    root_of,
    shard_of_session,
    slot_of,
    slot_of_delivery,
    slot_of_session,
    subject_of_prefix,
    subjects_of,
)
from raftnet.wire.text.describevalues import describe_name

PAUSE_S_MIN = 0.02  # the shortest pause between two reads of a map
PAUSE_S_MAX = 0.2
OTHER_SHARD_S = 1.0  # the time limit for asking another shard about one that did not answer
LISTING_S = 5.0  # the time limit for each shard of a listing; enough for a failover
_LISTING_PART = 6  # each shard gets the time limit divided by this, if that exceeds LISTING_S
_OTHER_SHARDS_MAX = 3  # the most shards that are considered for a question about a suspect one
_LIMIT_BYTES = 4  # a listing command ends with its row limit
_NOT_RESUMED = (
    "the request was not executed, because its name had moved to another shard: run it "
    "again without --resume"
)

Page = tuple[bool, list[Any]]  # the result of a listing: whether more follow, and sorted rows


class Part(NamedTuple):
    """The command for those receipts of a call that are on one shard. `places` are the indexes of
    these receipts in the whole call."""

    places: list[int]
    command: Command[Any]


class _Stopped(Exception):
    """The caller no longer waits for the command."""


class Router:
    """The routing of one call, which must end within `limit_s`. `timeout_s` is the client's time
    limit, to which each request adds its `wait_s`. `is_stopped` returns whether the caller has
    stopped waiting; the default always returns False."""

    def __init__(
        self,
        caller: CallerState,
        timeout_s: float,
        limit_s: float,
        is_stopped: Callable[[], bool] = bool,
    ) -> None:
        self.caller = caller
        self.routes = caller.client_state.routes
        self.timeout_s = timeout_s
        self._is_stopped = is_stopped
        self.restart(limit_s)

    def restart(self, limit_s: float) -> None:
        """Begin a new time limit."""
        self._deadline = clock() + limit_s
        self._pause_s = 0.0

    def at(self, nodes: Nodes, request: Any, limit_s: float | None = None) -> Any:
        """Return a copy of the request that is addressed to the shard `nodes`.

        The copy's time limit is the call's remaining time, but at most the argument `limit_s`,
        which defaults to `timeout_s`. A request that waits at the node keeps its own time limit.
        """
        if request.wait_s > 0:
            return request._replace(nodes=nodes)
        if limit_s is None:
            limit_s = self.timeout_s
        left_s = min(self._deadline - clock(), limit_s)
        # A request's time limit is `timeout_s + wait_s`. A negative `wait_s` cuts it to `left_s`.
        return request._replace(nodes=nodes, wait_s=min(left_s - self.timeout_s, 0.0))

    def wait(self, problem: str, at_least_s: float = 0.0) -> Steps[None]:
        """Pause before another attempt. The pause is `at_least_s` the first time, and then grows.

        Raises NoAnswerError with the text `problem` if too little time would be left afterwards. A
        first attempt without a pause is always allowed.
        """
        if self._is_stopped():
            raise _Stopped
        pause_s = max(self._pause_s, at_least_s)
        self._pause_s = min(max(1.5 * self._pause_s, PAUSE_S_MIN), PAUSE_S_MAX)
        # Keep PAUSE_S_MAX in reserve for the attempt that follows the pause.
        is_out_of_time = clock() + pause_s + PAUSE_S_MAX >= self._deadline
        if is_out_of_time and pause_s:
            raise NoAnswerError(
                f"the request timed out and was not executed: {problem}",
                known=True,  # the outcome is known: the request was not executed
                problem=problem,
            )
        if pause_s:
            yield pause(pause_s)

    # --- finding the owner

    def view(
        self, nodes: Nodes, limit_s: float | None = None, learns: bool = True, about: Subject = b""
    ) -> Steps[View]:
        """Read and return a shard's view. If `learns`, merge its map into the client's map.

        `about` is the subject whose owner the caller looks for. If the shard does not answer, and
        another shard turns out to own that subject, this raises RefusedError with MOVED.
        """
        question = Question(
            Kind.READ,
            requests.encode_read(False, shards.encode_shards()),  # False: not a local read
            Kind.READ_REPLY,
            lambda _, body: read_view(body),
            about=about,
        )
        view = yield self.at(nodes, question, limit_s)
        if learns:
            self.routes.learn(view)
        return view

    def find_map(self) -> Steps[None]:
        """Read the map from any of the given servers, unless the client has it. The map remains
        None if the cluster is not a shard."""
        if self.routes.map is None:
            try:
                # `view` stores the map in `routes`. If the home does not answer, the client asks
                # the other servers for their map. With the subject NO_SHARD, the client then ends
                # this read with a MOVED of its own, as soon as it has a map. That is a success too.
                yield from self.view(self.routes.home, about=NO_SHARD)
            except RefusedError as error:
                if not self.routes.should_follow(error):  # any error but that MOVED
                    raise

    def owner(self, slot: int) -> Steps[Nodes]:
        """Return the slot's owner according to the client's map.

        A suspect owner may have been removed, or restored at other addresses. In that case, first
        update the map from another shard.
        """
        routes = self.routes
        if routes.is_needed:  # a map is needed, because the store may be sharded
            yield from self.find_map()
        nodes = routes.owner_of(slot)
        if not nodes.is_suspect or routes.map is None:
            return nodes
        nodes.is_suspect = False  # check only once; the next call without an answer sets it again
        # `asked_at` is when the client last asked another shard for the map during this shard's
        # outage. If that was a moment ago, do not ask again.
        if clock() < nodes.asked_at + ASK_EVERY_S_MAX:
            return nodes
        candidates = [
            routes.nodes_of(number)
            for number, shard in enumerate(routes.map.shards, 1)
            if not shard.is_removed
        ]
        candidates.sort(key=lambda candidate: candidate.is_suspect)  # the suspect shards come last
        for other in candidates[:_OTHER_SHARDS_MAX]:
            if other is not nodes:
                with contextlib.suppress(RaftnetError):
                    time_left_s = self._deadline - clock()  # most of it is kept for the call itself
                    # Reading a view updates the client's map.
                    yield from self.view(other, limit_s=min(OTHER_SHARD_S, time_left_s / 4))
                    break
        return routes.owner_of(slot)

    def locate(self, slot: int, nodes: Nodes) -> Steps[tuple[Nodes, View]]:
        """Return the shard that confirms that it owns the slot, and that shard's view.

        The search begins at the owner in the client's map, or at `nodes` if there is no map.
        """
        routes = self.routes
        while True:
            if routes.map is not None:
                nodes = routes.owner_of(slot)
            try:
                view = yield from self.view(nodes, about=slot)
            except RefusedError as error:
                if not _is_rerouted_by_client(error):
                    raise
                continue  # the shard is unreachable, and the client's map now names another owner
            if routes.owner_of(slot) is not nodes:  # the view has named another owner
                continue
            if view.owns(slot):
                return nodes, view
            if view.is_restored:
                problem = f"shard {view.number} was restored, and waits for `raftnet shards sync`"
            else:
                problem = (
                    f"the name is still moving to shard {view.number}; "
                    "`raftnet why` may show the reason"
                )
            yield from self.wait(problem, at_least_s=PAUSE_S_MIN)

    def follow(self, subjects: list[Subject], nodes: Nodes) -> Steps[Nodes]:
        """Return the shard that owns all subjects, after the shard `nodes` has answered MOVED.
        Raises RefusedError if the subjects are on different shards."""
        # Pause if this is not the call's first MOVED. The text is for the error if time runs out.
        yield from self.wait("the name keeps moving between shards")
        nodes, view = yield from self.locate(slot_of(subjects[0]), nodes)
        for subject in subjects:
            if not view.owns(slot_of(subject)):
                raise _two_shards_error(view, subjects[0], subject)
        return nodes

    def follow_session(self, slot: int, nodes: Nodes, exchange: Exchange) -> Steps[Nodes]:
        """Return the new owner of a slot, after the shard `nodes` has answered MOVED.

        This is for sessions that move with their slot, as those of streams do. `exchange` has the
        session's unanswered request, which the caller sends again to the new owner. If the search
        fails, and that request may have been executed, the error says that its outcome is unknown.
        """
        try:
            return (yield from self.follow([slot], nodes))
        except (NoAnswerError, RefusedError) as error:
            if exchange.known:  # the request was certainly not executed
                raise
            problem = getattr(error, "problem", "")
            raise NoAnswerError(
                f"the request may have been executed (outcome unknown): {problem or error}",
                known=False,
                resume=exchange.resume,
                problem=problem,
            ) from None

    # --- commands

    def command(
        self, request: Command[Any], refusal: RefusedError | None = None, was_resumed: bool = False
    ) -> Steps[Any]:
        """Execute a command at its shard, and return its result.

        If the command was already sent to the client's home, `refusal` is the home's MOVED, and
        `was_resumed` says whether it was sent as a resumed request. A resumed request goes only to
        the shard that has its session. If that shard answers MOVED, this raises RefusedError.
        """
        state = self.caller.client_state
        nodes = self.routes.home
        if refusal is None and state.resumed:  # this call resumes an earlier request
            nodes = yield from self._shard_with_session(state.resumed[-1].session_id)
            try:
                return (yield self.at(nodes, request))
            except RefusedError as error:
                if error.code != ErrorCode.MOVED:
                    raise
                refusal = error
                was_resumed = True
        if was_resumed:
            raise RefusedError(ErrorCode.MOVED, _NOT_RESUMED, status=Status.MOVED)
        return (yield from self.send(request, nodes, refusal))

    def send(
        self,
        request: Command[Any],
        refuser: Nodes | None = None,
        refusal: RefusedError | None = None,
    ) -> Steps[Any]:
        """Execute a command as a new request, and return its result. If the shard `refuser` has
        already answered MOVED, `refusal` is that error."""
        nodes = refuser or self.routes.home
        subjects = subjects_of(request.command[OPERATION_AT:])
        # A command with receipts of several slots may have to be split among shards. `receipts_at`
        # returns the offset of the receipts in the command, or 0 if the command has no receipts.
        if len(subjects) > 1 and receipts_at(request.command[OPERATION_AT:]):
            if refusal:  # without a refusal, `refuser` may be set, but has not been asked
                return (yield from self._send_receipts(request, refuser=nodes))
            return (yield from self._send_receipts(request, refuser=None))
        try:
            return (yield from self._send(request, subjects, nodes, refusal))
        except _Stopped:  # the caller has stopped waiting: return the result of a cancelled wait
            return request.read(Status.CANCELLED, b"")

    def _shard_with_session(self, session_id: bytes) -> Steps[Nodes]:
        """Return the shard that has the session of an earlier request. A session's id may name a
        slot or a shard; otherwise the session is at the client's home."""
        home = self.routes.home
        slot = slot_of_session(session_id)
        shard_number = shard_of_session(session_id)
        if slot is None and not shard_number:
            return home
        yield from self.find_map()
        if self.routes.map is None:
            return home
        if slot is None:
            return self.routes.nodes_of(shard_number)
        owner, _ = yield from self.locate(slot, self.routes.owner_of(slot))
        return owner

    def _send(
        self, request: Any, subjects: list[Subject], nodes: Nodes, refusal: RefusedError | None
    ) -> Steps[Any]:
        """Send a request to the owner of its subjects, follow each MOVED, and return the result.

        If the shard `nodes` has already answered the request with MOVED, `refusal` is that error. A
        request without subjects goes to `nodes`.
        """
        if refusal is None and subjects:
            nodes = yield from self.owner(slot_of(subjects[0]))
        while True:
            if refusal is None:
                try:
                    return (yield self.at(nodes, request))
                except RefusedError as error:
                    if not self.routes.should_follow(error):
                        raise
                    refusal = error
                    continue
            if _is_rerouted_by_client(refusal):
                # The shard was unreachable, and the client has learned from another shard that the
                # subject has a new owner. So there is a subject, and the map is up to date.
                nodes = self.routes.owner_of(slot_of(subjects[0]))
            elif not subjects or EVERY_SLOT in subjects or NO_SHARD in subjects:
                raise refusal  # there is no single owner to look for
            else:
                nodes = yield from self.follow(subjects, nodes)
            refusal = None

    def _send_receipts(self, request: Command[Any], refuser: Nodes | None) -> Steps[Any]:
        """Execute a command with receipts, such as an ACK, and return its result.

        Each shard gets its own receipts, one shard after the other, and the outcomes are joined.
        `refuser` is the shard that has already answered MOVED, if there is one.
        """
        receipts = _receipts_of(request)
        # The slot of each receipt that has no outcome yet, by its place.
        pending = {
            place: slot_of_delivery(delivery) for place, (_, delivery) in enumerate(receipts)
        }
        outcomes = [0] * len(receipts)
        while pending:
            places = list(pending)  # an error in `_next_part` concerns all pending receipts
            try:
                nodes, places = yield from self._next_part(pending, refuser)
                # If this shard answers MOVED, it is the refuser in the next round. After a success,
                # `refuser` is reset below.
                refuser = nodes
                part_outcomes = yield self.at(nodes, _with_receipts(request, receipts, places))
            except (RefusedError, NoAnswerError) as error:
                if self.routes.should_follow(error):
                    continue
                # Raise the part's own error only if it also describes the whole call.
                is_first_part = len(pending) == len(receipts)
                has_all_receipts = len(places) == len(pending)
                if is_first_part and (has_all_receipts or _was_not_executed(error)):
                    raise
                # `newest` records the last request, so that the user can resume it. A call of
                # several requests cannot be resumed.
                self.caller.newest = None
                raise _unknown_outcome_error(error) from error
            refuser = None
            for place, outcome in zip(places, part_outcomes, strict=True):
                outcomes[place] = outcome
                del pending[place]
        return request.read(Status.OK, queueresults.encode_outcomes_result(outcomes))

    def split(self, request: Command[Any]) -> list[Part]:
        """Return a part for each shard that has some of the command's receipts, to be sent at the
        same time. Returns an empty list if the command must be sent whole: it is resumed, has no
        receipts, or has all of them on one shard."""
        # `receipts_at` returns the offset of the receipts in the command, or 0 if it has none.
        if self.caller.client_state.resumed or not receipts_at(request.command[OPERATION_AT:]):
            return []
        receipts = _receipts_of(request)
        # An invalid receipt has the slot None. Any shard reports it as stale, so it is sent with
        # the first valid receipt.
        slots = [slot_of_delivery(delivery) for _, delivery in receipts]
        first_slot = next((slot for slot in slots if slot is not None), FIRST_SHARD)
        places_by_owner: dict[Nodes, list[int]] = {}
        for place, slot in enumerate(slots):
            if slot is None:
                owner = self.routes.owner_of(first_slot)
            else:
                owner = self.routes.owner_of(slot)
            places_by_owner.setdefault(owner, []).append(place)
        if len(places_by_owner) <= 1:
            return []
        return [
            Part(places, _with_receipts(request, receipts, places))
            for places in places_by_owner.values()
        ]

    def join(self, request: Command[Any], parts: list[Part], results: list[Any]) -> Any:
        """Return the result of a split command. `results` has the outcomes or the error of each
        part. Raises an error if any part has failed."""
        # `newest` records the last request, so that the user can resume it. A call of several
        # requests cannot be resumed.
        self.caller.newest = None
        errors = [result for result in results if isinstance(result, BaseException)]
        for error in errors:
            if not isinstance(error, RefusedError | NoAnswerError):
                raise error
        have_all_failed = len(errors) == len(parts)
        if have_all_failed and all(_was_not_executed(error) for error in errors):
            raise errors[0]
        if errors:  # some parts were executed, or may have been
            raise _unknown_outcome_error(errors[0]) from errors[0]
        # Put the outcomes back into the order of the receipts, and decode them as one reply.
        placed_outcomes: list[tuple[int, int]] = []
        for part, part_outcomes in zip(parts, results, strict=True):
            placed_outcomes += zip(part.places, part_outcomes, strict=True)
        outcomes = [outcome for _, outcome in sorted(placed_outcomes)]
        return request.read(Status.OK, queueresults.encode_outcomes_result(outcomes))

    def _next_part(
        self, pending: dict[int, int | None], refuser: Nodes | None
    ) -> Steps[tuple[Nodes, list[int]]]:
        """Return the owner of the first pending receipt, and the places of the receipts to send it.

        `pending` maps places to slots. An invalid receipt has the slot None, and goes to any shard.
        `refuser` is a shard that has just answered MOVED. If there is one, the client's map is out
        of date, so the owner is asked which slots it has.
        """
        slots = {slot for slot in pending.values() if slot is not None}
        first_slot = next((slot for slot in pending.values() if slot is not None), FIRST_SHARD)
        if refuser is None:
            nodes = yield from self.owner(first_slot)
            owned = {slot for slot in slots if self.routes.owner_of(slot) is nodes}
        else:
            yield from self.wait("the queues keep moving between shards")
            nodes, view = yield from self.locate(first_slot, refuser)
            owned = set(filter(view.owns, slots))
        places = [place for place, slot in pending.items() if slot is None or slot in owned]
        return nodes, places

    # --- reads

    def question(self, question: Question[Any], refusal: RefusedError | None = None) -> Steps[Any]:
        """Execute a READ, and return its result.

        Most go to one shard. A *listing* of queues, keys or the like has the subject EVERY_SLOT,
        and goes to every shard that may have rows for it. If the client's home has already answered
        the READ with MOVED, `refusal` is that error.
        """
        subjects = subjects_of(question.body[READ_AT:])
        if subjects != [EVERY_SLOT]:  # one shard can answer
            return self._send(question, subjects, self.routes.home, refusal)
        # One slot is enough if the caller wants only the rows of one name, `question.about`. The
        # same holds if the client's token is limited to a prefix whose names are all in one slot.
        # For any other token, `subject_of_prefix` returns EVERY_SLOT.
        subject = question.about or subject_of_prefix(self.routes.home.grant.prefix)
        if subject == EVERY_SLOT:
            return self._listing(question, ALL_SLOTS)
        return self._listing(question, 1 << slot_of(subject))

    def _listing(self, question: Question[Page], slots: int) -> Steps[Page]:
        """Return one page of a listing of the set `slots`, merged from the pages of their owners.

        Each shard says which slots its page covers, so that every slot is listed exactly once, even
        if it moves meanwhile. A page is (whether more rows follow, rows).

        This also sets `caller.read_index`, the log index at which the latest read was served.
        """

        def read(caller: CallerState, body: bytes) -> Any:
            owned, plain_reply = split_part(body)  # the shard's set of slots, and the rest
            # `question.read` stores this shard's log index in `caller.read_index`.
            return owned, question.read(caller, plain_reply), caller.read_index

        command = question.body[1:]  # without the READ's mode
        # With READ_PARTIAL, a shard lists only its own names, and says which slots it owns.
        shard_question: Any = question._replace(
            body=requests.encode_read(requests.READ_PARTIAL, command), read=read
        )
        while True:
            # Each page, with the set of slots whose rows `merge` must keep. That set is None if the
            # page overlaps no earlier one, and `merge` then keeps all of its rows.
            pages: list[tuple[Page, int | None]] = []
            read_indexes = []
            unlisted = slots  # the slots that no page has covered yet
            while unlisted:
                slot = unlisted.bit_length() - 1  # the highest one
                nodes = yield from self.owner(slot)
                try:
                    # `about` lets the client look for the slot's new owner if this shard is down.
                    # With `needs_all_shards`, `_page` gives up on a dead shard early, and its error
                    # says that the listing needs every shard.
                    owned, page, read_index = yield from self._page(
                        nodes,
                        shard_question._replace(about=slot),
                        needs_all_shards=slots == ALL_SLOTS,
                    )
                except RefusedError as error:
                    if not _is_rerouted_by_client(error):
                        raise
                    continue
                newly_listed = owned & unlisted
                listed_before = owned & slots & ~unlisted
                if newly_listed:
                    if listed_before:  # a slot has moved here, and an earlier page has its rows
                        pages.append((page, newly_listed))
                    else:
                        pages.append((page, None))
                    read_indexes.append(read_index)
                if not owned & (1 << slot):  # the client's map is out of date
                    yield from self.locate(slot, nodes)
                unlisted &= ~owned
            # Each shard has its own log and so its own index, but `read_index` holds only one. Use
            # the index of the first page.
            self.caller.read_index = read_indexes[0]
            limit = int.from_bytes(question.body[-_LIMIT_BYTES:])  # the command's row limit
            has_more, rows = merge(pages, limit)
            if rows or not has_more:
                return has_more, rows
            # More rows follow, but none can be returned, because `merge` has dropped those of slots
            # that have moved. An empty page gives the caller no name to continue from, so start
            # again.
            yield from self.wait("names keep moving between shards")

    def _page(self, nodes: Nodes, question: Question[Any], needs_all_shards: bool) -> Steps[Any]:
        """Ask one shard for its page of a listing, and return the reply.

        If the listing needs all shards, the first attempt has a short time limit, so that a dead
        shard is reported soon. Only a shard that is slow but alive gets a second attempt with the
        remaining time.
        """
        if not needs_all_shards:
            return (yield self.at(nodes, question))
        try:
            try:
                # LISTING_S is enough for a failover. Use a sixth of `timeout_s` if that is more.
                first_limit_s = max(LISTING_S, self.timeout_s / _LISTING_PART)
                return (yield self.at(nodes, question, first_limit_s))
            except NoAnswerError as error:
                is_only_slow = error.problem == NO_ANSWER  # no other cause, like "no leader"
                if not is_only_slow or clock() >= self._deadline:
                    raise
            return (yield self.at(nodes, question))
        except NoAnswerError as error:
            problem = f"shard {nodes.shard} does not answer ({error.problem or error})"
            # A name's slot depends only on its text before the first slash. So all names with a
            # prefix that includes a slash are on one shard.
            raise NoAnswerError(
                f"the listing needs every shard, but {problem}: retry later, or "
                "use a prefix that includes a slash",
                known=True,
                problem=problem,
            ) from None


def _receipts_of(request: Command[Any]) -> list[tuple[int, int]]:
    """Return the receipts of a command, as (message id, delivery).

    Every shard would answer MOVED to a receipt of the slot NO_SHARD. Its delivery is replaced with
    0, so that it is reported as stale instead.
    """
    command = request.command[OPERATION_AT:]
    receipts = []
    for message_id, delivery in queuecommands.take_receipts(command, receipts_at(command)):
        if slot_of_delivery(delivery) == NO_SHARD:
            receipts.append((message_id, 0))
        else:
            receipts.append((message_id, delivery))
    return receipts


def _with_receipts(
    request: Command[Any], receipts: list[tuple[int, int]], places: list[int]
) -> Command[Any]:
    """Return the command with only the receipts at these places. Its result is their outcomes."""
    unprefixed = request.command[OPERATION_AT:]  # without the length prefix
    before_receipts = unprefixed[: receipts_at(unprefixed)]
    chosen = [receipts[place] for place in places]
    return Command(
        # `encode_counted` adds the new length prefix.
        encode_counted(before_receipts + queuecommands.encode_receipts(chosen)),
        lambda _, payload: queueresults.decode_outcomes_result(payload),
        request.wait_s,
        resumes=request.resumes,
    )


def _was_not_executed(error: BaseException) -> bool:
    """Return whether a failed request was certainly not executed. A NoAnswerError says so in its
    attribute `known`. A RefusedError lacks that attribute, and counts as not executed."""
    return getattr(error, "known", True)


def _unknown_outcome_error(error: BaseException) -> NoAnswerError:
    """Return the error for a split command of which some parts may have been executed."""
    return NoAnswerError(
        "some of the receipts, which are on several shards, may have been "
        f"settled: repeat the call ({error})",
        known=False,
        problem=getattr(error, "problem", ""),
    )


def _is_rerouted_by_client(error: RefusedError) -> bool:
    """Return whether the error is a MOVED that the client has made itself.

    While a shard is unreachable, the client reads the map from other shards. If that map names
    another owner, the client ends the request with such an error.
    """
    return error.code == ErrorCode.MOVED and REROUTED.text in str(error)


def merge(pages: list[tuple[Page, int | None]], limit: int) -> Page:
    """Merge the pages of several shards into one page of at most `limit` rows.

    Each page comes with the set of slots whose rows to use, or with None to use all of its rows. If
    more rows follow a shard's page, they are unknown. So the result must not go beyond the last row
    of any such page.
    """
    rows = []
    ends_with_more = []  # (last row, number of rows) of each page after which more rows follow
    for (has_more, page_rows), slots in pages:
        for row in page_rows:
            if slots is None or slots & (1 << slot_of(row[0])):  # a row begins with its name
                rows.append(row)
        if has_more and page_rows:
            ends_with_more.append((page_rows[-1], len(page_rows)))
    rows.sort()
    if ends_with_more:
        last_row, page_length = min(ends_with_more)
        rows = [row for row in rows if row <= last_row]
        # A shard that has searched without finding anything returns one placeholder row, the name
        # at which it stopped. The caller recognizes a placeholder only if it is alone on the page.
        # So if this row could be one, and there are other rows, leave it for the next page.
        if page_length == 1 and len(rows) > 1 and rows[-1] is last_row:
            rows.pop()
    has_more = bool(ends_with_more) or len(rows) > limit
    return has_more, rows[:limit]


def _root_for_display(subject: Subject) -> Subject:
    """Return a name's root, such as `mail` for `mail/jobs/7`, to show in an error. Return the
    subject itself if it is not a name, or if its root is in another slot."""
    if not isinstance(subject, bytes):
        return subject
    root = root_of(subject)
    if root and slot_of(root) == slot_of(subject):
        return root
    return subject


def _two_shards_error(view: View, first: Subject, other: Subject) -> RefusedError:
    """Return the error for a command whose subjects are on two shards. `view` is from the owner of
    `first`. If possible, the error advises a `raftnet shards move` that puts both on one shard."""

    def shown(subject: Subject) -> str:
        if isinstance(subject, bytes):
            return describe_name(subject)
        return "the queue of a receipt"

    # Show `mail` for `mail/jobs/7`. A root is used only if it has the same slot as the full name.
    first = _root_for_display(first)
    other = _root_for_display(other)
    owner = view.map.owner_of(slot_of(other))
    names = [subject for subject in (first, other) if isinstance(subject, bytes)]
    # The advice lists both names. Moving the one that is already on the target does nothing.
    if isinstance(other, bytes):  # `other` moves to the shard of `first`
        target = view.number
    else:  # `other` has no name by which to move it, so `first` must move
        target = owner
    if names:
        advice = f"raftnet shards move {name_words(names, f'--to {target}')}"
    else:
        advice = "use one request for each"
    return RefusedError(
        ErrorCode.MOVED,
        f"{shown(first)} is on shard {view.number} and {shown(other)} on shard {owner}: {advice}",
        status=Status.MOVED,
    )
