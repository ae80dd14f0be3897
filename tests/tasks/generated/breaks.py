"""Deliberate breaks of raftnet.tasks, which the generated workflows must catch."""

import math
from unittest import mock

from raftnet.tasks.testing.memory import MemoryClient
from raftnet.tasks.workflows import matching, settling
from raftnet.tasks.workflows.aio import introspection
from raftnet.tasks.workflows.aio.replay import Replay
from raftnet.tasks.workflows.checkpoints import Checkpoints
from raftnet.tasks.workflows.events import Inbox
from raftnet.tasks.workflows.parts import Writer

_suspend, _execute, _plan = settling.suspend, MemoryClient.execute, Writer.plan


def _until_the_last(store, inbox, waits):
    _suspend(store, inbox, dict([max(waits.items(), key=lambda item: item[1].until)]))


def _without_lease(client, operations, when=None):
    return _execute(client, operations, when and [{"kv": "none", "absent": True}, *when[1:]])


def _without_tail(writer, *arguments):
    writer.head = writer.head._replace(tail=b"")
    return _plan(writer, *arguments)


# By name: the patch, and the text of a problem that it must cause.
BREAKS = {
    "results by position": (
        mock.patch.object(matching, "result_positions", lambda _, __, calls: range(len(calls))),
        "wrong result",
    ),
    "a TaskGroup cancels steps": (
        mock.patch.object(introspection, "is_cancelled_by_group", bool),
        "healthy step repeated",
    ),
    "a job waits for its last wait": (
        mock.patch.object(settling, "suspend", _until_the_last),
        "wrong time",
    ),
    "a job sleeps although an event has arrived": (
        mock.patch.object(Inbox, "unchanged", None),
        "does not end",
    ),
    "checkpoints need no lease": (
        mock.patch.object(MemoryClient, "execute", _without_lease),
        "key left",
    ),
    "a replay does not catch up first": (
        mock.patch.object(Replay, "_first_missing_rank", lambda _: math.inf),
        "step: ",
    ),
    "parts lose their tail": (mock.patch.object(Writer, "plan", _without_tail), "step repeated"),
    "success keeps the parts": (
        mock.patch.object(Checkpoints, "deletes", lambda store: [{"delete": store.keys.steps}]),
        "key left",
    ),
}
