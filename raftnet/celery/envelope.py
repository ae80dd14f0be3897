"""A kombu message as the body of a raftnet message.

The body is kombu's usual JSON object with the headers, the properties and the encoded payload. It
starts with the headers that report/celerycalls.py shows, because listings read only a body's start.
"""

import time
from datetime import UTC, datetime
from typing import Any

from kombu.utils.json import dumps, loads

from raftnet.config import MachineConfig

Envelope = dict[str, Any]

DELAY_S_MAX = MachineConfig().delay_ms_max / 1000
_LEADING_HEADERS = ("task", "id", "argsrepr", "kwargsrepr")


def encode(envelope: Envelope) -> bytes:
    """Return the bytes to enqueue."""
    headers = envelope["headers"]
    leading = {name: headers[name] for name in _LEADING_HEADERS if name in headers}
    ordered = {"headers": leading | headers,
               "content-type": envelope["content-type"],
               "content-encoding": envelope["content-encoding"],
               "properties": envelope["properties"],
               "body": envelope["body"]}
    return dumps(ordered, separators=(",", ":")).encode()


def decode(data: bytes) -> Envelope:
    """Return the envelope in a message's body. Other data can raise any exception."""
    return loads(data)


def delay_s(headers: dict[str, Any]) -> float:
    """Return the time until a task's ETA, or the longest possible delay if that is shorter."""
    eta_text = headers.get("eta")
    if eta_text is None:
        return 0.0
    try:
        eta = datetime.fromisoformat(eta_text)
    except (TypeError, ValueError):
        return 0.0      # the worker reports an invalid ETA
    if eta.tzinfo is None:
        eta = eta.replace(tzinfo=UTC)       # as a worker reads it
    return min(max(eta.timestamp() - time.time(), 0.0), DELAY_S_MAX)
