"""Call: the argument of an SQS operation. It also converts between queue names, URLs and ARNs."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from urllib.parse import quote, unquote_to_bytes

from raftnet.client.aio.client import AsyncClient
from raftnet.client.values.checks import to_bytes
from raftnet.config import WireConfig
from raftnet.report.jsonforms import printable
from raftnet.web.api.call import Service
from raftnet.web.http.messages import Request
from raftnet.web.sqs.catalog import Catalog, Record, not_found
from raftnet.web.sqs.errors import SqsError, shown
from raftnet.web.sqs.fields import Fields, is_identifier
from raftnet.web.sqs.repeats import Repeats
from raftnet.web.sqs.signature import scope_of

ACCOUNT = "000000000000"
_NAME_BYTES_MAX = WireConfig().queue_name_bytes_max


@dataclass(slots=True)
class Call:
    """A parsed request. An operation may set `told`, which is passed on to its Response."""

    service: Service            # of the request's token
    catalog: Catalog
    repeats: Repeats
    request: Request
    fields: Fields
    key_id: str                 # empty if the cluster has no tokens
    is_https: bool
    told: Callable[[bool], Awaitable[None]] | None = None

    @property
    def client(self) -> AsyncClient:
        """The client of the request's token."""
        return self.service.client

    @property
    def prefix(self) -> bytes:
        """The prefix to which the request's token is limited."""
        return self.service.grant.prefix if self.service.grant else b""

    @property
    def invocation_id(self) -> str:
        """The id that an SDK sends with every attempt of one call, or "" if there is none."""
        found = self.request.headers.get("amz-sdk-invocation-id", "")
        return found if is_identifier(found) else ""

    def queue_name(self) -> str:
        """Return the name at the end of the field QueueUrl. Raises SqsError."""
        last = self.fields.required("QueueUrl", str).rstrip("/").rpartition("/")[2]
        name = unquote_to_bytes(last.encode("utf-8", "replace"))
        return self.allowed(name.decode("utf-8", "surrogateescape"))

    async def queue(self) -> tuple[str, Record]:
        """Return the name and the recent attributes of the queue in QueueUrl. Raises SqsError."""
        name = self.queue_name()
        return name, await self.catalog.recent(self.client, name)

    def allowed(self, name: str) -> str:
        """Return the name, or raise SqsError if it cannot exist or is outside the token's prefix.
        The nodes check the prefix too, but all tokens share the catalog's cache."""
        try:
            data = name.encode("utf-8", "surrogateescape")
        except UnicodeEncodeError:
            raise not_found(name) from None
        if not data.startswith(self.prefix):
            raise SqsError("AccessDenied", f"the queue {shown(name)} is outside your token's "
                           f"prefix {shown(printable(self.prefix))}: use a name with that prefix, "
                           "or another token")
        if not 1 <= len(data) <= _NAME_BYTES_MAX:
            raise not_found(name)
        return name

    def url_of(self, name: str) -> str:
        """Return a queue's URL, at the address that the client has used."""
        headers = self.request.headers
        is_https = self.is_https or headers.get("x-forwarded-proto") == "https"
        return (f"{'https' if is_https else 'http'}://{headers.get('host', 'localhost')}/{ACCOUNT}/"
                f"{quote(to_bytes(name), safe='')}")

    def arn_of(self, name: str) -> str:
        """Return a queue's ARN, in the region that the client has named."""
        return f"arn:aws:sqs:{scope_of(self.request)[0]}:{ACCOUNT}:{printable(to_bytes(name))}"
