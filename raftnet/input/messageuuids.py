"""The UUID form of a message id, which SQS clients see as the MessageId (docs/switching/sqs.md).

The second and the last group of digits are the id. The others come from the name of the queue.
"""

import re

_match_uuid = re.compile(
    r"[0-9a-f]{8}-([0-9a-f]{4})-[0-9a-f]{4}-[0-9a-f]{4}-([0-9a-f]{12})", re.ASCII | re.IGNORECASE
).fullmatch


def format_uuid(queue: bytes, message_id: int) -> str:
    """Return the UUID of a message.

    The fixed digits 4 and 8 mark it as a standard UUID of version 4, which validators expect.
    """
    import hashlib  # most commands do not load it

    queue_hash = hashlib.sha256(queue).hexdigest()
    id_hex = f"{message_id:016x}"
    return f"{queue_hash[:8]}-{id_hex[:4]}-4{queue_hash[8:11]}-8{queue_hash[11:14]}-{id_hex[4:]}"


def id_in_uuid(text: str) -> int:
    """Return the message id in a UUID, or 0 if the text is not a UUID."""
    match = _match_uuid(text)
    if not match:
        return 0
    return int(match[1] + match[2], 16)
