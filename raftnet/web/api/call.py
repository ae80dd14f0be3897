"""Call: the argument of a route handler."""

import contextlib
import re
from dataclasses import dataclass
from typing import Any

from raftnet.client.aio.client import AsyncClient
from raftnet.client.aio.queue import AsyncQueue
from raftnet.client.internal.shardmap import shard_of
from raftnet.client.values.receipts import parse_receipt
from raftnet.errors import MalformedError
from raftnet.web.http.messages import JSON, Request
from raftnet.web.service import Service
from raftnet.wire.slots import Subject, slot_of_delivery

_QUALITY = re.compile(r";\s*q=([01](?:\.[0-9]*)?|\.[0-9]+)")


@dataclass(slots=True)
class Call:
    """A parsed request. `names` has the decoded path parameters, and `given` the query parameters
    that were present."""

    service: Service
    request: Request
    names: dict[str, bytes]
    given: dict[str, Any]
    client: AsyncClient  # the service's client, or a separate one for an Idempotency-Key
    has_key: bool = False  # an Idempotency-Key applies, so a retry gets the same reply

    @property
    def queue(self) -> AsyncQueue:
        """Return the queue that the path names."""
        return self.client.queue(self.name("queue"))

    @property
    def shard(self) -> int:
        """Return the number of the shard that owns the queue, key, topic or first receipt in the
        path. Return 0 if the path has none of these, or if the cluster is not sharded."""
        names = self.names
        subject: Subject | None = names.get("queue") or names.get("key") or names.get("topic")
        if "receipts" in names:
            with contextlib.suppress(MalformedError):
                first_receipt = self.name("receipts").split(",")[0]
                # A receipt is ID:DELIVERY. The delivery number contains the slot (hash bucket) of
                # the message's queue, and each slot belongs to one shard.
                _, delivery = parse_receipt(first_receipt)
                subject = slot_of_delivery(delivery)
        return shard_of(self.service.client, subject)

    def name(self, part: str) -> str:
        """Return the path parameter `part` as text. Bytes that are not UTF-8 become surrogates."""
        return self.names[part].decode("utf-8", "surrogateescape")

    @property
    def has_body(self) -> bool:
        """Return whether the client sent a body, even an empty one. `curl -X POST` sends none."""
        headers = self.request.headers
        return "content-length" in headers or "transfer-encoding" in headers

    @property
    def wants_json(self) -> bool:
        """Return whether the client asks for JSON (`curl --json`) and does not prefer text."""
        accept = self.request.headers.get("accept", "").lower()
        if JSON not in accept:
            return False
        qualities = {}  # the client's preference (`q=`), by media type
        for item in accept.split(","):
            media_type = item.partition(";")[0].strip()
            match = _QUALITY.search(item)
            if match:
                qualities[media_type] = float(match[1])
            else:
                qualities[media_type] = 1.0
        # For text, the most specific media type counts.
        wildcard_quality = qualities.get("text/*", qualities.get("*/*", 0.0))
        text_quality = qualities.get("text/plain", wildcard_quality)
        json_quality = qualities.get(JSON, 0.0)
        return json_quality > 0 and json_quality >= text_quality
