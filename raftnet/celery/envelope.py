"""A kombu message as the body of a raftnet message.

The body is kombu's usual JSON object with the headers, the properties and the encoded payload. It
starts with the headers that report/celerycalls.py shows, because listings read only a body's start.

A payload that does not fit is compressed as `task_compression` would do it, so any consumer's kombu
decompresses it. The headers stay readable.
"""

import base64
import time
from datetime import UTC, datetime
from typing import Any

from kombu.compression import compress
from kombu.utils.json import dumps, object_hook

from raftnet.input.jsonbounds import parse_json
from raftnet.limits import MachineConfig, WireConfig

Envelope = dict[str, Any]

DELAY_S_MAX = MachineConfig().delay_ms_max / 1000
_MESSAGE_BYTES_MAX = WireConfig().message_bytes_max
_LEADING_HEADERS = ("task", "id", "argsrepr", "kwargsrepr")


def encode(envelope: Envelope) -> bytes:
    """Return the bytes to enqueue. They may still be too large."""
    data = _as_json(envelope)
    if len(data) > _MESSAGE_BYTES_MAX and _can_compress(envelope):
        return _as_json(_compressed(envelope))
    return data


def _can_compress(envelope: Envelope) -> bool:
    is_compressed = envelope["headers"].get("compression")
    return not is_compressed and envelope["properties"]["body_encoding"] == "base64"


def _compressed(envelope: Envelope) -> Envelope:
    """Return a copy, because kombu uses the same headers again if it repeats the publish."""
    payload, method = compress(base64.b64decode(envelope["body"]), "zlib")
    return envelope | {
        "headers": envelope["headers"] | {"compression": method},
        "body": base64.b64encode(payload).decode(),
    }


def _as_json(envelope: Envelope) -> bytes:
    headers = envelope["headers"]
    leading = {name: headers[name] for name in _LEADING_HEADERS if name in headers}
    ordered = {
        "headers": leading | headers,
        "content-type": envelope["content-type"],
        "content-encoding": envelope["content-encoding"],
        "properties": envelope["properties"],
        "body": envelope["body"],
    }
    return dumps(ordered, separators=(",", ":")).encode()


def decode(data: bytes) -> Envelope:
    """Return the envelope in a message's body. Other data can raise any exception."""
    return parse_json(data.decode(), object_hook=object_hook)


def delay_s(headers: dict[str, Any]) -> float:
    """Return the time until a task's ETA, or the longest possible delay if that is shorter."""
    eta_text = headers.get("eta")
    if eta_text is None:
        return 0.0
    try:
        eta = datetime.fromisoformat(eta_text)
    except TypeError, ValueError:
        return 0.0  # the worker reports an invalid ETA
    if eta.tzinfo is None:
        eta = eta.replace(tzinfo=UTC)  # as a worker reads it
    return min(max(eta.timestamp() - time.time(), 0.0), DELAY_S_MAX)
