"""Reads one schedule with its message, which Client.schedules leaves out. For raftnet.tasks."""

from raftnet.client.calls import schedules
from raftnet.client.client import Client
from raftnet.client.values.checks import queue_name
from raftnet.wire.schedules import Schedule


def stored_schedule(client: Client, queue: str, name: str) -> Schedule | None:
    """Return the schedule, if it exists."""
    return client._perform(schedules.get(queue_name(queue), name))
