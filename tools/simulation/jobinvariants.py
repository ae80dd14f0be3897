"""The invariants of groups, limits, topics and results. Schedules are in tickinvariants.py,
cancel and promote in messageinvariants.py, and batches and late receipts in receiveinvariants.py.

A real Machine applies each committed entry. Its replies and contents are then checked against the
promises to users, without the reference model, so a mistake that both share is still found. Equal
digests show that the nodes did the same as this machine.
"""

from collections import Counter, defaultdict
from itertools import product

from raftnet.machine.contents.settings import Settings, defaults_of
from raftnet.machine.machine import Applied, Machine
from raftnet.raft.entry import Entry, EntryKind
from raftnet.wire import commands, jobs, queuecommands, queueresults, restores, schedules, topics
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Event
from raftnet.wire.watches import EventType
from tools.simulation.calendars import SimulatedCalendar
from tools.simulation.messageinvariants import MessageInvariants
from tools.simulation.observations import (
    BEHIND,
    DELAYED,
    LEASED,
    Executed,
    Held,
    Requests,
    held_by,
)
from tools.simulation.promises import InvariantError
from tools.simulation.receiveinvariants import ReceiveInvariants, batched
from tools.simulation.tickinvariants import TickInvariants

# The counters in `JobInvariants.used`, one for each feature.
TURNS, LIMITED, OUTCOMES, COPIES, TICKS = FEATURES = (
    "turns in groups",
    "limited deliveries",
    "job outcomes",
    "topic copies",
    "ticks",
)
_DAY_MS = 86_400_000
_EARLY_MS = 100

Group = tuple[bytes, bytes]  # queue, group


class JobInvariants:
    """The checker of one log. Its machine must be new."""

    def __init__(self, machine: Machine) -> None:
        self.used: Counter[str] = Counter()
        self.ticks = TickInvariants()
        self.machine = machine
        self._messages = MessageInvariants(machine, self.used)
        self._receives = ReceiveInvariants(machine, self.used)
        self._requests = Requests()
        self._next_id = 1  # ids from this one on are new
        self._delivered: set[tuple[bytes, int]] = set()  # queue, id
        self._inside: dict[Group, set[int]] = {}
        # The messages that have joined and were not delivered yet, in order. A message that has
        # left and come back has another history.
        self._lines: dict[Group, list[tuple[int, tuple[Event, ...]]]] = {}
        self._rated_ms: dict[bytes, list[int]] = {}  # deliveries under the current rate
        self._rated_queue: dict[int, bytes] = {}  # of those deliveries, by message id
        self._last_delivery_ms: dict[bytes, int] = {}
        self._subscribers: dict[bytes, set[bytes]] = defaultdict(set)
        self._accepted: set[tuple[bytes, bytes, int]] = set()  # name, deduplication id, id
        self._pending: set[bytes] = set()  # keys of jobs
        self._touched_keys: set[bytes] = set()  # that a client has written or deleted

    def apply(
        self, entry: Entry, now_ms: int = 0, leader: SimulatedCalendar | None = None
    ) -> Applied:
        """Apply and check the next entry, which that leader proposed. Raises InvariantError."""
        self._messages.prepare(entry)
        applied = self.machine.apply(entry)
        if entry.kind != EntryKind.BATCH:
            return applied
        executed = list(self._requests.executed(entry, applied))
        held = held_by(self.machine, self._next_id)
        given = [(one.name, *row) for one in executed for row in one.delivered()]
        # The limits of these queues may have had any value during the entry.
        changed = {
            one.name for one in executed if one.did(Operation.CONFIGURE, Operation.DELETE_QUEUE)
        }
        self._touched_keys |= {
            one.name for one in executed if one.did(Operation.KV_PUT, Operation.KV_DELETE)
        }
        self._messages.check(executed, held, applied, self._touched_keys)
        self._check_copies(self._expected_copies(executed, now_ms, leader), executed, held, given)
        self._check_groups(
            held, {(name, number) for name, number, _ in given}, changed, batched(executed)
        )
        self._receives.check(executed, held)
        self._check_limits(executed, held, changed)
        self._check_waiters(held)
        self._check_results(held, applied)
        self.ticks.check(self.machine)
        self._next_id = self.machine.executor.next_message_id
        return applied

    def _fail(self, invariant: str, text: str) -> None:
        raise InvariantError(f"{invariant}: {text}, at index {self.machine.applied_index}")

    def _settings(self, name: bytes) -> Settings:
        queue = self.machine.executor.queues.by_name.get(name)
        return queue and queue.settings or defaults_of(name)

    # --- topics

    def _expected_copies(
        self, executed: list[Executed], now_ms: int, leader: SimulatedCalendar | None
    ) -> Counter[tuple[bytes, bytes]]:
        """Return (queue, body) of the messages that the entry must have added."""
        expected: Counter[tuple[bytes, bytes]] = Counter()
        for one in executed:
            bodies = []
            if one.did(Operation.SUBSCRIBE):
                name, topic, _ = topics.decode_subscribe(one.command)
                self._subscribers[topic] ^= {name}
            elif one.did(Operation.SCHEDULE):
                self.ticks.set(schedules.decode_schedule(one.command), self.machine, now_ms)
            elif one.did(Operation.TICK):
                tick = schedules.decode_tick(one.command)
                message = self.ticks.ticked(tick, now_ms, leader).message
                bodies = [message.replace(b"{tick}", b"%d" % tick.next_s)] if tick.next_s else []
                self.used[TICKS] += len(bodies)
            elif one.command[0] == Operation.TICK and one.status != Status.EMPTY:
                self.ticks.refused(schedules.decode_tick(one.command), now_ms)
            elif one.did(Operation.ENQUEUE):
                bodies = commands.decode_enqueue(one.command)[1]
            elif one.did(Operation.ENQUEUE_WITH, Operation.SEND):
                bodies = self._without_duplicates(one)
            elif one.did(Operation.RESTORE):  # a topic does not forward these
                options, restored = restores.decode_restore(one.command)
                expected.update(product([options.origin or one.name], restored))
            if bodies:
                subscribers = self._subscribers[one.name]
                expected.update(product(subscribers or [one.name], bodies))
                self.used[COPIES] += len(subscribers) * len(bodies)
        return expected

    def _without_duplicates(self, one: Executed) -> list[bytes]:
        if one.command[0] == Operation.SEND:
            send = jobs.decode_send(one.command)
            dedup_ids, bodies = send.dedup_ids or [], send.messages
        else:
            *_, dedup_ids, bodies = queuecommands.decode_enqueue_with(one.command)
        new = []
        added = queueresults.decode_enqueue_with_result(one.payload)
        for dedup_id, body, (number, again) in zip(dedup_ids, bodies, added, strict=True):
            if not again:
                self._accepted.add((one.name, dedup_id, number))
                new.append(body)
            elif (one.name, dedup_id, number) not in self._accepted:
                self._fail(
                    "only an accepted message has duplicates",
                    f"{one.name!r} dropped {body!r} as a duplicate of message {number}",
                )
        return new

    def _check_copies(
        self,
        expected: Counter[tuple[bytes, bytes]],
        executed: list[Executed],
        held: list[Held],
        given: list[tuple[bytes, int, bytes]],
    ) -> None:
        """Check the new messages. Some may have been delivered, moved or removed already."""
        new = [one for one in held if one.message.id >= self._next_id]
        bodies = {number: body for _, number, body in given if number >= self._next_id}
        bodies |= {one.message.id: bytes(one.message.body) for one in new}
        found, wanted = Counter(bodies.values()), Counter(body for _, body in expected.elements())
        wrong = list(found - wanted)
        cancelled = sum(number >= self._next_id for number in self._messages.cancelled)
        if (wanted - found).total() > cancelled and not any(
            one.did(Operation.PURGE, Operation.PURGE_WITH) for one in executed
        ):
            wrong += wanted - found
        if not any(one.did(Operation.REDRIVE, Operation.REDRIVE_WITH) for one in executed):
            placed = Counter(
                (one.message.origin or one.queue, bytes(one.message.body)) for one in new
            )
            wrong += [body for _, body in placed - expected]
        if wrong:
            self._fail(
                "each subscriber gets one copy of each accepted message",
                f"{wrong[0]!r} exists {found[wrong[0]]} times, and belongs in "
                f"{sorted(name for name, body in expected if body == wrong[0])}",
            )

    # --- groups

    def _check_groups(
        self,
        held: list[Held],
        given: set[tuple[bytes, int]],
        changed: set[bytes],
        in_batches: set[int],
    ) -> None:
        first_given = given - self._delivered
        self._delivered |= given
        members: dict[Group, list[Held]] = defaultdict(list)
        for one in held:
            message = one.message
            if (
                message.group
                and not message.origin
                and (one.state != DELAYED or (one.queue, message.id) in self._delivered)
            ):
                members[one.queue, message.group].append(one)
        all_inside, lines = {}, {}
        for group, joined in members.items():
            name = group[0]
            limit = 0 if name in changed else self._settings(name).group_limit
            before = self._inside.get(group, set())
            inside = all_inside[group] = {one.message.id for one in joined if one.state != BEHIND}
            if not inside:
                self._fail("no message is behind a free group", f"{group} has none inside")
            if 0 < limit < len(inside) and inside - before - (in_batches if limit == 1 else set()):
                self._fail("a group stays within its limit", f"{group} has {sorted(inside)} inside")
            joined.sort(key=lambda one: (one.state == BEHIND, one.message.place))
            waiting = [
                (one.message.id, one.message.history)
                for one in joined
                if (name, one.message.id) not in self._delivered
            ]
            old_line = self._lines.get(group, [])
            line = lines[group] = [stay for stay in old_line if stay in waiting]
            if line and limit == 1 and len(before) <= 1:
                earlier = {number for number, _ in old_line[: old_line.index(line[0])]}
                known = {number for number, _ in old_line} | inside
                passing = [number for number in known - earlier if (name, number) in first_given]
                if passing:
                    self._fail(
                        "a group is delivered in order",
                        f"{min(passing)} came before {line[0][0]} in {group}",
                    )
            line += [stay for stay in waiting if stay not in line]
            self.used[TURNS] += len(inside - before)
        self._inside, self._lines = all_inside, lines

    # --- limits

    def _check_limits(
        self, executed: list[Executed], held: list[Held], changed: set[bytes]
    ) -> None:
        now_ms = self.machine.time_ms
        for one in executed:
            if count := len(one.delivered()):
                name, settings = one.name, self._settings(one.name)
                self._last_delivery_ms[name] = now_ms
                self.used[LIMITED] += count * settings.has_limit
                if settings.rate_per_day:
                    self._rated_queue |= {number: name for number, _ in one.delivered()}
                if name not in changed:
                    if settings.paused:
                        self._fail("a paused queue delivers nothing", f"{name!r} gave {count}")
                    self._check_rate(name, settings.rate_per_day, [now_ms] * count)
                    leased = _leased(held, name)
                    if 0 < settings.leased_max < leased:
                        self._fail("a queue stays within max-leased", f"{name!r} leases {leased}")
            elif (
                one.did(Operation.DELETE_QUEUE)
                or one.did(Operation.CONFIGURE)
                and (Setting.RATE_PER_DAY in queuecommands.decode_configure(one.command)[1])
            ):
                self._rated_ms.pop(one.name, None)
            elif one.did(Operation.RELEASE):
                delay_ms, receipts = queuecommands.decode_release(one.command)
                for number, _ in receipts if delay_ms == queuecommands.REFUND else ():
                    del self._rated_ms.get(self._rated_queue.pop(number, b""), [])[-1:]

    def _check_rate(self, name: bytes, rate_per_day: int, new_ms: list[int]) -> None:
        """Check each span that ends now: T seconds have at most rate * (T + 0.1) + 1 deliveries."""
        if not rate_per_day:
            return
        times_ms = self._rated_ms.setdefault(name, [])
        times_ms += new_ms
        for others, start_ms in enumerate(reversed(times_ms)):
            span_ms = times_ms[-1] - start_ms
            if others * _DAY_MS > rate_per_day * (span_ms + _EARLY_MS):
                self._fail(
                    "a queue stays within its rate",
                    f"{name!r} gave {others + 1} messages "
                    f"in {span_ms} ms, at {rate_per_day} per day",
                )

    def _check_waiters(self, held: list[Held]) -> None:
        """Check that a queue that could serve a waiter is due no later than its rate demands."""
        executor = self.machine.executor
        for name in {wait.queue for wait in executor.waits.pending.values()}:
            settings = self._settings(name)
            queue = executor.queues.by_name[name]
            if (
                not queue.ready()
                or executor.throttle.stops_waiters(name, queue)
                or (settings.paused or 0 < settings.leased_max <= _leased(held, name))
            ):
                continue
            pause_ms = settings.rate_per_day and -(-_DAY_MS // settings.rate_per_day)
            latest_ms = max(self.machine.time_ms, self._last_delivery_ms.get(name, 0) + pause_ms)
            due = executor.limits.due.noted.get(name)
            if due is None or due[0] > latest_ms:
                self._fail(
                    "a waiter is served when the queue may give",
                    f"{name!r} may give at {latest_ms} ms, but is due at {due}",
                )

    # --- results

    def _check_results(self, held: list[Held], applied: Applied) -> None:
        for kind, key, _, value in applied.changes:
            if key in self._touched_keys:
                continue
            is_pending = key in self._pending
            if (value == jobs.PENDING or kind != EventType.PUT) == is_pending:
                self._fail(
                    "a job has one outcome",
                    f"{key!r} became {value!r} while it was {'' if is_pending else 'not '}pending",
                )
            if kind == EventType.PUT:
                self._pending ^= {key}
                self.used[OUTCOMES] += is_pending
        in_queues = {
            jobs.job_key(one.queue, one.message.id)
            for one in held
            if one.message.keep_ms and not one.message.origin
        }
        pending = {
            key
            for key, item in self.machine.executor.kv.by_key.items()
            if item.value == jobs.PENDING
        }
        if wrong := (in_queues ^ pending) - self._touched_keys:
            self._fail(
                "a key is pending while its job is in the queue",
                f"{min(wrong)!r} is {'' if min(wrong) in pending else 'not '}pending",
            )


def _leased(held: list[Held], name: bytes) -> int:
    return sum(one.queue == name and one.state == LEASED for one in held)
