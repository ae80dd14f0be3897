"""The one-line text that shows a THROTTLE in the log. describe.py selects it.

With that command, the leader limits deliveries: each one costs its queue a *credit*.
"""

from raftnet.wire.throttle import decode_throttle


def describe_throttle(command: bytes) -> str:
    """Describe the arguments of a THROTTLE."""
    # The queues share `spare` credits. Up to `queues` of them may draw, at least `few` each.
    spare, few, queues, reply_bytes = decode_throttle(command)
    if not few:  # 0 turns the throttle off
        return "off"
    return f"spare {spare} few {few} queues {queues} replies {reply_bytes}"
