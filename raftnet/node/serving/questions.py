"""Questions: clients ask for STATISTICS or a SURVEY, and any node answers from its own state.

STATISTICS returns the node's numbers, and optionally a *page* of the list of queues. A SURVEY asks
for the worker pools, or for the largest groups of a queue.

Each turn of the event loop spends a limited time on answers. A request for the node's numbers alone
is answered at once. A page or a survey needs a *scan* of the state machine. Scans run in steps, and
pause while the machine is *lent*, that is, in use by another thread. If more than a few requests
are waiting, further ones are refused: a program that shows statistics should ask again only after
the answer.
"""

from collections import deque
from collections.abc import Callable, Iterator

from raftnet.errors import ErrorCode, MalformedError
from raftnet.machine.machine import Machine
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
    """Answers one node's STATISTICS and SURVEY requests.

    `clock` returns seconds. `until` is a time by that clock at which this turn's work must end.
    """

    def __init__(
        self, state: NodeState, gateway: Gateway, figures: Figures, clock: Callable[[], float]
    ):
        self._state = state
        self._gateway = gateway
        self._figures = figures  # collects the node's numbers
        self._clock = clock
        self._slice_s = state.config.gateway.reads_slice_ms / 1000  # one turn's time for answers
        # The waiting requests. Each item begins with the client and the request id.
        self._number_requests: deque[tuple[object, int]] = deque()
        self._pages: deque[tuple[object, int, QueuePage]] = deque()
        # A survey records the machine that it scans, to notice if a snapshot replaces that machine.
        self._surveys: deque[tuple[object, int, object, Scan]] = deque()
        # The reply with the first page of all queues also says which keys use the most memory.
        self._largest_keys = LargestKeys()
        self._pools = PoolFinder()
        # The running scan of the keys: the (page, machine) that it is for, and its steps.
        self._key_scan: tuple[object, Iterator[bool]] | None = None

    @property
    def can_go_on(self) -> bool:
        """Whether the next turn has something to do."""
        if self._number_requests:  # these are answered in the next turn, and need no scan
            return True
        if self._pages or self._surveys:
            return not self._state.machine.is_lent
        return False

    @property
    def is_waited_for(self) -> bool:
        """Whether any request is still unanswered."""
        return bool(self._number_requests or self._pages or self._surveys)

    def asked(self, client: object, request_id: int, body: bytes) -> None:
        """Accept a STATISTICS request, which `go_on` will answer, or refuse it."""
        state = self._state
        config = state.config.gateway
        try:
            query = decode_statistics(body)
            if query.order and query.order not in QUEUE_COLUMNS:  # "" means by name
                raise MalformedError(
                    f"cannot sort queues by {query.order[:50]!r}: use one of name, "
                    f"{', '.join(QUEUE_COLUMNS)}"
                )
        except MalformedError as error:
            state.refuse(client, request_id, ErrorCode.BAD_REQUEST, str(error))
            return
        if len(self._number_requests) + len(self._pages) >= config.statistics_waiting_max:
            state.refuse(
                client,
                request_id,
                ErrorCode.BUSY,
                "too many statistics requests are "
                "waiting: retry later, and wait for each reply before sending the next "
                "request",
            )
        elif query.limit:  # the request asks for a page of the list of queues
            limit = min(query.limit, config.statistics_queues_max)
            self._pages.append((client, request_id, QueuePage(query, limit, state.replicated_ms)))
        else:
            self._number_requests.append((client, request_id))
        self._gateway.has_more = True  # tells the event loop that work is waiting

    def survey(self, client: object, request_id: int, body: bytes, rights: Rights | None) -> None:
        """Start the scan for a SURVEY, or refuse it. `rights` is None if everything is allowed."""
        state = self._state
        machine = state.machine
        try:
            subject, queue = decode_survey(body)
            if subject not in tuple(Subject):
                raise MalformedError(f"unknown subject {subject} of a SURVEY: upgrade this node")
            if rights is not None:
                rights.check_survey(queue)
        except ForbiddenError as error:
            state.refuse(client, request_id, ErrorCode.FORBIDDEN, str(error))
            return
        except MalformedError as error:
            state.refuse(client, request_id, ErrorCode.BAD_REQUEST, str(error))
            return
        if len(self._surveys) >= _SURVEYS_MAX:
            state.refuse(
                client, request_id, ErrorCode.BUSY, "too many surveys are in progress: retry later"
            )
            return

        if subject == Subject.GROUPS:
            scan = largest_groups(machine, queue)
        else:
            prefix = rights.prefix if rights else b""
            scan = self._pools.scan(machine, queue, prefix, state.replicated_ms)
        self._surveys.append((client, request_id, machine, scan))
        self._gateway.has_more = True  # tells the event loop that work is waiting

    def _continue_survey(self, until: float) -> None:
        """Run the next survey until the clock reaches `until`, and answer it if it finishes.

        Surveys take turns, so that a long one does not hold up the others.
        """
        survey = self._surveys.popleft()
        client, request_id, machine, scan = survey
        if machine is not self._state.machine:  # a snapshot has replaced the scanned machine
            self._state.refuse(
                client, request_id, ErrorCode.BUSY, "the node has just loaded a snapshot: retry"
            )
            return
        try:
            next(scan)
            while self._clock() <= until:
                next(scan)
            self._surveys.append(survey)
        except StopIteration as finished:  # its value is the scan's tables
            # The reply has the format of the statistics. A token with a prefix must not see those,
            # so replace all their tables, including the one behind `reply.numbers`. Only the fact
            # whether the node is full remains.
            reply = self._figures.statistics(queues=[])
            is_full = reply.numbers["memory_full"] or reply.numbers["disk_nearly_full"]
            reply.tables = [Table(NUMBERS, ("value",), [(b"full", (is_full,))]), *finished.value]
            self._state.answer(
                client, request_id, Kind.STATISTICS_REPLY, encode_statistics_reply(reply)
            )

    def go_on(self) -> None:
        """Work on the waiting requests for one time slice. Called once a turn while any waits."""
        clock = self._clock
        machine = self._state.machine
        until = clock() + self._slice_s
        while self._number_requests:
            client, request_id = self._number_requests.popleft()
            self._answer(client, request_id, page_tables=[])
            if clock() > until:
                break
        if self._surveys and not machine.is_lent:
            self._continue_survey(until - self._slice_s / 2)  # leave half of the slice for pages

        if not self._pages or machine.is_lent:
            return
        client, request_id, page = self._pages[0]  # pages are scanned one after the other
        while page.go_on(machine):  # True while queues are left to visit
            if clock() > until:
                return
        wants_keys = page.is_whole  # only the first page of an unfiltered list reports keys
        if wants_keys:
            is_finished = self._scan_keys(page, machine, until)
            if not is_finished:
                return
        self._pages.popleft()
        self._key_scan = None
        tables = page.tables(machine)
        if wants_keys:
            tables += self._largest_keys.tables
        self._answer(client, request_id, tables)

    def _scan_keys(self, page: QueuePage, machine: Machine, until: float) -> bool:
        """Continue to estimate which keys use the most memory, and return whether that is done.

        The result is sent in the same reply as `page`.
        """
        # `_key_scan` is (owner, steps). Start again if the page or the machine is another one.
        owner = (page, machine)
        if self._key_scan is None or self._key_scan[0] != owner:
            generator = self._largest_keys.refresh(machine.executor.kv, self._state.now_ms)
            self._key_scan = owner, generator
        _, steps = self._key_scan
        for _ in steps:  # each iteration does a slice of the work
            if self._clock() > until:
                return False
        return True

    def _answer(self, client: object, request_id: int, page_tables: list[Table]) -> None:
        """Send the node's statistics, and the tables of a page of queues if one was requested."""
        statistics = self._figures.statistics([*page_tables, *self._state.schedule_tables])
        self._state.answer(
            client, request_id, Kind.STATISTICS_REPLY, encode_statistics_reply(statistics)
        )

    def forget(self, client: object) -> None:
        """Drop the scans of a client whose connection is closed."""
        # Each request begins with its client.
        if self._pages:
            self._pages = deque([request for request in self._pages if request[0] != client])
        if self._surveys:
            self._surveys = deque([request for request in self._surveys if request[0] != client])
