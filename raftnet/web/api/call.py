"""`Call` is the argument of a route handler; `Service` is the state that calls share."""

import functools
import re
from collections import Counter
from contextlib import AsyncExitStack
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
from raftnet.web.shardservices import ShardServices
from raftnet.web.streams.streams import Streams
from raftnet.wire.auth import Grant

_QUALITY = re.compile(r";\s*q=([01](?:\.[0-9]*)?|\.[0-9]+)")


@dataclass
class Service:
    """The shared state of a web process; if the cluster has tokens, that of one token's calls."""

    client: AsyncClient                 # for all calls without an Idempotency-Key
    page: Stream | None = None          # feeds the dashboard; None if there is none
    grant: Grant | None = None          # the token's rights; None if the cluster has no tokens
    once: Once = field(init=False)      # for calls with an Idempotency-Key
    acks: Acks = field(init=False)      # acknowledges messages that were taken
    observer: Observer = field(init=False)      # polls the nodes
    streams: Streams = field(init=False)
    requests: Counter[tuple[str, int]] = field(default_factory=Counter)     # by route and status
    scraper: Scraper = field(init=False)
    shards: ShardServices = field(init=False)   # for the parameter `shard`

    def __post_init__(self) -> None:
        self.once = Once(self.client)
        self.acks = Acks(self.client)
        self.observer = Observer(self.client)
        self.streams = Streams(self.client)
        self.scraper = Scraper(self.observer, self.requests)
        self.shards = ShardServices(self.client, self._of_shard)

    def for_token(self, client: AsyncClient, grant: Grant, scope: str) -> "Service":
        """Return the service of a token, whose `client` it uses for everything. Only a token
        without a prefix shares this service's view of the cluster. `scope`: see Once."""
        service = Service(client, grant=grant, requests=self.requests)
        service.once = Once(client, scope, self.once)
        service.shards = ShardServices(client, functools.partial(self._of_token, grant))
        if not grant.prefix:
            service.observer, service.scraper, service.page = self.observer, self.scraper, self.page
        return service

    async def _of_shard(self, client: AsyncClient, _: int, stack: AsyncExitStack) -> "Service":
        """Return the service of another shard. Its plots are kept in memory only."""
        service = Service(client, requests=self.requests)
        if self.page is not None:
            service.page = await stack.enter_async_context(self.page.of_shard(service.observer))
        return service

    async def _of_token(self, grant: Grant, client: AsyncClient, number: int,
                        _: AsyncExitStack) -> "Service":
        """Return a token's service of another shard, which shares this process's view of it."""
        return (await self.shards.get(number) or self).for_token(client, grant, "")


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
