"""The one-line text of a THROTTLE. describe.py selects it, and states the rules."""

from raftnet.wire.throttle import decode_throttle


def describe_throttle(command: bytes) -> str:
    """Return the arguments of a THROTTLE."""
    found = decode_throttle(command)
    return (
        f"spare {found.spare} few {found.few} queues {found.queues} replies {found.reply_bytes}"
        if found.few
        else "off"
    )
