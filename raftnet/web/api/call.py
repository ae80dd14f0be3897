"""Call: the argument of a route handler."""

import re
from dataclasses import dataclass
from typing import Any

from raftnet.client.aio.client import AsyncClient
from raftnet.client.aio.queue import AsyncQueue
from raftnet.web.http.messages import JSON, Request
from raftnet.web.service import Service

_QUALITY = re.compile(r";\s*q=([01](?:\.[0-9]*)?|\.[0-9]+)")


@dataclass(slots=True)
class Call:
    """A parsed request. `names` has the decoded path parameters, and `given` the query parameters
    that were present."""

    service: Service
    request: Request
    names: dict[str, bytes]
    given: dict[str, Any]
    client: AsyncClient                 # the service's, or a separate one for an Idempotency-Key
    has_key: bool = False               # if so, a retry of this request gets the same reply

    @property
    def queue(self) -> AsyncQueue:
        """Return the queue that the path names."""
        return self.client.queue(self.name("queue"))

    def name(self, part: str) -> str:
        """Return a path parameter as a name for the library."""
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
        qualities = {}
        for item in accept.split(","):
            quality = _QUALITY.search(item)
            qualities[item.partition(";")[0].strip()] = float(quality[1]) if quality else 1.0
        of_text = qualities.get("text/plain", qualities.get("text/*", qualities.get("*/*", 0.0)))
        of_json = qualities.get(JSON, 0.0)
        return of_json > 0 and of_json >= of_text
