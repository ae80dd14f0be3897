"""The data and route for the Workers view: consumers, with the messages that they hold.

The cluster has no register of consumers. It knows a consumer only while that holds a lease or waits
for a message, and between two short jobs it does neither. So a survey of the leases and waits
remembers the consumers of earlier surveys for a while.

All dashboards share one survey. It reads a bounded number of queues, leases and waits from the
leader's own state, which writes no log entry. After a slow survey, the next one starts later.
"""

import asyncio
import codecs
import copy
import time
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple
from weakref import WeakKeyDictionary

from raftnet.client.aio.client import AsyncClient
from raftnet.client.calls.topics import as_text
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.poolfigures import Figures
from raftnet.client.values.receipts import default_consumer
from raftnet.client.values.statuses import is_too_old
from raftnet.errors import RefusedError
from raftnet.report.celerycalls import celery_object
from raftnet.report.jsonforms import Object, printable
from raftnet.report.tasknames import task_object
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import short
from raftnet.web.api.routes import Parameter
from raftnet.web.http.messages import Response
from raftnet.web.page.previews import body_previews
from raftnet.web.page.queues import link_to, name_of, path_of
from raftnet.web.page.routing import page_route, stream_of
from raftnet.web.page.stream import Stream
from raftnet.wire.celeryqueues import is_celery_internal
from raftnet.wire.listings import Listed

QUEUES_MAX = 100  # read by a survey: so many with leases, and so many with waits
READ_MAX = 2_000  # leases that a survey reads, and waits too
_QUEUE_READ_MAX = 1_000  # of one queue: the limit of a listing
CONSUMERS_SHOWN = 100
MESSAGES_SHOWN = 10  # of one consumer, and queues too
BETWEEN_JOBS_S = 10  # an unseen consumer stays busy this long, if its queue is active
REMEMBERED_S = 30
_STUCK_S = 3  # a shorter job without a lease has probably ended since its report
_REMEMBERED_MAX = 10_000  # pairs of a consumer and a queue
_PREVIEW_BYTES = 120
_READ_BYTES = 200  # more than a preview, because Celery's arguments start near byte 100
_FRESH_S = 0.9  # a little less than the time between two requests of a dashboard
_REST = 10  # the pause after a survey, as a multiple of its duration
_REST_MAX_S = 10
_SURVEYS_MAX = 8  # the survey of all queues, and those of searches


class Consumer(NamedTuple):
    """The identity of a row. `kind` is "named", "dequeue" for all waiting dequeues, or "unknown"
    for all waits that an older node only counts."""

    kind: str
    name: bytes = b""


class Held(NamedTuple):
    """A leased message. `since` is in seconds since 1970. An older node reports no `body`."""

    since: float
    id: int
    attempt: int
    queue: bytes
    body: bytes | None = None
    size: int = 0
    task: str = ""  # only if a pool runs the job without a lease
    task_id: str = ""  # only if that job is a task of Celery


@dataclass(slots=True)
class Activity:
    """A consumer's leases and waits in one queue, at the time `seen`. `is_served` means that the
    queue delivers at least one message per second for each waiting consumer. As those take turns,
    all of them are at work."""

    seen: float
    held: list[Held] = field(default_factory=list)
    waits: int = 0
    is_served: bool = False


Activities = dict[Consumer, dict[bytes, Activity]]
Reading = tuple[list[tuple[Consumer, Held]], Counter[Consumer]]  # a queue's leases and waits


class Survey:
    """The consumers of the queues whose names contain `part`."""

    def __init__(self, part: str = "") -> None:
        self.time = 0.0
        self.consumers: Activities = {}
        # Deliveries per second, by queue: at this moment, and the averages that the view shows.
        self.rates: dict[bytes, float] = {}
        self.steady_rates: dict[bytes, float] = {}
        self.paused: set[bytes] = set()
        self.left_out = {"leased": 0, "waiting": 0}
        self.is_old = False  # the cluster has older nodes
        self._part = part
        self._last_seen: dict[bytes, float] = {}  # when each queue last had a consumer
        self._lock = asyncio.Lock()
        self._fresh_until = -inf

    async def refresh(self, stream: Stream, client: AsyncClient) -> None:
        """Read the leases and waits, unless that was done a moment ago."""
        async with self._lock:
            if time.monotonic() >= self._fresh_until:
                leader = await stream.leader()
                began = time.monotonic()
                await self._read(stream, client, leader)
                now = time.monotonic()
                self._fresh_until = max(
                    began + _FRESH_S, now + min(_REST * (now - began), _REST_MAX_S)
                )

    async def _read(self, stream: Stream, client: AsyncClient, leader: str) -> None:
        pages = await asyncio.gather(
            *(stream.observer.queues(QUEUES_MAX, order, part=self._part) for order in self.left_out)
        )
        counted = {
            name_of(queue): queue
            for page in pages
            for queue in page["queues"]
            if not is_celery_internal(name_of(queue))
        }
        rates = _delivery_rates(counted, "momentary_rates")
        known = {name for queues in self.consumers.values() for name in queues}
        # The counts are up to a second old, so both kinds of request go to every active queue.
        active = {
            name: queue
            for name, queue in counted.items()
            if queue["leased"] or queue["waiting"] or rates[name] or name in known
        }
        is_old = bool(active) and await _is_old(client, next(iter(active)), leader)
        limits = {
            column: shares({name: queue[column] or 0 for name, queue in active.items()})
            for column in self.left_out
        }
        now = time.time()
        found = await asyncio.gather(
            *(
                _read_old(
                    stream, client, leader, name, limits["leased"][name], queue["waiting"] or 0
                )
                if is_old
                else _read_queue(
                    client, leader, name, limits["leased"][name], limits["waiting"][name]
                )
                for name, queue in active.items()
            )
        )
        self.rates, self.is_old = rates, is_old
        self.steady_rates = _delivery_rates(counted, "rates")
        self.paused = {name for name, queue in counted.items() if queue["paused"]}
        readings = dict(zip(active, found, strict=True))
        if stream.report and stream.report.look.figures:
            _add_running(readings, stream.report.look.figures, now)
        self.note(now, readings)
        for column, page in zip(self.left_out, pages, strict=True):
            total = page["all_queues"].get(column) or 0
            read = sum(
                min(queue[column] or 0, limits[column][name]) for name, queue in active.items()
            )
            is_cut = any(
                (queue[column] or 0) > limits[column][name] for name, queue in active.items()
            )
            has_more = len(page["queues"]) == QUEUES_MAX and page["queues"][-1][column]
            self.left_out[column] = max(0, total - read) if is_cut or has_more else 0

    def note(self, now: float, queues: dict[bytes, Reading]) -> None:
        """Replace the activities by each queue's current leases and waits. Named consumers that
        were seen recently are kept, without their messages."""
        found: Activities = defaultdict(lambda: defaultdict(lambda: Activity(now)))
        for queue, (leases, waits) in queues.items():
            for consumer, held in leases:
                found[consumer][queue].held.append(held)
            waiting = sum(1 if each.kind == "named" else count for each, count in waits.items())
            for consumer, count in waits.items():
                found[consumer][queue].waits = count
                found[consumer][queue].is_served = self.rates.get(queue, 0) >= waiting
        earlier = [
            (activity.seen, consumer, queue)
            for consumer, each in self.consumers.items()
            for queue, activity in each.items()
            if consumer.kind == "named" and now - activity.seen <= REMEMBERED_S
        ]
        for seen, consumer, queue in sorted(earlier, reverse=True)[:_REMEMBERED_MAX]:
            found[consumer].setdefault(queue, Activity(seen))
        self.time, self.consumers = now, dict(found)
        self._last_seen = {
            queue: seen
            for seen, queue in sorted(
                (activity.seen, queue)
                for each in found.values()
                for queue, activity in each.items()
            )
        }

    def state(self, consumer: Consumer) -> str:
        """Return "busy", "idle", or "absent" for a consumer that neither works nor waits."""
        queues = self.consumers[consumer]
        if any(each.held or each.is_served for each in queues.values()):
            return "busy"
        if any(each.waits for each in queues.values()):
            return "idle"
        # An active queue's deliveries go to the consumers that were seen there last.
        return (
            "busy"
            if any(
                self.rates.get(queue) and self._last_seen[queue] - each.seen <= BETWEEN_JOBS_S
                for queue, each in queues.items()
            )
            else "absent"
        )

    def merged(self, wider: "Survey") -> "Survey":
        """Return a copy that also has the consumers and queues of a wider survey."""
        both = copy.copy(self)
        both.rates, both._last_seen = wider.rates | self.rates, wider._last_seen | self._last_seen
        both.steady_rates = wider.steady_rates | self.steady_rates
        both.paused = wider.paused | self.paused
        both.consumers = wider.consumers | {
            consumer: wider.consumers.get(consumer, {}) | queues
            for consumer, queues in self.consumers.items()
        }
        return both


def _delivery_rates(queues: dict[bytes, Object], field: str) -> dict[bytes, float]:
    return {name: queue[field]["delivered"] or 0 for name, queue in queues.items()}


def _add_running(readings: dict[bytes, Reading], figures: Figures, now: float) -> None:
    """Add the jobs that keep a worker busy without a lease: those that were purged, and the tasks
    that Celery acknowledges at their start."""
    known = {(consumer, each.id) for leases, _ in readings.values() for consumer, each in leases}
    for name, pool, _ in figures.records:
        queue, consumer = to_bytes(name), Consumer("named", pool.name.encode())
        for job in pool.running:
            if (consumer, job.id) not in known and (job.seconds > _STUCK_S or job.state == "lost"):
                held = Held(
                    now - job.seconds,
                    job.id,
                    job.attempt,
                    queue,
                    task=job.task,
                    task_id=job.task_id,
                )
                readings.setdefault(queue, ([], Counter()))[0].append((consumer, held))


def shares(counts: dict[bytes, int]) -> dict[bytes, int]:
    """Divide READ_MAX among the queues. Those that need less than an equal share leave the rest to
    the others, but keep room for more than they had when they were counted."""
    left, found = READ_MAX, {}
    for place, name in enumerate(sorted(counts, key=counts.__getitem__)):
        share = min(left // (len(counts) - place), _QUEUE_READ_MAX)
        found[name] = max(1, min(2 * counts[name] + 10, share))
        left -= found[name]
    return found


async def _is_old(client: AsyncClient, queue: bytes, leader: str) -> bool:
    try:
        await client.queue(as_text(queue)).waiters(1, leader)
    except RefusedError as error:
        if not is_too_old(error):
            raise
        return True
    return False


async def _read_queue(
    client: AsyncClient, leader: str, name: bytes, leases_max: int, waits_max: int
) -> Reading:
    queue = client.queue(as_text(name))
    (now_ms, leased), waiters = await asyncio.gather(
        queue.inspect(leases_max, leader, state="leased", preview=_READ_BYTES, requests_max=1),
        queue.waiters(waits_max, leader),
    )
    start = time.time() - now_ms / 1000
    shown, hidden = _split_shown(leased)
    leased = await body_previews(queue, leader, shown, _PREVIEW_BYTES) + hidden
    return (
        [
            (
                Consumer("named", each.consumer),
                Held(
                    start + each.taken_ms / 1000,
                    each.id,
                    each.deliveries,
                    name,
                    each.message,
                    each.size,
                ),
            )
            for each in leased
        ],
        Counter(
            Consumer("named" if each.lease_ms else "dequeue", each.consumer) for each in waiters
        ),
    )


def _split_shown(leased: list[Listed]) -> tuple[list[Listed], list[Listed]]:
    """Return the oldest leases of each consumer, which its row may show, and the other leases."""
    shown: list[Listed] = []
    hidden: list[Listed] = []
    counts: Counter[bytes] = Counter()
    for each in sorted(leased, key=lambda each: (each.taken_ms, each.id)):
        counts[each.consumer] += 1
        (shown if counts[each.consumer] <= MESSAGES_SHOWN else hidden).append(each)
    return shown, hidden


async def _read_old(
    stream: Stream, client: AsyncClient, leader: str, name: bytes, leases_max: int, waiting: int
) -> Reading:
    """Read a queue without the operations that older nodes lack."""
    now_ms, leases = await client.queue(as_text(name)).leases(leases_max, leader)
    start, report = time.time() - now_ms / 1000, stream.report
    if report and report.leader and (told_ms := report.leader.numbers.get("replicated_ms")):
        start = min(start, report.moment.time - told_ms / 1000)  # now_ms is of the last entry
    return (
        [
            (
                Consumer("named", each.consumer),
                Held(start + each.taken_ms / 1000, each.id, each.deliveries, name),
            )
            for each in leases
        ],
        +Counter({Consumer("unknown"): waiting}),
    )


# --- the response


def workers_object(survey: Survey, find: str) -> Object:
    """Return the consumers whose name, or one of whose queues, contains `find`. If there are too
    many, those that have held a message longest are returned."""
    find = find.casefold()
    found = []
    counts: Counter[str] = Counter()
    for consumer, queues in survey.consumers.items():
        if find not in printable(consumer.name).casefold():
            queues = {
                name: each for name, each in queues.items() if find in printable(name).casefold()
            }
        if queues:
            state = survey.state(consumer)
            held = sorted(message for each in queues.values() for message in each.held)
            found.append((held[0].since if held else inf, state, consumer, queues, held))
            counts[state] += (
                1 if consumer.kind == "named" else sum(each.waits for each in queues.values())
            )
            counts["held"] += len(held)
    first = sorted(found, key=lambda each: (each[0], each[1] == "absent", *each[1:3]))
    return {
        "time": survey.time,
        "count": len(found),
        "left_out": survey.left_out,
        "old": survey.is_old,
        "consumers": [
            _row(survey, *each[1:])
            for each in sorted(first[:CONSUMERS_SHOWN], key=lambda each: each[2])
        ],
    } | {name: counts[name] for name in ("busy", "idle", "held")}


def _row(
    survey: Survey, state: str, consumer: Consumer, queues: dict[bytes, Activity], held: list[Held]
) -> Object:
    first = sorted(queues, key=lambda name: (not queues[name].held, name))[:MESSAGES_SHOWN]
    return {
        "key": f"{consumer.kind}/{path_of(consumer.name)}",
        "name": printable(consumer.name),
        # HTTP clients that give no name get the name of this process.
        "kind": "http" if consumer.name == default_consumer().encode() else consumer.kind,
        "state": state,
        "seen": max(each.seen for each in queues.values()),
        "waits": sum(each.waits for each in queues.values()),
        "queue_count": len(queues),
        "held": len(held),
        "queues": [
            link_to(name)
            | {"rate": survey.steady_rates.get(name, 0), "paused": name in survey.paused}
            for name in sorted(first)
        ],
        "messages": [
            {
                "id": each.id,
                "attempt": each.attempt,
                "since": round(each.since, 1),
                "queue": link_to(each.queue),
                "text": _preview(each),
            }
            | ({"task": each.task} if each.task else task_object(each.body or b""))
            | ({"task_id": each.task_id} if each.task_id else {})
            | celery_object(each.body or b"")
            for each in held[:MESSAGES_SHOWN]
        ],
    }


def _preview(held: Held) -> str | None:
    if held.body is None:
        return None
    start = held.body[:_PREVIEW_BYTES]
    if len(start) == held.size:
        return printable(start)
    return codecs.getincrementaldecoder("utf-8")("backslashreplace").decode(start) + "…"


_SURVEYS: WeakKeyDictionary[Stream, dict[str, Survey]] = WeakKeyDictionary()


async def _survey(stream: Stream, client: AsyncClient, part: str) -> Survey:
    surveys = _SURVEYS.setdefault(stream, {})
    survey = surveys.pop(part) if part in surveys else Survey(part)
    surveys[part] = survey  # the most recently used is last
    if len(surveys) > _SURVEYS_MAX:
        del surveys[next(iter(surveys))]
    await survey.refresh(stream, client)
    return survey


async def list_workers(stream: Stream, client: AsyncClient, find: str) -> Object:
    """Return the view's data. If the survey of all queues had to leave some out, a search for a
    queue gets a survey of its own."""
    survey = await _survey(stream, client, "")
    if find and any(survey.left_out.values()):
        narrow = await _survey(stream, client, find)
        if narrow.consumers:
            survey = narrow.merged(survey)
    return workers_object(survey, find)


async def get_workers(call: Call) -> Response:
    """Return the consumers, and the messages that they hold."""
    return answers.document(
        await list_workers(stream_of(call), call.client, as_text(call.given.get("find", b"")))
    )


ROUTES = (
    page_route(
        "/page/workers",
        get_workers,
        Parameter("find", short, "only consumers whose name or queue contains this text"),
    ),
)
