"""Recognizes Celery's own queues, and the send time in its tasks, without importing Celery.

Celery makes some queues for itself, for remote control and events. Only the name distinguishes them
from an application's queues, because Celery's workers store nothing else about them. Each kind of
name has a random part, which a name that a person has chosen lacks. Any `global_keyprefix` may come
first.

The state machine uses `is_celery_internal`, so a change to it needs a new state version.
"""

import re

# Such a queue has a backlog if its oldest ready message is this old. That is shorter than the 5 s
# after which an event expires.
BACKLOG_MS = 2_000

# The property of a task's message with the time at which it was sent (celery/sendtimes.py).
SENT_PROPERTY = "raftnet_sent"

_SEND_TIME = re.compile(rb'("%b":\[[0-9.]+)(?:,[0-9]+)?\]' % SENT_PROPERTY.encode())
_UUID = rb"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"
_REPLIES = re.compile(_UUID + rb"\.reply\.")  # UUID.reply.celery.pidbox
_COMMANDS = re.compile(rb"\.pidbox\.[0-9a-f]{8}\Z")  # celery@HOST.celery.pidbox.5f0c9a1e
_EVENTS = re.compile(rb"celeryev\." + _UUID + rb"\Z")  # celeryev.UUID
_HINT = re.compile(rb"\.pidbox|celeryev\.")  # a fast first test, for scans of all queues


def is_celery_internal(name: bytes) -> bool:
    """Return whether a queue carries Celery's commands, replies or events."""
    if not _HINT.search(name):  # a fast test that rules out most names
        return False
    # A worker's command queue has a name such as celery@HOST.celery.pidbox.5f0c9a1e.
    has_commands = b"@" in name and bool(_COMMANDS.search(name))
    return has_commands or is_celery_replies(name) or bool(_EVENTS.search(name))


def is_celery_replies(name: bytes) -> bool:
    """Return whether a queue carries the replies to remote control.

    Each health check creates such a queue, with a name such as UUID.reply.celery.pidbox.
    """
    return name.endswith(b".pidbox") and bool(_REPLIES.search(name))


def without_cluster_time(body: bytes) -> bytes:
    """Return a message for an export. If it is a task of Celery, its send time by the cluster's
    clock becomes 0, for unknown. Otherwise the task would count as sent at its import, and so would
    run although it was revoked before."""
    return _SEND_TIME.sub(rb"\1,0]", body)
