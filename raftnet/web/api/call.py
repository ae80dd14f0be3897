"""What a route's function is given, `Call`; what all calls of a process share, `Service`."""

import re
from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from raftnet.client.aio.client import AsyncClient
from raftnet.client.aio.queue import AsyncQueue
from raftnet.web.api.delivery import Acks
from raftnet.web.http.messages import JSON, Request
from raftnet.web.metrics.scraper import Scraper
from raftnet.web.observer.observer import Observer
from raftnet.web.once import Once
from raftnet.web.page.stream import Stream
from raftnet.web.streams.streams import Streams

_QUALITY = re.compile(r";\s*q=([01](?:\.[0-9]*)?|\.[0-9]+)")


@dataclass
class Service:
    """Of a web process."""

    client: AsyncClient                 # all calls without a key share its sessions
    page: Stream | None = None          # what the page shows; None: there is none
    once: Once = field(init=False)      # those with one
    acks: Acks = field(init=False)      # of messages that were taken
    observer: Observer = field(init=False)      # what all nodes tell
    streams: Streams = field(init=False)
    requests: Counter[tuple[str, int]] = field(default_factory=Counter)     # by route and status
    scraper: Scraper = field(init=False)

    def __post_init__(self) -> None:
        self.once = Once(self.client)
        self.acks = Acks(self.client)
        self.observer = Observer(self.client)
        self.streams = Streams(self.client)
        self.scraper = Scraper(self.observer, self.requests)


@dataclass(slots=True)
class Call:
    """A request, read: `names` are the parts of its path, `given` the parameters of its query that
    were there."""

    service: Service
    request: Request
    names: dict[str, bytes]
    given: dict[str, Any]
    client: AsyncClient                 # of the service; with an Idempotency-Key one for it alone
    has_key: bool = False               # a repetition of this request gets the same reply

    @property
    def queue(self) -> AsyncQueue:
        """The one that the path names."""
        return self.client.queue(self.names["queue"].decode("utf-8", "surrogateescape"))

    @property
    def has_body(self) -> bool:
        """Whether the client sent one, be it empty: `curl -X POST` sends none."""
        headers = self.request.headers
        return "content-length" in headers or "transfer-encoding" in headers

    @property
    def wants_json(self) -> bool:
        """Whether the client asks for it, as `curl --json` does, and does not prefer text."""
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
