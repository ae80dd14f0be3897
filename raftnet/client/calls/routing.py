"""Router: sends one call to the shard that owns its names, and follows moves.

Its methods are operations (steps.py) whose requests name their shard. After MOVED, it reads the map
of the shard that refused, and then of each owner that a map names, until a shard names itself. Only
then is the command sent again, as a new one. A command without an answer is never sent to another
shard, because the first may have executed it.
"""

import contextlib
from collections.abc import Callable
from typing import Any, NamedTuple

from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import (
    OPERATION_AT,
    READ_AT,
    Command,
    Question,
    Steps,
    pause,
    split_part,
)
from raftnet.client.core.clocks import clock
from raftnet.client.core.exchange import Exchange
from raftnet.client.core.networkerrors import NO_ANSWER
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.session import REROUTED
from raftnet.client.core.shardsearch import ASK_EVERY_S_MAX, read_view
from raftnet.errors import ErrorCode, NoAnswerError, RaftnetError, RefusedError
from raftnet.input.shellwords import name_words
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

PAUSE_S_MIN, PAUSE_S_MAX = 0.02, 0.2  # between two reads of a map
OTHER_SHARD_S = 1.0  # for asking another shard about one that did not answer
LISTING_S = 5.0  # for each shard of a listing; enough for a failover
_LISTING_PART = 6  # of a time limit that is longer than the default
_NOT_RESUMED = (
    "the request was not executed, because its name had moved to another shard: run it "
    "again without --resume"
)

Page = tuple[bool, list[Any]]  # the result of a listing: whether more follow, and sorted rows


class Part(NamedTuple):
    """The command for those receipts of a call that are on one shard, and their places."""

    places: list[int]
    command: Command[Any]


class _Stopped(Exception):
    """The caller no longer waits for the command."""


class Router:
    """The routing of one call, within `limit_s`. `timeout_s` is the client's time limit, to which
    each request adds its `wait_s`."""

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
        self._end = clock() + limit_s
        self._pause_s = 0.0

    def at(self, nodes: Nodes, request: Any, limit_s: float | None = None) -> Any:
        """Return the request for that shard, with the time that is left, or at most `limit_s`."""
        if request.wait_s > 0:
            return request._replace(nodes=nodes)
        left_s = min(self._end - clock(), self.timeout_s if limit_s is None else limit_s)
        return request._replace(nodes=nodes, wait_s=min(left_s - self.timeout_s, 0.0))

    def wait(self, problem: str, at_least_s: float = 0.0) -> Steps[None]:
        """Pause before another attempt; a little longer each time, and not at all the first time.
        Raises NoAnswerError with the problem if the time is up."""
        if self._is_stopped():
            raise _Stopped
        pause_s = max(self._pause_s, at_least_s)
        self._pause_s = min(max(1.5 * self._pause_s, PAUSE_S_MIN), PAUSE_S_MAX)
        if clock() + pause_s + PAUSE_S_MAX >= self._end and pause_s:
            raise NoAnswerError(
                f"the request timed out and was not executed: {problem}", True, problem=problem
            )
        if pause_s:
            yield pause(pause_s)

    # --- finding the owner

    def view(
        self, nodes: Nodes, limit_s: float | None = None, learns: bool = True, about: Subject = b""
    ) -> Steps[View]:
        """Read a shard's map, and merge it into the client's if `learns`. With `about`, this raises
        MOVED if the shard does not answer, and another one turns out to own that subject."""
        view = yield self.at(
            nodes,
            Question(
                Kind.READ,
                requests.encode_read(False, shards.encode_shards()),
                Kind.READ_REPLY,
                lambda _, body: read_view(body),
                about=about,
            ),
            limit_s,
        )
        if learns:
            self.routes.learn(view)
        return view

    def find_map(self) -> Steps[None]:
        """Read the map from any of the given servers, unless the client has it. The map remains
        None if the cluster is not a shard."""
        if self.routes.map is None:
            try:
                yield from self.view(self.routes.home, about=NO_SHARD)
            except RefusedError as error:
                if not self.routes.should_follow(error):
                    raise

    def owner(self, slot: int) -> Steps[Nodes]:
        """Return the owner by the client's map. If its last call got no answer, it may have been
        removed or restored, so another shard is asked first, unless that call has just done so."""
        routes = self.routes
        if routes.is_needed:
            yield from self.find_map()
        nodes = routes.owner_of(slot)
        if not nodes.is_suspect or routes.map is None:
            return nodes
        nodes.is_suspect = False
        if clock() < nodes.asked_at + ASK_EVERY_S_MAX:
            return nodes
        others = [
            routes.nodes_of(number)
            for number, shard in enumerate(routes.map.shards, 1)
            if not shard.is_removed
        ]
        for other in sorted(others, key=lambda each: each.is_suspect)[:3]:
            if other is not nodes:
                with contextlib.suppress(RaftnetError):
                    yield from self.view(other, min(OTHER_SHARD_S, (self._end - clock()) / 4))
                    break
        return routes.owner_of(slot)

    def locate(self, slot: int, nodes: Nodes) -> Steps[tuple[Nodes, View]]:
        """Return the shard that says that it owns the slot, and its view. Begins at the owner by
        the client's map, or without a map at `nodes`."""
        routes = self.routes
        while True:
            nodes = nodes if routes.map is None else routes.owner_of(slot)
            try:
                view = yield from self.view(nodes, about=slot)
            except RefusedError as error:
                if not _is_rerouted(error):
                    raise
                continue
            if routes.owner_of(slot) is nodes:
                if view.owns(slot):
                    return nodes, view
                yield from self.wait(
                    f"shard {view.number} was restored, and waits for `raftnet shards sync`"
                    if view.is_restored
                    else f"the name is still moving to shard {view.number}; "
                    "`raftnet why` may show the reason",
                    PAUSE_S_MIN,
                )

    def follow(self, subjects: list[Subject], nodes: Nodes) -> Steps[Nodes]:
        """Return the shard that has all subjects, after MOVED from `nodes`. Raises RefusedError if
        the owner of the first one lacks another."""
        yield from self.wait("the name keeps moving between shards")
        nodes, view = yield from self.locate(slot_of(subjects[0]), nodes)
        for subject in subjects:
            if not view.owns(slot_of(subject)):
                raise _spanning(view, subjects[0], subject)
        return nodes

    def follow_session(self, slot: int, nodes: Nodes, exchange: Exchange) -> Steps[Nodes]:
        """Return the shard to which a slot session must send its unanswered frames again."""
        try:
            return (yield from self.follow([slot], nodes))
        except (NoAnswerError, RefusedError) as error:
            if exchange.known:
                raise
            problem = getattr(error, "problem", "")
            raise NoAnswerError(
                f"the request may have been executed (outcome unknown): {problem or error}",
                False,
                exchange.resume,
                problem,
            ) from None

    # --- commands

    def command(
        self, request: Command[Any], refusal: RefusedError | None = None, was_resumed: bool = False
    ) -> Steps[Any]:
        """Execute a command at its shard. `refusal` is the MOVED of the client's home, if the
        command was sent there already."""
        state, nodes = self.caller.client_state, self.routes.home
        if refusal is None and state.resumed:
            nodes = yield from self._home_of(state.resumed[-1].session_id)
            try:
                return (yield self.at(nodes, request))
            except RefusedError as error:
                if error.code != ErrorCode.MOVED:
                    raise
                refusal, was_resumed = error, True
        if was_resumed:
            raise RefusedError(ErrorCode.MOVED, _NOT_RESUMED, status=Status.MOVED)
        return (yield from self.send(request, nodes, refusal))

    def send(
        self,
        request: Command[Any],
        refuser: Nodes | None = None,
        refusal: RefusedError | None = None,
    ) -> Steps[Any]:
        """Execute a command as a new one, possibly after `refuser` has answered MOVED."""
        nodes, subjects = refuser or self.routes.home, subjects_of(request.command[OPERATION_AT:])
        if len(subjects) > 1 and receipts_at(request.command[OPERATION_AT:]):
            return (yield from self._receipts(request, nodes if refusal else None))
        try:
            return (yield from self._send(request, subjects, nodes, refusal))
        except _Stopped:
            return request.read(Status.CANCELLED, b"")

    def _home_of(self, session: bytes) -> Steps[Nodes]:
        """Return the shard that has the session of an earlier request."""
        home, slot, number = self.routes.home, slot_of_session(session), shard_of_session(session)
        if slot is None and not number:
            return home
        yield from self.find_map()
        if self.routes.map is None:
            return home
        if slot is None:
            return self.routes.nodes_of(number)
        return (yield from self.locate(slot, self.routes.owner_of(slot)))[0]

    def _send(
        self, request: Any, subjects: list[Subject], nodes: Nodes, refusal: RefusedError | None
    ) -> Steps[Any]:
        if refusal is None and subjects:
            nodes = yield from self.owner(slot_of(subjects[0]))
        while True:
            if refusal is not None and _is_rerouted(refusal):
                nodes, refusal = self.routes.owner_of(slot_of(subjects[0])), None
            if refusal is None:
                try:
                    return (yield self.at(nodes, request))
                except RefusedError as error:
                    if not self.routes.should_follow(error):
                        raise
                    refusal = error
                    continue
            if not subjects or EVERY_SLOT in subjects or NO_SHARD in subjects:
                raise refusal
            nodes, refusal = (yield from self.follow(subjects, nodes)), None

    def _receipts(self, request: Command[Any], refuser: Nodes | None) -> Steps[Any]:
        """Send each shard its own receipts of an ACK or the like, and join the outcomes."""
        receipts = _receipts_of(request)
        left = {place: slot_of_delivery(delivery) for place, (_, delivery) in enumerate(receipts)}
        outcomes = [0] * len(receipts)
        while left:
            part = list(left)
            try:
                nodes, part = yield from self._next_part(left, refuser)
                refuser = nodes
                found = yield self.at(nodes, _only(request, receipts, part))
            except (RefusedError, NoAnswerError) as error:
                if self.routes.should_follow(error):
                    continue
                if len(left) == len(receipts) and (
                    len(part) == len(left) or getattr(error, "known", True)
                ):
                    raise
                self.caller.newest = None
                raise _partly_settled(error) from error
            refuser = None
            for place, outcome in zip(part, found, strict=True):
                outcomes[place] = outcome
                del left[place]
        return request.read(Status.OK, queueresults.encode_outcomes_result(outcomes))

    def split(self, request: Command[Any]) -> list[Part]:
        """Return a part for each shard that has some of the command's receipts, to be sent at the
        same time. Returns none if one command is enough."""
        if self.caller.client_state.resumed or not receipts_at(request.command[OPERATION_AT:]):
            return []
        receipts = _receipts_of(request)
        places: dict[Nodes, list[int]] = {}
        slots = [slot_of_delivery(delivery) for _, delivery in receipts]
        first = next((slot for slot in slots if slot is not None), FIRST_SHARD)
        for place, slot in enumerate(slots):
            owner = self.routes.owner_of(first if slot is None else slot)
            places.setdefault(owner, []).append(place)
        return [
            Part(some, _only(request, receipts, some))
            for some in places.values()
            if len(places) > 1
        ]

    def join(self, request: Command[Any], parts: list[Part], results: list[Any]) -> Any:
        """Return the result of a split command, given the outcomes or the error of each part."""
        self.caller.newest = None
        errors = [each for each in results if isinstance(each, BaseException)]
        for error in errors:
            if not isinstance(error, RefusedError | NoAnswerError):
                raise error
        if len(errors) == len(parts) and all(getattr(each, "known", True) for each in errors):
            raise errors[0]
        if errors:
            raise _partly_settled(errors[0]) from errors[0]
        found = sorted(
            pair
            for part, outcomes in zip(parts, results, strict=True)
            for pair in zip(part.places, outcomes, strict=True)
        )
        return request.read(
            Status.OK, queueresults.encode_outcomes_result([outcome for _, outcome in found])
        )

    def _next_part(
        self, left: dict[int, int | None], refuser: Nodes | None
    ) -> Steps[tuple[Nodes, list[int]]]:
        """Return the owner of the first receipt, and the places of all receipts that it has."""
        slots = {slot for slot in left.values() if slot is not None}
        first = next((slot for slot in left.values() if slot is not None), FIRST_SHARD)
        if refuser is None:
            nodes = yield from self.owner(first)
            own = {slot for slot in slots if self.routes.owner_of(slot) is nodes}
        else:
            yield from self.wait("the queues keep moving between shards")
            nodes, view = yield from self.locate(first, refuser)
            own = set(filter(view.owns, slots))
        return nodes, [place for place, slot in left.items() if slot is None or slot in own]

    # --- reads

    def question(self, question: Question[Any], refusal: RefusedError | None = None) -> Steps[Any]:
        """Execute a READ at its shard, or a listing at all of them."""
        subjects = subjects_of(question.body[READ_AT:])
        if subjects != [EVERY_SLOT]:
            return self._send(question, subjects, self.routes.home, refusal)
        about = question.about or subject_of_prefix(self.routes.home.grant.prefix)
        return self._listing(question, ALL_SLOTS if about == EVERY_SLOT else 1 << slot_of(about))

    def _listing(self, question: Question[Page], slots: int) -> Steps[Page]:
        """Ask for pages until each of the slots was counted once, and merge them."""

        def read(caller: CallerState, body: bytes) -> Any:
            owned, rest = split_part(body)
            return owned, question.read(caller, rest), caller.read_index

        partial: Any = question._replace(
            body=requests.encode_read(requests.READ_PARTIAL, question.body[1:]), read=read
        )
        while True:
            pages, indexes, left = [], [], slots
            while left:
                slot = left.bit_length() - 1
                nodes = yield from self.owner(slot)
                try:
                    owned, page, index = yield from self._page(
                        nodes, partial._replace(about=slot), slots == ALL_SLOTS
                    )
                except RefusedError as error:
                    if not _is_rerouted(error):
                        raise
                    continue
                if owned & left:
                    pages.append((page, None if not owned & slots & ~left else owned & left))
                    indexes.append(index)
                if not owned >> slot & 1:
                    yield from self.locate(slot, nodes)
                left &= ~owned
            self.caller.read_index = indexes[0]
            more, rows = merge(pages, int.from_bytes(question.body[-4:]))
            if rows or not more:
                return more, rows
            yield from self.wait("names keep moving between shards")

    def _page(self, nodes: Nodes, question: Question[Any], needs_all: bool) -> Steps[Any]:
        """Ask one shard. A listing of all shards waits long only for one that is slow but alive."""
        if not needs_all:
            return (yield self.at(nodes, question))
        try:
            try:
                return (
                    yield self.at(nodes, question, max(LISTING_S, self.timeout_s / _LISTING_PART))
                )
            except NoAnswerError as error:
                if error.problem != NO_ANSWER or clock() >= self._end:
                    raise
            return (yield self.at(nodes, question))
        except NoAnswerError as error:
            problem = f"shard {nodes.shard} does not answer ({error.problem or error})"
            raise NoAnswerError(
                f"the listing needs every shard, but {problem}: retry later, or "
                "use a prefix that includes a slash",
                True,
                problem=problem,
            ) from None


def _receipts_of(request: Command[Any]) -> list[tuple[int, int]]:
    """Return the receipts of a command. One that no shard accepts becomes a stale one."""
    command = request.command[OPERATION_AT:]
    return [
        (message_id, 0 if slot_of_delivery(delivery) == NO_SHARD else delivery)
        for message_id, delivery in queuecommands.take_receipts(command, receipts_at(command))
    ]


def _only(
    request: Command[Any], receipts: list[tuple[int, int]], places: list[int]
) -> Command[Any]:
    """Return the command with only some of its receipts. Its result is their outcomes."""
    command = request.command[OPERATION_AT:]
    return Command(
        encode_counted(
            command[: receipts_at(command)]
            + queuecommands.encode_receipts([receipts[place] for place in places])
        ),
        lambda _, payload: queueresults.decode_outcomes_result(payload),
        request.wait_s,
        resumes=request.resumes,
    )


def _partly_settled(error: BaseException) -> NoAnswerError:
    return NoAnswerError(
        "some of the receipts, which are on several shards, may have been "
        f"settled: repeat the call ({error})",
        False,
        problem=getattr(error, "problem", ""),
    )


def _is_rerouted(error: RefusedError) -> bool:
    """Return whether the MOVED came from the client's own link, which has updated the map."""
    return error.code == ErrorCode.MOVED and REROUTED.text in str(error)


def merge(pages: list[tuple[Page, int | None]], limit: int) -> Page:
    """Return the rows up to the first place at which some page was cut. A page may come with the
    set of slots that count, if its other slots were counted before."""
    rows = sorted(
        row
        for (_, some), slots in pages
        for row in some
        if slots is None or slots >> slot_of(row[0]) & 1
    )
    ends = [(some[-1], len(some)) for (more, some), _ in pages if more and some]
    if ends:
        last, count = min(ends)
        rows = [row for row in rows if row <= last]
        if count == 1 and len(rows) > 1 and rows[-1] is last:
            rows.pop()  # alone on its page, it may only mark where to continue
    return bool(ends) or len(rows) > limit, rows[:limit]


def _shortest(subject: Subject) -> Subject:
    """Return the root of a name, if that is a name in the same slot."""
    root = root_of(subject) if isinstance(subject, bytes) else b""
    return root if root and slot_of(root) == slot_of(subject) else subject


def _spanning(view: View, first: Subject, other: Subject) -> RefusedError:
    """Return the error for a command whose subjects are on two shards."""

    def shown(subject: Subject) -> str:
        return describe_name(subject) if isinstance(subject, bytes) else "the queue of a receipt"

    first, other = _shortest(first), _shortest(other)
    owner = view.map.owner_of(slot_of(other))
    names = [subject for subject in (first, other) if isinstance(subject, bytes)]
    target = view.number if isinstance(other, bytes) else owner
    advice = (
        f"raftnet shards move {name_words(names, f'--to {target}')}"
        if names
        else "use one request for each"
    )
    return RefusedError(
        ErrorCode.MOVED,
        f"{shown(first)} is on shard {view.number} and {shown(other)} on shard {owner}: {advice}",
        status=Status.MOVED,
    )
