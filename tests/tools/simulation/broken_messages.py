"""Broken variants of cancel, promote and the listing of messages.

As in broken_raft.py, each function turns the real code into the broken one.
"""

from unittest.mock import patch

from raftnet.machine.contents import plainbyid
from raftnet.machine.contents.leases import Lease
from raftnet.machine.contents.message import Message
from raftnet.machine.contents.queue import Queue
from raftnet.machine.operations import groupsandjobs, messagelisting
from raftnet.machine.operations.groupsandjobs import GroupsAndJobs
from raftnet.machine.operations.messageoperations import MessageOperations
from raftnet.wire.messagecommands import IdOutcome
from tests.tools.simulation.breaking import Variant, wrapped
from tests.tools.simulation.broken_jobs import CALM, RUN_MS, during


def _cancels_leased(real):
    def _cancel(operations, name, queue, ids):
        found = real(operations, name, queue, ids)
        for number in ids:
            if isinstance(lease := queue.indexed(number), Lease) and not lease.message.tags:
                operations._executor.deliveries.finish(lease)
                found[number] = IdOutcome.DONE
        return found

    return _cancel


def _as_purged(gate, name, queue, message, state, text, is_inside, leave=GroupsAndJobs.leave):
    leave(gate, name, queue, message, state, groupsandjobs.PURGED, is_inside)


def _skips_the_gate(gate, name, queue, message, join=GroupsAndJobs.join):
    with (
        patch.object(groupsandjobs, "_limit_of", lambda _: 1_000),
        patch.object(groupsandjobs.Groups, "first_behind", lambda *_: None),
    ):
        join(gate, name, queue, message)


def _promotes_all(real):
    def _promote(operations, name, queue, ids, **options):
        found = real(operations, name, queue, ids, **options)
        if IdOutcome.DONE in found.values():
            real(operations, name, queue, [message.id for _, _, message in queue.delayed or ()])
        return found

    return _promote


def _skips_one(real):
    def _position(found):
        position = real(found)
        return position._replace(place=position.place + 1)

    return _position


def _variant(name: str, broken: str, make_patch) -> Variant:
    return Variant(
        name,
        broken,
        lambda: [make_patch()],
        run_ms=RUN_MS,
        profile=CALM,
        workers=4,
        with_endings=True,
        with_jobs=True,
        with_messages=True,
    )


# fmt: off
VARIANTS = [
    _variant("cancel lets nobody in", "a cancelled message leaves the rest of its group behind",
             lambda: during(MessageOperations, "cancel", Queue, "take_behind", lambda *_: None)),
    _variant("cancel removes a leased message", "a message is cancelled while a consumer has it",
             lambda: wrapped(MessageOperations, "cancel", _cancels_leased)),
    _variant("cancel leaves the message", "a plain message is reported cancelled, but stays",
             lambda: during(MessageOperations, "cancel", plainbyid, "take_out", plainbyid.find)),
    _variant("cancel is not undone", "an aborted transaction loses the plain messages it cancelled",
             lambda: during(MessageOperations, "cancel", plainbyid, "put_back", lambda *_: None)),
    _variant("cancel reports purged", "a cancelled job's result has the wrong reason",
             lambda: during(MessageOperations, "cancel", GroupsAndJobs, "leave", _as_purged)),
    _variant("promote skips the gate", "a promoted message is ready although its group is busy",
             lambda: during(MessageOperations, "_promote", GroupsAndJobs, "join", _skips_the_gate)),
    _variant("promote ends all delays", "the queue's other delayed messages become ready too",
             lambda: wrapped(MessageOperations, "_promote", _promotes_all)),
    _variant("promote keeps the expiry", "the time to live still starts at the old due time",
             lambda: patch.object(Message, "expiring", lambda message, _: message)),
    _variant("a cursor skips a message", "the next page starts one place too late",
             lambda: wrapped(messagelisting, "_position", _skips_one))]
# fmt: on
