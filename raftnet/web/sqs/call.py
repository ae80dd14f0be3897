"""Call: the argument of an SQS operation. It also converts between queue names, URLs and ARNs."""

import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from urllib.parse import quote, unquote

from raftnet.client.aio.client import AsyncClient
from raftnet.client.aio.shardmap import shard_of
from raftnet.client.calls.topics import as_text
from raftnet.client.values.checks import to_bytes
from raftnet.config import WireConfig
from raftnet.report.jsonforms import printable
from raftnet.web.http.messages import Request
from raftnet.web.service import Service
from raftnet.web.sqs.attributes import name_in_arn
from raftnet.web.sqs.catalog import Catalog, Record, not_found
from raftnet.web.sqs.errors import SqsError, shown
from raftnet.web.sqs.fields import Fields, is_identifier
from raftnet.web.sqs.repeats import Repeats
from raftnet.web.sqs.signature import scope_of

ACCOUNT = "000000000000"
_AFTER_ACCOUNT = re.compile(r"[^/]/[0-9]{12}/(.+)", re.DOTALL).search
_NAME_BYTES_MAX = WireConfig().queue_name_bytes_max


@dataclass(slots=True)
class Call:
    """A parsed request. An operation may set `told`, which is passed on to its Response."""

    service: Service  # of the request's token
    catalog: Catalog
    repeats: Repeats
    request: Request
    fields: Fields
    key_id: str  # empty if the cluster has no tokens
    is_https: bool
    keep_client: Callable[[], object] = bool  # keeps `client` open while the current task runs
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
        headers = self.request.headers  # the second name is that of the SDK for PHP
        found = headers.get("amz-sdk-invocation-id") or headers.get("aws-sdk-invocation-id", "")
        return found if is_identifier(found) else ""

    @property
    def shard(self) -> int:
        """The shard of the queue in QueueUrl, QueueName or SourceArn; 0 if there is none."""
        try:
            name = self.fields.optional("QueueName", str) or name_in_arn(
                self.fields.optional("SourceArn", str) or ""
            )
            return shard_of(
                self.client, to_bytes(self.allowed(name) if name else self.queue_name())
            )
        except SqsError:
            return 0

    def queue_name(self) -> str:
        """Return the name at the end of the field QueueUrl. Raises SqsError."""
        url = self.fields.required("QueueUrl", str).rstrip("/")
        match = _AFTER_ACCOUNT(url)  # ACCOUNT/a/b is the queue "a/b", never the queue "b"
        name = match[1] if match else url.rpartition("/")[2]
        if len(name) > 3 * _NAME_BYTES_MAX:  # decoding megabytes of escapes would be slow
            raise not_found(name)
        return self.allowed(unquote(name, errors="surrogateescape"))

    async def queue(self) -> tuple[str, Record]:
        """Return the name and the recent attributes of the queue in QueueUrl. Raises SqsError."""
        name = self.queue_name()
        return name, await self.catalog.recent(self.client, name)

    def allowed(self, name: str) -> str:
        """Return the name, or raise SqsError if it cannot exist or is outside the token's prefix.
        The nodes check the prefix too, but all tokens share the catalog's cache."""
        if not is_name(name):
            raise not_found(name)
        data = to_bytes(name)
        if not data.startswith(self.prefix):
            raise SqsError(
                "AccessDenied",
                f"the queue {shown(name)} is outside your token's "
                f"prefix {shown(printable(self.prefix))}: use a name with that prefix, "
                "or another token",
            )
        return as_text(data)

    def url_of(self, name: str) -> str:
        """Return a queue's URL, at the address that the client has used."""
        headers = self.request.headers
        is_https = self.is_https or headers.get("x-forwarded-proto") == "https"
        return (
            f"{'https' if is_https else 'http'}://{headers.get('host', 'localhost')}/{ACCOUNT}/"
            f"{quote(to_bytes(name), safe='')}"
        )

    def arn_of(self, name: str) -> str:
        """Return a queue's ARN, in the region that the client has named."""
        return f"arn:aws:sqs:{scope_of(self.request)[0]}:{ACCOUNT}:{printable(to_bytes(name))}"


def is_name(text: str) -> bool:
    """Return whether the cluster can have a queue of that name."""
    try:
        return 1 <= len(text.encode("utf-8", "surrogateescape")) <= _NAME_BYTES_MAX
    except UnicodeEncodeError:
        return False
