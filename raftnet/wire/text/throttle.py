"""The one-line text of a THROTTLE. describe.py selects it, and states the rules."""

from raftnet.wire.throttle import decode_throttle


def describe_throttle(command: bytes) -> str:
    """Describe the arguments of a THROTTLE."""
    spare, few, queues, reply_bytes = decode_throttle(command)
    if not few:
        return "off"
    return f"spare {spare} few {few} queues {queues} replies {reply_bytes}"
