"""The one-line text that shows a THROTTLE in the log. describe.py selects it.

With that command, the leader limits deliveries: each one costs its queue a *credit*.
"""

from raftnet.wire.throttle import decode_throttle


def describe_throttle(command: bytes) -> str:
    """Describe the arguments of a THROTTLE."""
    # Up to `queues_max` queues may take some of the `shared` credits, at least `share_min` each.
    # `reply_bytes_max` limits the replies that the cluster stores for retries.
    shared, share_min, queues_max, reply_bytes_max = decode_throttle(command)
    if not share_min:  # 0 turns the throttle off
        return "off"
    return f"spare {shared} few {share_min} queues {queues_max} replies {reply_bytes_max}"
