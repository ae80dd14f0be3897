"""Broken variants of sharding.

As in broken_raft.py, each function turns the real code into the broken one.
"""

from unittest.mock import patch

from raftnet.client.calls import restoring, routing
from raftnet.client.calls.operation import Command
from raftnet.client.calls.routing import Router
from raftnet.errors import NoAnswerError
from raftnet.machine.machine import Machine
from raftnet.machine.operations.handlers import OK
from raftnet.machine.sharding import parcels, takeover, times, transfer
from raftnet.machine.sharding.survey import Survey
from raftnet.machine.sharding.table import Parcel, Shards
from raftnet.node.serving.gateway import Gateway
from raftnet.node.serving.watches import Watches
from raftnet.wire import moves, requests
from raftnet.wire.frames import Kind
from raftnet.wire.operations import Operation
from raftnet.wire.shards import ShardMap
from raftnet.wire.slots import (
    INDEX_BITS,
    INDEX_MASK,
    slot_of,
    slot_of_session,
    subjects_of,
)
from tests.tools.simulation.breaking import Variant, wrapped
from tools.simulation.sharded import moving

# One node for each shard is enough, and much faster. Lost frames cause the retries.
LOSSY = ({"delay_ms": 2, "jitter_ms": 2, "loss": 3}, 8_000, ("crash", "pause"))


def _merges_own_rows(real):
    return lambda shard_map, other, receiver=0: real(shard_map, other)


def _drops_early(real):
    def deliver(router):
        steps, found = real(router), None
        while True:
            try:
                request = steps.send(found)
            except StopIteration as end:
                return end.value
            if type(request) is Command and request.command[4] == Operation.CHUNK:
                label, number, _ = moves.decode_chunk(request.command[4:])
                if number == label.chunks - 1:
                    yield request._replace(
                        command=moves.encode_drop(label),
                        read=lambda *_: None,
                        nodes=router.routes.home,
                    )
            found = yield request

    return deliver


def _drops_any(machine, _):
    machine.shards.parcel = None
    return OK, b""


def _mixes_sources(real):
    def _chunk(machine, label, number, data):
        incoming = machine.shards.incoming
        if incoming and machine.shards.is_new(label):
            chunks = incoming.popitem()[1].chunks[: label.chunks - 1]
            incoming[label.source] = Parcel(label, chunks)
        return real(machine, label, number, data)

    return _chunk


def _retries_at_the_owner(real):
    def _send(router, request, subjects, nodes, refusal):
        while True:
            try:
                return (
                    yield from real(router, request._replace(wait_s=0), subjects, nodes, refusal)
                )
            except NoAnswerError:
                refusal = None
                yield from router.locate(slot_of(subjects[0]), nodes)

    return _send


def _gives_up_soon(real):
    def at(router, nodes, request, limit_s=None):
        has_names = type(request) is Command and subjects_of(request.command[4:])
        return real(router, nodes, request, 1.0 if has_names else limit_s)

    return at


def _checks_the_owner_first(real):
    def request(gateway, client, request_id, body, *rest, **options):
        table = gateway._machine.shards
        moved = (
            table.number
            and slot_of_session(body) is None
            and table.moved_reply(body)
            and gateway._machine.kept_reply(*requests.decode_request_head(body)[:2])
        )
        if moved:
            gateway.answers.append((client, request_id, Kind.REPLY, table.moved_reply(body)))
            return True
        return real(gateway, client, request_id, body, *rest, **options)

    return request


def _leaves_sessions(real):
    return lambda survey, slots: real(survey, slots)._replace(sessions=[], closed_sessions=[])


def _leaves_versions(real):
    def raise_counters(source, target):
        version = target.executor.kv.version
        real(source, target)
        if isinstance(target, Machine):  # and not the scratch machine of a PACK
            target.executor.kv.version = version

    return raise_counters


def _leaves_dedup_ids(real):
    def copy(source, target, contents):
        for name in contents.queues:
            queue = source.executor.queues.by_name[name]
            source.executor.dedup_count -= len(queue.dedup or ())
            queue.dedup = None
        real(source, target, contents)

    return copy


def _ignores_links(real):
    def _add_queue(survey, name, queue):
        real(survey, name, queue)
        survey._links.clear()

    return _add_queue


def _trusts_the_map(real):
    def _listing(router, question, slots):
        pages = []
        for number in router.routes.map.in_use() if router.routes.map else ():
            pages.append(
                (
                    (
                        yield router.at(
                            router.routes.nodes_of(number),
                            question._replace(
                                body=requests.encode_read(requests.READ_PARTIAL, question.body[1:]),
                                read=lambda caller, body: question.read(
                                    caller, routing.split_part(body)[1]
                                ),
                            ),
                        )
                    ),
                    None,
                )
            )
        return (
            routing.merge(pages, int.from_bytes(question.body[-4:]))
            if pages
            else (yield from real(router, question, slots))
        )

    return _listing


def _takes_any_index(real):
    def begin(watches, client, request_id, asked):
        if asked.from_index >> INDEX_BITS != watches._index >> INDEX_BITS and asked.from_index:
            own = watches._machine.shards.first_index + (asked.from_index & INDEX_MASK)
            asked = asked._replace(from_index=min(own, watches._index))
        return real(watches, client, request_id, asked)

    return begin


def _takes_over_late(real):
    def take_over(machine, order):
        table = machine.shards
        return real(
            machine,
            order._replace(
                seen=table.map,
                rows=tuple(
                    (slot, max(epoch, table.map.epochs[slot] + 1))
                    for slot, epoch in order.rows
                    if not table.is_here[slot]
                ),
            ),
        )

    return take_over


def _keeps_counters(real):
    return lambda machine, order: real(machine, order._replace(counter=0))


def _ignores_parcels(real):
    return lambda views, lost: real(views, set())


def _variant(name, broken, *make_patches, loses_shards=False):
    return Variant(
        name,
        broken,
        lambda: [make() for make in make_patches],
        nodes=1,
        run_ms=15_000,
        profile=LOSSY,
        shards=3,
        loses_shards=loses_shards,
    )


# fmt: off
VARIANTS = [
    _variant("MAP makes an owner", "a shard takes a row that names itself, without the parcel",
             lambda: wrapped(ShardMap, "merged", _merges_own_rows)),
    _variant("CHUNK ignores the epoch", "a late copy of a parcel is installed again",
             lambda: patch.object(Shards, "is_new", lambda table, label: not any(
                 table.is_here[slot] for slot, _ in label.rows))),
    _variant("DROP comes early", "the mover drops the parcel before it sends the last chunk",
             lambda: wrapped(moving, "deliver", _drops_early)),
    _variant("DROP names no parcel", "a late DROP removes the next parcel",
             lambda: patch.object(parcels, "drop", _drops_any)),
    _variant("chunks of two sources mix", "a shard has one list of chunks for all parcels",
             lambda: wrapped(parcels, "chunk", _mixes_sources)),
    _variant("retry at the new owner", "a command without a reply is sent to another shard",
             lambda: wrapped(Router, "_send", _retries_at_the_owner),
             lambda: wrapped(Router, "at", _gives_up_soon)),
    _variant("owner checked before the session", "a retry gets MOVED instead of its stored reply",
             lambda: wrapped(Gateway, "request", _checks_the_owner_first)),
    _variant("slot sessions stay", "a stream's session is not in the parcel",
             lambda: wrapped(Survey, "contents", _leaves_sessions)),
    _variant("lease replies not written out", "a retry is told that its lease was cancelled",
             lambda: patch.object(transfer, "_write_out_lease_replies", lambda *_: None)),
    _variant("counter not raised", "a key's version falls when it moves",
             lambda: wrapped(transfer, "raise_counters", _leaves_versions)),
    _variant("times not shifted", "a key expires early on a shard whose clock is ahead",
             lambda: patch.object(times._Shift, "deadline", lambda _, time_ms: time_ms)),
    _variant("deduplication ids stay", "a duplicate is enqueued after a move",
             lambda: wrapped(transfer, "copy", _leaves_dedup_ids)),
    _variant("link parted", "a topic moves without its subscriber",
             lambda: wrapped(Survey, "_add_queue", _ignores_links)),
    _variant("listing counts no slots", "it asks each shard once, and misses what is moving",
             lambda: wrapped(Router, "_listing", _trusts_the_map)),
    _variant("watch uses another shard's index", "it continues at the new owner without a gap",
             lambda: wrapped(Watches, "begin", _takes_any_index)),
    _variant("lost shard not refused", "a survivor installs its parcel after the slots were dealt",
             lambda: patch.object(Shards, "lost", lambda *_: set()), loses_shards=True),
    _variant("TAKE_OVER ignores the map", "a late one takes a slot that has moved on",
             lambda: wrapped(takeover, "take_over", _takes_over_late), loses_shards=True),
    _variant("counters do not jump", "ids in a lost shard's slots are given again",
             lambda: wrapped(takeover, "take_over", _keeps_counters), loses_shards=True),
    _variant("parcel for a lost shard ignored", "its slots start empty, although the data is there",
             lambda: wrapped(restoring, "_copies", _ignores_parcels), loses_shards=True)]
# fmt: on
