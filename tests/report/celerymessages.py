"""Messages as raftnet's transport for Celery stores them."""

import base64
import json

TASK_ID = "0b9c1c0e-5a3f-4d7e-9f41-6c2a8e7d3b15"
CALL = "shop.add(1, 2, width=80)"
ABSENT = object()


def celery_message(**changes: object) -> bytes:
    """Return the message for CALL with these headers changed. ABSENT removes a header."""
    headers = {
        "task": "shop.add",
        "id": TASK_ID,
        "argsrepr": "(1, 2)",
        "kwargsrepr": "{'width': 80}",
        "lang": "py",
        "eta": None,
        "retries": 0,
    } | changes
    envelope = {
        "headers": {name: value for name, value in headers.items() if value is not ABSENT},
        "content-type": "application/json",
        "content-encoding": "utf-8",
        "properties": {"body_encoding": "base64"},
        "body": base64.b64encode(b'[["secret"], {}, {}]').decode(),
    }
    return json.dumps(envelope, separators=(",", ":")).encode()
