"""Broken variants of RECEIVE and SETTLE.

As in broken_raft.py, each function turns the real code into the broken one.
"""

from unittest.mock import patch

from raftnet.machine.contents.message import Message
from raftnet.machine.operations.groupsandjobs import GroupsAndJobs
from raftnet.machine.operations.receives import Receives
from tests.tools.simulation.breaking import Variant, wrapped
from tests.tools.simulation.broken_jobs import CALM, RUN_MS


def _by_id_alone(real):
    def _settle(receives, queue, settle, message_id, delivery):
        found = queue.indexed(message_id)
        if isinstance(found, Message) and found.receipt:
            delivery = found.receipt
        return real(receives, queue, settle, message_id, delivery)

    return _settle


def _ready_at_once(gate, name, queue, message):
    gate._executor.deliveries.put(name, queue, message.at(message.place, message.ready_ms))


def _receives(name: str, broken: str, make_patch) -> Variant:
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
        with_receives=True,
    )


VARIANTS = [
    _receives(
        "any late receipt counts",
        "a late receipt is not compared with the last delivery",
        lambda: wrapped(Receives, "_settle", _by_id_alone),
    ),
    _receives(
        "a batch returns as ready",
        "a message that returns from a batch is ready at once",
        lambda: patch.object(GroupsAndJobs, "rejoin", _ready_at_once),
    ),
]
