"""The UUID form of a message id, which SQS clients see as the MessageId (docs/sqs.md).

The second and the last group of digits are the id. The others come from the name of the queue.
"""

import re

_UUID = re.compile(
    r"[0-9a-f]{8}-([0-9a-f]{4})-[0-9a-f]{4}-[0-9a-f]{4}-([0-9a-f]{12})", re.ASCII | re.IGNORECASE
).fullmatch


def format_uuid(queue: bytes, message_id: int) -> str:
    """Return the UUID of a message. It has the version 4, because validators expect one."""
    import hashlib  # most commands do not load it

    name, number = hashlib.sha256(queue).hexdigest(), f"{message_id:016x}"
    return f"{name[:8]}-{number[:4]}-4{name[8:11]}-8{name[11:14]}-{number[4:]}"


def id_in_uuid(text: str) -> int:
    """Return the message id in a UUID, or 0 if the text is no UUID."""
    found = _UUID(text)
    return int(found[1] + found[2], 16) if found else 0
