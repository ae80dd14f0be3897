"""Lists the messages of one queue as the lines of an export, in the order of their import.

The listing takes several requests, and messages change their state meanwhile: even in a paused
queue, leases and delays end. So the states are read in the order in which messages pass through
them, and a message that is met again is skipped:

1. Leased messages, which come back as ready, and those that wait for a retry. They were at the head
   of the queue, and hold up their groups.
2. Messages with an initial delay. They join their groups last, so their lines are written last.
3. Ready messages.
4. Messages that wait *behind* others of their group.
"""

import tempfile
from collections.abc import Callable, Iterator
from itertools import batched

from raftnet.cli.exports.jobstate import JobState
from raftnet.cli.exports.records import Lines
from raftnet.client.calls.operation import read
from raftnet.client.calls.redriving import IN_EVERY_CALL
from raftnet.client.client import Client
from raftnet.client.internal.running import perform
from raftnet.limits import MIB, MachineConfig, WireConfig
from raftnet.wire import listings
from raftnet.wire.celeryqueues import without_cluster_time
from raftnet.wire.listings import REASON_WORDS, START, Counts, Listed, Page, PlainPage, Query, State
from raftnet.wire.restores import RestoreOptions

_LIMITS = MachineConfig()
_PAGE_MESSAGES = _LIMITS.shown_count_max
_MESSAGE_BYTES_MAX = WireConfig().message_bytes_max
_REMEMBERED_MAX = 250_000  # ids of leased and delayed messages; the first are due first
_POSTPONED_BYTES_MAX = 8 * MIB  # in memory; the rest goes to a temporary file
_POSTPONED_BATCH = 16  # lines, each of which may have megabytes


class Backlog:
    """The messages of one queue. With `origins`, only the dead letters of those queues count.

    `name_left_out` gets the id of each message that cannot be exported, and the reason.
    """

    def __init__(
        self,
        client: Client,
        queue: bytes,
        origins: frozenset[bytes] | None,
        lines: Lines,
        job_state: JobState,
        name_left_out: Callable[[int, str], None],
    ) -> None:
        self.has_changed = False  # valid when `batches` has ended
        self._client = client
        self._queue = queue
        self._origins = origins
        self._lines = lines
        self._job_state = job_state
        self._name_left_out = name_left_out
        self._counts: Counts | None = None  # of the newest page
        self._listed_count = 0
        self._met_ids: set[int] = set()

    def batches(self) -> Iterator[list[str]]:
        """Yield the line of each message, in batches."""
        yield from self._in_state(State.LEASED)
        yield from self._in_state(State.RETRYING)
        with tempfile.SpooledTemporaryFile(_POSTPONED_BYTES_MAX) as postponed:
            for lines in self._in_state(State.SCHEDULED):
                postponed.write("".join(lines).encode())
            yield from self._in_state(State.READY)
            yield from self._in_state(State.BEHIND)
            postponed.seek(0)
            for batch in batched(postponed, _POSTPONED_BATCH):
                yield [line.decode() for line in batch]
        assert self._counts is not None
        self.has_changed |= self._listed_count != sum(self._counts)

    def _in_state(self, state: State) -> Iterator[list[str]]:
        if self._counts is not None and not self._counts.of(state):
            return
        query = Query(self._queue, state, events_max=1, limit=_PAGE_MESSAGES)
        while True:
            page = self._read_page(query)
            self.has_changed |= self._counts not in (None, page.counts)
            self._counts = page.counts
            if isinstance(page, PlainPage):
                self._listed_count += len(page.ids)
                yield self._lines.of_messages(RestoreOptions(self._queue), page.ids, page.bodies)
            else:
                yield self._lines_of(page)
            if page.following == START:
                return
            query = query._replace(after=page.following)

    def _read_page(self, query: Query) -> Page | PlainPage:
        """Read a page. It is a PlainPage if its messages need no further look."""

        def decode(_status: int, payload: bytes) -> Page | PlainPage:
            if query.states == State.READY and not self._origins and IN_EVERY_CALL not in payload:
                page = listings.decode_plain_page(payload)
                if page is not None and self._met_ids.isdisjoint(page.ids):
                    return page
            return listings.decode_page(payload)

        return perform(self._client, lambda _: read(listings.encode_list_messages(query), decode))

    def _lines_of(self, page: Page) -> list[str]:
        messages = [message for message in page.messages if message.id not in self._met_ids]
        self._listed_count += len(messages)
        if len(self._met_ids) < _REMEMBERED_MAX:
            self._met_ids.update(
                each.id for each in messages if each.state in ("leased", "delayed")
            )
        if self._origins:
            messages = [message for message in messages if message.origin in self._origins]

        reasons = self._job_state.left_out(self._queue, messages)
        lines = []
        for message in messages:
            if message.id in reasons:
                self._name_left_out(message.id, reasons[message.id])
                continue
            options = _options_of(self._queue, message, page.now_ms)
            body = without_cluster_time(message.message)
            if len(body) > _MESSAGE_BYTES_MAX:
                body = message.message
            lines += self._lines.of_messages(options, [message.id], [body])
        return lines


def _options_of(queue: bytes, message: Listed, now_ms: int) -> RestoreOptions:
    """Return the state of a message, with times that start at the cluster time `now_ms`."""
    delay_ms = 0
    if message.state == "delayed":
        delay_ms = min(max(message.due_ms - now_ms, 0), _LIMITS.delay_ms_max)
    ttl_ms = 0
    if message.expires_ms:  # as in an enqueue, it starts when the delay ends
        ttl_ms = min(max(message.expires_ms - now_ms - delay_ms, 1), _LIMITS.ttl_ms_max)
    reason = b""
    if message.origin and message.history:
        event = message.history[-1]
        reason = event.text or REASON_WORDS.get(event.reason, b"")
    was_delivered = message.deliveries or message.history or message.retrying
    return RestoreOptions(
        queue,
        message.origin,
        reason,
        message.group,
        bool(was_delivered and not message.origin),
        message.priority,
        delay_ms,
        ttl_ms,
        message.keep_ms,
    )
