"""Random histories of all operations on one machine, for tests that look at what comes of them."""

import random
from collections.abc import Callable
from typing import NamedTuple

from raftnet.machine.machine import Machine
from raftnet.wire import commands, kvcommands, queuecommands, requests, tokens, transactions
from raftnet.wire.kvcommands import Condition, ConditionKind
from raftnet.wire.transactions import KeyCondition, LeasedCondition, QueueCondition
from tests.machine.driver import MachineCase
from tools.simulation.messagepicks import MessagePicks, Target
from tools.simulation.observations import Receipts, receipts_in, targets_in

NEVER_MS = 10**15           # sessions expire later than anything here
QUEUES = (b"a", b"b", b"c", b"a.dead", b"b.dead", b"x" * 252)
KEYS = (b"k", b"l", b"m")
LIMITS = {"session_expiry_ms": NEVER_MS, "expiries_per_entry_max": 2, "history_max": 4,
          "history_text_bytes_max": 9,
          "leases_max": 12, "settings_max": 4, "dedup_ids_max": 9, "purge_count_max": 4,
          "overflow_extra_max": 1, "overflow_extra_bytes": 25, "page_work_max": 5,
          "ids_per_command_max": 4}


class Seen(NamedTuple):
    """What a command may name: deliveries that are out, a key's version, and messages."""

    receipts: list[tuple[int, int]]
    unknown: tuple[int, int]        # a receipt that nobody has yet
    version: int
    targets: Callable[[], list[Target]]
    settled: Callable[[], tuple[Receipts, Receipts]]    # of leases, and late ones


def seen_in(machine: Machine) -> Seen:
    executor = machine.executor
    return Seen([(lease.message.id, delivery)
                 for delivery, lease in sorted(executor.leases.by_delivery.items())],
                (executor.next_message_id, executor.leases.next_delivery), executor.kv.version,
                lambda: targets_in(machine), lambda: receipts_in(machine))


class Work:
    """Random commands, each with its length. `look` tells what there is at that moment."""

    def __init__(self, seed: int, look, single_messages: bool = False):
        self.single_messages = single_messages
        self.random = random.Random(seed)
        self.look = look
        self.picks = MessagePicks(self.random, (b"w", *QUEUES), lambda: self.look().targets())

    def command(self, listed: bool = False) -> bytes:
        choose = self.random.choice
        kinds = ["enqueue"] * 3 + ["enqueue_with"] * 5 + ["dequeue"] * 2 + ["lease"] * 6 + (
            ["ack"] * 3 + ["nack"] * 5 + ["extend", "configure", "delete_queue", "purge", "redrive",
                                          "looking", "key", "key", "release", "release", "reject"])
        if self.single_messages:
            kinds += ["cancel", "cancel", "promote", "promote", "message_listing"]
            kinds += ["enqueue_with"] * 3       # without these, queues would seldom be full
            kinds += [] if listed else ["message_transaction"] * 3
        kind = choose(kinds if listed else kinds + ["list"] * 8)
        return getattr(self, f"_{kind}")(choose(QUEUES))

    def waiting(self, queue: bytes) -> bytes:
        """One that waits where the queue is empty."""
        lease = queuecommands.encode_lease(queue, 30, 2, 90, b"me")
        return self.random.choice((commands.encode_dequeue(queue, 2, 60), lease,
                                   queuecommands.newest_form(lease)))

    def body(self) -> bytes:
        return bytes([self.random.randrange(97, 123)]) * self.random.choice((0, 1, 1, 5, 30))

    def _enqueue(self, queue):
        return commands.encode_enqueue(
            queue, [self.body() for _ in range(self.random.randrange(1, 4))])

    def _enqueue_with(self, queue):
        choose = self.random.choice
        bodies = [self.body() for _ in range(self.random.randrange(1, 4))]
        ids = [choose((b"", b"", b"1", b"2", b"3", b"4")) for _ in bodies]
        return queuecommands.encode_enqueue_with(
            queue, bodies, choose((0, 0, 0, 1, 7, 7, 8)), choose((0, 0, 0, 5, 40)),
            choose((0, 0, 10, 60)), ids)

    def _dequeue(self, queue):
        return commands.encode_dequeue(queue, self.random.choice((1, 1, 2, 9)))

    def _lease(self, queue):
        choose = self.random.choice
        lease = queuecommands.encode_lease(queue, choose((1, 10, 30, 30, 90, 0)),
                                           choose((1, 1, 2, 5)), 0, choose((b"", b"me")))
        return choose((lease, queuecommands.newest_form(lease)))

    def _receipts(self):
        seen = self.look()
        out = list(seen.receipts)
        if self.random.random() < 0.1 or not out:
            out += [(1, 1), seen.unknown]
        return [self.random.choice(out) for _ in range(self.random.choice((1, 1, 1, 2, 4)))]

    def _ack(self, _):
        return queuecommands.encode_ack(self._receipts())

    def _nack(self, _):
        choose = self.random.choice
        return queuecommands.encode_nack(self._receipts(), choose((0, 0, 0, 7, 50, None)),
                                         choose((b"", b"no")))

    def _release(self, _):
        return queuecommands.encode_release(self._receipts(), self.random.choice(
            (0, queuecommands.REFUND, queuecommands.REFUND, 7, 50)))

    def _reject(self, _):
        return queuecommands.encode_reject(self._receipts(), self.random.choice((b"", b"bad")))

    def _extend(self, _):
        return queuecommands.encode_extend(self._receipts(), self.random.choice((1, 30, 80)))

    def _configure(self, queue):
        choose = self.random.choice
        values = {1: (b"", b"a", b"c", b"b.dead"), 2: (0, 1, 2, 5), 3: (0, 0, 45), 4: (0, 3, 6),
                  5: (0, 40, 90), 6: (0, 1, 1), 7: (0, 20, 100), 8: (0, 4, 20), 9: (10, 60),
                  10: (0, 0, 1)}
        changed = self.random.sample(sorted(values), self.random.randrange(4))
        return queuecommands.encode_configure(
            queue, {setting: choose(values[setting]) for setting in changed})

    def _delete_queue(self, queue):
        return queuecommands.encode_delete_queue(queue)

    def _purge(self, queue):
        choose = self.random.choice
        limit = choose((1, 2, 4, 4, 5))
        return choose((queuecommands.encode_purge(queue, limit),
                       queuecommands.encode_purge_with(queue, limit, choose((False, True)))))

    def _redrive(self, queue):
        others = [name for name in QUEUES if name != queue]
        choose = self.random.choice
        to, limit = choose([b"", b"", *others]), choose((1, 2, 5))
        if choose((False, True)):
            return queuecommands.encode_redrive(queue, to, limit)
        most = self.look().unknown[0]
        ids = [self.random.randrange(1, most + 1) for _ in range(choose((0, 0, limit)))]
        after = choose((b"", b"", queuecommands.encode_position(choose((0, 7)), most // 2)))
        return queuecommands.encode_redrive_with(queue, to, limit, after, ids)

    def _cancel(self, _):
        return self.picks.cancel()

    def _promote(self, _):
        return self.picks.promote()

    def _message_transaction(self, _):
        return self.picks.transaction(lambda: self.command(listed=True))

    def _message_listing(self, _):
        return self.picks.listing() if self.random.random() < 0.7 else self.picks.waiters()

    def _looking(self, queue):
        return self.random.choice((
            commands.encode_size(queue), commands.encode_peek(queue, 3), commands.encode_queues(),
            queuecommands.encode_describe(queue), queuecommands.encode_leases(queue, 3),
            queuecommands.newest_form(queuecommands.encode_describe(queue)),
            queuecommands.encode_inspect(queue, 4), queuecommands.encode_inspect(queue, 1),
            queuecommands.newest_form(queuecommands.encode_inspect(queue, 4))))

    def _condition(self):
        return self.random.choice((
            Condition(ConditionKind.NONE), Condition(ConditionKind.ABSENT),
            Condition(ConditionKind.PRESENT), Condition(ConditionKind.EQUALS, b"v"),
            Condition(ConditionKind.VERSION, self.look().version)))

    def _key(self, _):
        key, choose = self.random.choice(KEYS), self.random.choice
        return choose((kvcommands.encode_kv_get(key),
                       kvcommands.encode_kv_delete(key, self._condition()),
                       kvcommands.encode_kv_put(key, choose((b"v", b"w" * 20)),
                                                choose((0, 0, 25)), self._condition())))

    def _list(self, _):
        operations = [self.command(listed=True) for _ in range(self.random.randrange(9))]
        if self.random.random() < 0.5:
            return commands.encode_execute(operations)
        conditions = []
        for _ in range(self.random.choice((0, 1, 2))):
            conditions.append(self.random.choice((
                KeyCondition(self.random.choice(KEYS), self._condition()),
                QueueCondition(self.random.choice(QUEUES), 0, self.random.choice((0, 1, 9))),
                LeasedCondition(*self._receipts()[0]))))
        return transactions.encode_transact(conditions, operations)


def token_commands(chance: random.Random) -> list[bytes]:
    """Return the commands of a request on tokens, which may break their rules."""
    choose = chance.choice

    def command() -> bytes:
        name = choose(("a", "b", "c", "d" * 63, "root", "No"))
        put = tokens.encode_token_put(name, choose((1, 2, 2, 3, 4)), choose((b"", b"a.")),
                                      choose((0, 50)), chance.getrandbits(32))
        return choose((put, put, put, tokens.encode_token_delete(name), tokens.encode_forbidden(),
                       tokens.encode_tokens(choose(("", "a")), choose((0, 1, 9, 9)))))
    pieces = [command() for _ in range(choose((1, 1, 1, 2)))]
    return [commands.encode_execute(pieces)] if chance.random() < 0.15 else pieces


class HistoryCase(MachineCase):
    """Random work, an entry a step."""

    REQUEST_COMMANDS = (1, 1, 1, 2, 5)      # how many one request may have
    limits = LIMITS
    single_messages = False                 # also cancel, promote and list single messages

    def begin(self, seed: int, result_bytes_max: int = 4_000) -> Work:
        """A new machine, and what it will be given."""
        self.start(result_bytes_max=result_bytes_max, message_bytes_max=29 + seed % 3,
                   **self.limits)
        self.sessions = 0
        self.closing = random.Random(seed)
        self.operator = random.Random(f"tokens {seed}")     # leaves the other draws unchanged
        return Work(seed, lambda: seen_in(self.machine), self.single_messages)

    def step(self, work: Work) -> None:
        """One entry of some requests; some of them wait."""
        chance = work.random
        bodies = []
        for _ in range(chance.choice((0, 1, 1, 2, 3))):
            pieces = [work.command() for _ in range(chance.choice(self.REQUEST_COMMANDS))]
            session = requests.NO_SESSION
            empty = [queue for queue in (b"w", *QUEUES) if not self.ready(queue)]
            if empty and chance.random() < 0.15:
                self.sessions += 1
                session = b"%016d" % self.sessions
                pieces = [work.waiting(chance.choice(empty))]
            bodies.append(requests.encode_request(session, 1, 0, pieces))
        answered = [name for name, session in self.machine.sessions.by_id.items()
                    if not session.waiting]
        if answered and self.closing.random() < 0.1:
            bodies.append(requests.encode_request(answered[0], 2, 1, [commands.encode_close()]))
        if self.operator.random() < 0.2:
            bodies.append(requests.encode_request(requests.NO_SESSION, 1, 0,
                                                  token_commands(self.operator)))
        bodies += self.more_requests(work)
        self.apply(*bodies, at=self.machine.time_ms + chance.choice((0, 0, 1, 3, 10, 40)))

    def more_requests(self, work: Work) -> list[bytes]:
        """Return the requests that a subclass adds to an entry."""
        return []

    def ready(self, name: bytes) -> int:
        """Messages that could be taken."""
        queue = self.machine.executor.queues.by_name.get(name)
        return 0 if queue is None else queue.ready()
