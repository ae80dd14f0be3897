"""Changing a queue's settings, with a check that a pause would stop something.

A pause stops the deliveries to a queue's consumers. It does not stop a topic's copies.
"""

from typing import Any

from raftnet.client.calls import queues, topics
from raftnet.client.calls.operation import Steps
from raftnet.client.values.settings import setting_values
from raftnet.errors import StateRefusedError
from raftnet.input.quoting import shown
from raftnet.wire.commands import Status
from raftnet.wire.queuecommands import Setting


def configure(queue: bytes, settings: dict[str, Any]) -> Steps[None]:
    """Change the given settings. Raises StateRefusedError, and changes nothing, if they would pause
    a topic that has no messages of its own."""
    values = setting_values(settings)
    if values.get(Setting.PAUSED):
        yield from _check_pause(queue, has_other_settings=len(values) > 1)
    yield from queues.configure(queue, settings)


def _check_pause(queue: bytes, has_other_settings: bool) -> Steps[None]:
    description = yield queues.describe(queue, None)
    if not description.subscribers:
        return
    if description.ready or description.delayed or description.leased or description.behind:
        return
    # A program may write back all the settings that it has read.
    if has_other_settings and description.settings.get(Setting.PAUSED):
        return
    name = topics.as_text(queue)
    own_subscriptions = yield from topics.subscriptions(None, name, None)
    if not own_subscriptions:
        raise StateRefusedError(
            Status.WRONG_STATE,
            f"{shown(name)} is a topic, and a pause would not stop its copies: pause its "
            "subscribers, which `subscriptions` lists",
        )
