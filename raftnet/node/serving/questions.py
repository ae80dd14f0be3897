"""Questions: clients ask for STATISTICS or a SURVEY, and any node answers from its own state.

Rules: a turn answers for a limited time. Numbers alone are told at once. Queues are looked at some
at a time, for one question after the other (queuepages.py), and not while another thread uses the
machine. More questions than a few are refused: whoever shows numbers asks again after the answer.
"""

from collections import deque
from collections.abc import Callable, Iterator

from raftnet.errors import ErrorCode, MalformedError
from raftnet.node.auth.rights import ForbiddenError, Rights
from raftnet.node.serving.figures import Figures
from raftnet.node.serving.gateway import Gateway
from raftnet.node.serving.largestkeys import LargestKeys
from raftnet.node.serving.queuepages import QueuePage
from raftnet.node.serving.surveys import PoolFinder, Scan, largest_groups
from raftnet.node.state import NodeState
from raftnet.wire.frames import Kind
from raftnet.wire.statistics import (
    NUMBERS,
    QUEUE_COLUMNS,
    Table,
    decode_statistics,
    encode_statistics_reply,
)
from raftnet.wire.surveys import Subject, decode_survey

_SURVEYS_MAX = 32


class Questions:
    """Those for one node's statistics. `clock`: see Replica."""

    def __init__(
        self, state: NodeState, gateway: Gateway, figures: Figures, clock: Callable[[], float]
    ):
        self._state = state
        self._gateway = gateway
        self._figures = figures
        self._clock = clock
        self._slice_s = state.config.gateway.reads_slice_ms / 1000
        self._short: deque[tuple[object, int]] = deque()  # client, request id
        self._pages: deque[tuple[object, int, QueuePage]] = deque()
        self._surveys: deque[tuple[object, int, object, Scan]] = deque()  # with their machine
        self._keys, self._pools = LargestKeys(), PoolFinder()
        self._scan: tuple[object, Iterator[bool]] | None = None  # a page and machine; its steps

    @property
    def can_go_on(self) -> bool:
        """Whether the next turn has something to do."""
        return bool(
            self._short or (self._pages or self._surveys) and not self._state.machine.is_lent
        )

    @property
    def is_waited_for(self) -> bool:
        """Whether somebody has no answer yet."""
        return bool(self._short or self._pages or self._surveys)

    def asked(self, client: object, request_id: int, body: bytes) -> None:
        """A STATISTICS."""
        state, config = self._state, self._state.config.gateway
        try:
            page = decode_statistics(body)
            if page.order and page.order not in QUEUE_COLUMNS:
                raise MalformedError(
                    f"cannot sort queues by {page.order[:50]!r}: use one of name, "
                    f"{', '.join(QUEUE_COLUMNS)}"
                )
        except MalformedError as error:
            state.refuse(client, request_id, ErrorCode.BAD_REQUEST, str(error))
            return
        if len(self._short) + len(self._pages) >= config.statistics_waiting_max:
            state.refuse(
                client,
                request_id,
                ErrorCode.BUSY,
                "too many statistics requests are "
                "waiting: retry later, and wait for each reply before sending the next "
                "request",
            )
        elif page.limit:
            limit = min(page.limit, config.statistics_queues_max)
            self._pages.append((client, request_id, QueuePage(page, limit, state.replicated_ms)))
        else:
            self._short.append((client, request_id))
        self._gateway.has_more = True

    def survey(self, client: object, request_id: int, body: bytes, rights: Rights | None) -> None:
        """Start the scan for a SURVEY."""
        state, machine = self._state, self._state.machine
        try:
            subject, queue = decode_survey(body)
            if subject not in tuple(Subject):
                raise MalformedError(f"unknown subject {subject} of a SURVEY: upgrade this node")
            if rights is not None:
                rights.check_survey(queue)
        except (MalformedError, ForbiddenError) as error:
            code = ErrorCode.FORBIDDEN if type(error) is ForbiddenError else ErrorCode.BAD_REQUEST
            return state.refuse(client, request_id, code, str(error))
        if len(self._surveys) >= _SURVEYS_MAX:
            return state.refuse(
                client, request_id, ErrorCode.BUSY, "too many surveys are in progress: retry later"
            )
        scan = (
            largest_groups(machine, queue)
            if subject == Subject.GROUPS
            else self._pools.scan(
                machine, queue, rights.prefix if rights else b"", state.replicated_ms
            )
        )
        self._surveys.append((client, request_id, machine, scan))
        self._gateway.has_more = True

    def _continue_survey(self, until: float) -> None:
        """Surveys take turns, so that a long one does not hold up the others."""
        client, request_id, machine, scan = asked = self._surveys.popleft()
        if machine is not self._state.machine:
            return self._state.refuse(
                client, request_id, ErrorCode.BUSY, "the node has just loaded a snapshot: retry"
            )
        try:
            next(scan)
            while self._clock() <= until:
                next(scan)
            self._surveys.append(asked)
        except StopIteration as end:
            told = self._figures.statistics([])  # a token with a prefix may not see the rest
            is_full = told.numbers["memory_full"] or told.numbers["disk_nearly_full"]
            told.tables = [Table(NUMBERS, ("value",), [(b"full", (is_full,))]), *end.value]
            self._state.answer(
                client, request_id, Kind.STATISTICS_REPLY, encode_statistics_reply(told)
            )

    def go_on(self) -> None:
        """Once a turn, while somebody waits."""
        clock, machine = self._clock, self._state.machine
        until = clock() + self._slice_s
        while self._short:
            self._answer(*self._short.popleft(), [])
            if clock() > until:
                break
        if self._surveys and not machine.is_lent:
            self._continue_survey(until - self._slice_s / 2)
        if not self._pages or machine.is_lent:
            return
        client, request_id, page = self._pages[0]
        while page.go_on(machine):
            if clock() > until:
                return
        if page.is_whole:
            if self._scan is None or self._scan[0] != (page, machine):
                self._scan = (
                    (page, machine),
                    self._keys.refresh(machine.executor.kv, self._state.now_ms),
                )
            if any(clock() > until for _ in self._scan[1]):
                return
        self._pages.popleft()
        self._scan = None
        self._answer(client, request_id, page.tables(machine) + self._keys.tables * page.is_whole)

    def _answer(self, client: object, request_id: int, queues: list[Table]) -> None:
        statistics = self._figures.statistics([*queues, *self._state.schedule_tables])
        self._state.answer(
            client, request_id, Kind.STATISTICS_REPLY, encode_statistics_reply(statistics)
        )

    def forget(self, client: object) -> None:
        """Its connection is closed: nobody hears the answers."""
        if self._pages:
            self._pages = deque([asked for asked in self._pages if asked[0] != client])
        if self._surveys:
            self._surveys = deque([asked for asked in self._surveys if asked[0] != client])
