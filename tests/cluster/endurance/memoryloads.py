"""The loads of long_memory.py: one for each operation that writes, and for each kind of growth
without a request.

A load is a generator. It prepares the node, and then yields after each repetition of its worst
ordinary request, until a request is refused or the caller has seen the memory level off.
"""

import contextlib
import time
from collections.abc import Callable
from itertools import count
from typing import NamedTuple

from raftnet import shards
from raftnet.errors import RefusedError
from raftnet.shards.moves import MAX_SIZE
from raftnet.wire import (
    commands,
    jobs,
    kvcommands,
    messagecommands,
    queuecommands,
    queueresults,
    receives,
    restores,
    schedules,
    tokens,
    topics,
    transactions,
)
from raftnet.wire.auth import Role
from raftnet.wire.commands import Status
from raftnet.wire.moves import decode_packed, encode_pack
from raftnet.wire.operations import Operation as Op
from raftnet.wire.queuecommands import Overflow, Setting
from raftnet.wire.slots import slot_of

HOUR_MS = 3_600_000
JOBS = b"jobs"
_BATCH = 10_000
_ABSENT = kvcommands.Condition(kvcommands.ConditionKind.ABSENT)
_IDLE_S = 0.05  # between requests that find nothing to do


class Load(NamedTuple):
    steps: Callable
    operations: tuple[Op, ...]
    fills: bool  # it must reach the memory limit, or it has tested nothing
    shards: int


LOADS: dict[str, Load] = {}


def load(*operations, fills=True, shards=1):
    def register(steps):
        LOADS[steps.__name__] = Load(steps, operations, fills, shards)
        return steps

    return register


def small(size=_BATCH):
    return [b"job %d" % number for number in range(size)]


def long_name(number):
    return b"customer-%040d" % number


def backlog(run, percent=80, command=None):
    command = command or commands.encode_enqueue(JOBS, small())
    while run.percent() < percent:
        run.do(command)


def lease(run, queue=JOBS, lease_ms=HOUR_MS, most=_BATCH):
    """Return the receipts of as many messages as the queue gives."""
    ((status, payload),) = run.do(queuecommands.encode_lease(queue, lease_ms, most))
    if status != Status.OK:
        time.sleep(_IDLE_S)
        return []
    return [(one.id, one.delivery) for one in queueresults.decode_lease_result(payload)]


def fail_all(run, encode):
    """Lease the backlog, and end each batch with `encode(receipts, a reason of its own)`."""
    backlog(run)
    for number in count():
        if receipts := lease(run):
            run.do(encode(receipts, (b"OSError %d " % number).ljust(255, b".")))
        yield


def subscribe_all(run, settings):
    for name in map(long_name, range(100)):
        run.do(queuecommands.encode_configure(name, settings), topics.encode_subscribe(name, JOBS))


def repeat(run, pieces_of):
    for number in count():
        run.do(*pieces_of(number))
        yield


def each_of(number, size):
    return range(number * size, (number + 1) * size)


# --- requests that add data


@load(Op.ENQUEUE)
def topic_stream(run):
    subscribe_all(run, {Setting.TTL_MS: HOUR_MS})
    while True:
        run.client.queue("jobs").enqueue_many(f"order {number}" for number in range(20_000))
        yield


@load(Op.ENQUEUE)
def topic_of_small_bodies(run):
    subscribe_all(run, {})
    yield from repeat(run, lambda _: [commands.encode_enqueue(JOBS, [bytes(127)] * 200)])


@load(Op.ENQUEUE)
def new_queues(run):
    yield from repeat(
        run,
        lambda number: [
            commands.encode_enqueue(long_name(each), [b"x"]) for each in each_of(number, 2_000)
        ],
    )


@load(Op.ENQUEUE)
def overflow(run):
    run.do(
        queuecommands.encode_configure(
            JOBS, {Setting.MESSAGES_MAX: 2 * _BATCH, Setting.OVERFLOW: Overflow.DEAD_LETTER}
        )
    )
    yield from repeat(run, lambda _: [commands.encode_enqueue(JOBS, small())])


@load(Op.ENQUEUE_WITH)
def delays_and_ids(run):
    yield from repeat(
        run,
        lambda number: [
            queuecommands.encode_enqueue_with(
                JOBS,
                small(20_000),
                1,
                HOUR_MS,
                HOUR_MS,
                list(map(long_name, each_of(number, 20_000))),
            )
        ],
    )


@load(Op.SEND)
def jobs_in_groups(run):
    yield from repeat(
        run,
        lambda number: [
            jobs.encode_send(
                jobs.Send(
                    JOBS, small(20_000), ttl_ms=HOUR_MS, group=long_name(number), keep_ms=HOUR_MS
                )
            )
        ],
    )


@load(Op.RESTORE)
def imported_messages(run):
    """Dead letters with reasons of their own, and jobs that hold up their groups."""

    def commands_of(number):
        name = long_name(number)
        dead = restores.RestoreOptions(JOBS, origin=name, reason=name, ttl_ms=HOUR_MS)
        waiting = restores.RestoreOptions(
            JOBS, group=name, delivered=True, delay_ms=HOUR_MS, keep_ms=HOUR_MS
        )
        return [restores.encode_restore(options, small(10_000)) for options in (dead, waiting)]

    yield from repeat(run, commands_of)


@load(Op.KV_PUT, Op.KV_DELETE)
def keys(run):
    yield from repeat(
        run,
        lambda number: [
            *[
                kvcommands.encode_kv_put(long_name(each), b"v", HOUR_MS)
                for each in each_of(number, 5_000)
            ],
            kvcommands.encode_kv_delete(long_name(number)),
        ],
    )


@load(Op.KV_PUT)
def large_values(run):
    yield from repeat(
        run, lambda number: [kvcommands.encode_kv_put(long_name(number), bytes(1 << 20))]
    )


@load(Op.CONFIGURE, Op.DELETE_QUEUE)
def configured_queues(run):
    yield from repeat(
        run,
        lambda number: [
            *[
                queuecommands.encode_configure(long_name(each), {Setting.DELIVERY_LIMIT: 5})
                for each in each_of(number, 1_000)
            ],
            queuecommands.encode_delete_queue(long_name(number)),
        ],
    )


@load(Op.SUBSCRIBE)
def subscriptions(run):
    yield from repeat(
        run,
        lambda number: [
            topics.encode_subscribe(JOBS, long_name(each)) for each in each_of(number, 1_000)
        ],
    )


@load(Op.SCHEDULE)
def large_schedules(run):
    yield from repeat(
        run,
        lambda number: [
            schedules.encode_schedule(
                schedules.Schedule(
                    JOBS, long_name(each), b"0 0 1 1 *", b"UTC", message=bytes(1 << 16)
                )
            )
            for each in each_of(number, 20)
        ],
    )


@load(Op.TOKEN_PUT, Op.TOKEN_DELETE, fills=False)
def many_tokens(run):
    backlog(run, 85)
    for number in count():
        run.do(tokens.encode_token_put(f"team-{number}", Role.WRITE, bytes(200), 0, number))
        if number % 10 == 9:
            run.do(tokens.encode_token_delete(f"team-{number}"))
        yield


# --- requests that remove as much data as they bring


@load(Op.EXECUTE, Op.ACK)
def pipeline_into_delays(run):
    backlog(run)
    while True:
        if receipts := lease(run, most=1_000):
            run.do(
                commands.encode_execute(
                    [
                        queuecommands.encode_ack(receipts),
                        queuecommands.encode_enqueue_with(
                            b"later", small(len(receipts)), 0, HOUR_MS
                        ),
                    ]
                )
            )
        yield


@load(Op.TRANSACT)
def pipeline_into_new_queues(run):
    backlog(run)
    for number in count():
        if receipts := lease(run, most=900):
            run.do(
                transactions.encode_transact(
                    [],
                    [
                        queuecommands.encode_ack(receipts),
                        *[
                            commands.encode_enqueue(b"%d" % each, [b""])
                            for each in each_of(number, 900)[: len(receipts)]
                        ],
                    ],
                )
            )
        yield


@load(Op.ACK_WITH)
def results(run):
    backlog(run, 60, jobs.encode_send(jobs.Send(JOBS, small(), keep_ms=HOUR_MS)))
    while True:
        if receipts := lease(run, most=10):
            run.do(*[jobs.encode_ack_with(receipt, bytes(200_000)) for receipt in receipts])
        yield


@load(Op.ACK_WITH)
def results_of_paged_jobs(run):
    """Each result is smaller than its job, but the job was on disk."""
    for _ in range(150):
        run.do(jobs.encode_send(jobs.Send(JOBS, [bytes(100_000)] * 20, keep_ms=HOUR_MS)))
    while True:
        if receipts := lease(run, most=10):
            run.do(*[jobs.encode_ack_with(receipt, bytes(90_000)) for receipt in receipts])
        yield


@load(Op.KV_PUT)
def values_that_grow_slowly(run):
    backlog(run, 70)
    for size in count(0, 200):
        run.pipeline([kvcommands.encode_kv_put(b"%d" % key, bytes(size)) for key in range(10_000)])
        yield


@load(Op.REDRIVE)
def redrives_of_a_backlog(run):
    backlog(run)
    yield from repeat(run, lambda _: [queuecommands.encode_redrive(JOBS, b"other", 1_000)])


@load(Op.REDRIVE_WITH)
def redrives_in_a_circle(run):
    backlog(run)
    while True:
        if receipts := lease(run, most=1_000):
            run.do(queuecommands.encode_reject(receipts, b"invalid"))
            if receipts[0][1] % 3:
                run.do(queuecommands.encode_redrive_with(b"jobs.dead", b"", 500))
        yield


# --- stored messages that grow


@load(Op.LEASE, Op.EXTEND)
def leases_that_never_end(run):
    yield from fail_all(run, lambda receipts, _: queuecommands.encode_extend(receipts, HOUR_MS))


@load(Op.LEASE_WITH)
def leases_that_expire(run):
    backlog(run)
    command = queuecommands.newest_form(queuecommands.encode_lease(JOBS, 300, _BATCH, 0, bytes(99)))
    run.do(queuecommands.encode_configure(JOBS, {Setting.DELIVERY_LIMIT: 2}))
    while True:
        if run.do(command)[0][0] != Status.OK:
            time.sleep(_IDLE_S)
        yield


@load(Op.NACK)
def retries(run):
    yield from fail_all(
        run, lambda receipts, reason: queuecommands.encode_nack(receipts, HOUR_MS, reason)
    )


@load(Op.RECEIVE, Op.SETTLE)
def leases_that_resume(run):
    """Every message is returned, and then leased again with its late receipt."""
    backlog(run)
    command = receives.encode_receive(JOBS, 1_000, 0, HOUR_MS, bytes(99), receives.LATE)
    while True:
        status, payload = run.do(command)[0]
        if status == Status.OK:
            receipts = [each[:2] for each in queueresults.decode_lease_with_result(payload)[1]]
            run.do(
                *[
                    receives.encode_settle(receives.Settle(JOBS, receipts, lease_ms, bytes(250)))
                    for lease_ms in (0, HOUR_MS)
                ]
            )
        else:
            time.sleep(_IDLE_S)
        yield


@load(Op.NACK, Op.PROMOTE, Op.PROMOTE_WITH)
def histories(run):
    """Every message fails again and again, each time with a reason of its own."""
    backlog(run, 80, queuecommands.encode_enqueue_with(JOBS, small(), 0, 0, HOUR_MS))
    for number in count():
        if receipts := lease(run, most=1_000):
            run.do(
                *[
                    queuecommands.encode_nack([receipt], HOUR_MS, b"%0250d" % receipt[1])
                    for receipt in receipts
                ]
            )
            if number % 2:
                ids = [each for each, _ in receipts]
                run.do(
                    messagecommands.encode_promote(JOBS, ids, messagecommands.NewDelay(HOUR_MS)),
                    messagecommands.encode_promote(JOBS, ids),
                )
        yield


@load(Op.NACK)
def retries_in_many_queues(run):
    queues = 0
    while run.percent() < 80:
        run.do(*[commands.encode_enqueue(b"%d" % each, [b"x"]) for each in each_of(queues, 1_000)])
        queues += 1
    for number in count():
        found = run.do(
            *[
                queuecommands.encode_lease(b"%d" % each, HOUR_MS)
                for each in each_of(number % queues, 1_000)
            ]
        )
        if receipts := [
            (one.id, one.delivery)
            for status, payload in found
            if status == Status.OK
            for one in queueresults.decode_lease_result(payload)
        ]:
            run.do(queuecommands.encode_nack(receipts, HOUR_MS, b"OSError"))
        yield


@load(Op.RELEASE)
def releases(run):
    yield from fail_all(run, lambda receipts, _: queuecommands.encode_release(receipts, HOUR_MS))


@load(Op.REJECT)
def rejections(run):
    yield from fail_all(run, queuecommands.encode_reject)


@load(Op.TIME, Op.THROTTLE)
def expiry_into_dead_letters(run):
    """A paged backlog has the compact form, and its dead letters do not."""
    run.do(queuecommands.encode_configure(JOBS, {Setting.DEAD_LETTER: b"expired"}))
    ends_s = time.monotonic() + 10
    while run.percent() < 80:
        ttl_ms = max(1, int(1_000 * (ends_s - time.monotonic())))
        run.do(queuecommands.encode_enqueue_with(JOBS, [bytes(128)] * _BATCH, 0, 0, ttl_ms))
    while True:
        time.sleep(_IDLE_S)
        yield


@load(Op.TICK)
def ticks(run):
    subscribe_all(run, {Setting.TTL_MS: HOUR_MS})
    run.do(
        *[
            schedules.encode_schedule(
                schedules.Schedule(
                    JOBS, long_name(each), b"every 1s", b"UTC", group=b"g", message=bytes(200)
                )
            )
            for each in range(2_000)
        ]
    )
    while True:
        time.sleep(_IDLE_S)
        yield


# --- sessions


@load(Op.DEQUEUE, fills=False)
def stored_replies(run):
    """Crowds of consumers take 4 MB each from a paged backlog, and never come back."""
    while True:
        for _ in range(40):
            run.do(commands.encode_enqueue(JOBS, [bytes(1_000_000)] * 2))
        run.crowd([commands.encode_dequeue(JOBS, 4)] * 20)
        yield


@load(Op.LEASE, fills=False)
def large_leases_at_once(run):
    backlog(run, 70)
    while True:
        for _ in range(100):
            run.do(commands.encode_enqueue(b"images", [bytes(1_000_000)] * 2))
        run.crowd([queuecommands.encode_lease(b"images", HOUR_MS, 4)] * 50)
        run.do(queuecommands.encode_purge_with(b"images", _BATCH, True))
        yield


@load(Op.KV_PUT, fills=False)
def conflicts_at_once(run):
    """Each reply has the large value of the key."""
    run.do(kvcommands.encode_kv_put(b"key", bytes(1_000_000)))
    backlog(run, 70)
    while True:
        run.crowd([kvcommands.encode_kv_put(b"key", b"", 0, _ABSENT)] * 300)
        yield


@load(Op.DEQUEUE)
def abandoned_sessions(run):
    backlog(run)
    while True:
        run.crowd([commands.encode_dequeue(b"none")] * 5_000)
        yield


@load(Op.CANCEL)
def waits_at_new_queues(run):
    """The leader cancels the waits when their connection closes."""
    backlog(run)
    for number in count():
        run.crowd(
            [
                queuecommands.encode_lease(long_name(each), HOUR_MS, 1, HOUR_MS)
                for each in each_of(number, 2_000)
            ],
            waits=True,
        )
        yield


@load(Op.CLOSE, Op.FORBIDDEN, fills=False)
def closed_sessions(run):
    backlog(run, 85)
    while True:
        run.crowd([commands.encode_close(), commands.encode_command(Op.FORBIDDEN)] * 2_500)
        yield


# --- removals, which only move memory around


@load(Op.PURGE, Op.PURGE_WITH, Op.CANCEL_MESSAGES, fills=False)
def removals_of_jobs(run):
    """Each job's key gets its reason and an expiry."""
    backlog(run, 85, jobs.encode_send(jobs.Send(JOBS, small(), keep_ms=HOUR_MS)))
    yield from repeat(
        run,
        lambda number: [
            messagecommands.encode_cancel_messages(JOBS, list(each_of(3 * number + 2, 1_000))),
            queuecommands.encode_purge(JOBS, 1_000),
            queuecommands.encode_purge_with(JOBS, 1_000, True),
        ],
    )


# --- shards


@load(Op.MAP, Op.SIZES, Op.PACK, Op.CHUNK, Op.DROP, Op.TOKEN_COPY, fills=False, shards=2)
def moves(run):
    """Queues move to shard 1 with the default options."""
    for number in count():
        name = f"queue-{number}"
        shards.move(run.client, [name.encode()], 2)
        for _ in range(8):
            run.client.queue(name).enqueue_batch(small())
        shards.sync(run.client, [], False)
        try:
            shards.move(run.client, [name.encode()], 1)
        except RefusedError as error:
            assert "free memory" in str(error), error
            return
        yield


@load(Op.TAKE_OVER, shards=2)
def taken_back_parcel(run):
    """The largest parcel of small keys returns to its source, which has filled up meanwhile."""
    shards.move(run.client, [b"k", JOBS], 1)
    for first in range(0, MAX_SIZE // 105, 1_000):
        run.do(
            *[
                kvcommands.encode_kv_put(b"k/%d" % number, b"v")
                for number in range(first, first + 1_000)
            ]
        )
    run.other_shards[0].kill()
    ((_, payload),) = run.do(encode_pack(1 << slot_of(b"k"), 2, 0, MAX_SIZE))
    assert decode_packed(payload).slots, decode_packed(payload)
    with contextlib.suppress(RefusedError):
        backlog(run, 95)
    shards.give_up(run.client, [2], [])
    assert run.client.kv_get("k/0")
    yield
