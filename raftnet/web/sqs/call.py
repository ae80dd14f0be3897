"""Call: the argument of an SQS operation. It also converts between queue names, URLs and ARNs.

A *token* is raftnet's credential, which an SQS client uses as its access key. A token may be
limited to the queues whose names have a certain *prefix*. A queue's *record* has its SQS attributes
and tags, and the *catalog* reads and caches the records.
"""

import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from urllib.parse import quote, unquote

from raftnet.client.aio.client import AsyncClient
from raftnet.client.calls.topics import as_text
from raftnet.client.internal.shardmap import shard_of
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
from raftnet.wire.auth import Role

ACCOUNT = "000000000000"
_search_name_after_account = re.compile(r"[^/]/[0-9]{12}/(.+)", re.DOTALL).search
_NAME_BYTES_MAX = WireConfig().queue_name_bytes_max


@dataclass(slots=True)
class Call:
    """A parsed request, and the objects that its operation works with."""

    service: Service  # has the cluster client and the rights of the request's token
    catalog: Catalog
    repeats: Repeats
    request: Request
    fields: Fields
    key_id: str  # the access key id; empty if the cluster has no tokens
    is_https: bool
    own_client: AsyncClient  # the web process's client; only `lookup_client` may use it
    # Keeps `client` open while the current task runs. The default does nothing.
    keep_client: Callable[[], object] = bool
    # An operation may set this callback to learn whether its answer arrived (see `Response.told`).
    told: Callable[[bool], Awaitable[None]] | None = None

    @property
    def client(self) -> AsyncClient:
        """The cluster client that acts with the rights of the request's token."""
        return self.service.client

    @property
    def can_only_send(self) -> bool:
        """Whether the request's token has the role send."""
        return self.service.grant is not None and self.service.grant.role == Role.SEND

    @property
    def lookup_client(self) -> AsyncClient:
        """The client that reads the record of a queue whose name `allowed` has accepted.

        Sending a message needs the record. A token with the role send may not read it, so the web
        process does that with its own rights.
        """
        if self.can_only_send:
            return self.own_client
        return self.client

    @property
    def prefix(self) -> bytes:
        """The prefix to which the request's token is limited; empty if there is none."""
        if self.service.grant:  # the token's rights; None if the cluster has no tokens
            return self.service.grant.prefix
        return b""

    @property
    def invocation_id(self) -> str:
        """The id that an SDK sends with every attempt of one call, or "" if there is none."""
        headers = self.request.headers
        # The SDK for PHP uses the second header.
        value = headers.get("amz-sdk-invocation-id") or headers.get("aws-sdk-invocation-id", "")
        if is_identifier(value):
            return value
        return ""

    @property
    def shard(self) -> int:
        """The number of the shard that has the request's queue; 0 if no valid queue is named.

        The queue is named by the field QueueName, SourceArn or QueueUrl.
        """
        try:
            name = self.fields.optional("QueueName", str)
            if not name:
                name = name_in_arn(self.fields.optional("SourceArn", str) or "")
            if name:
                return shard_of(self.client, to_bytes(self.allowed(name)))
            return shard_of(self.client, to_bytes(self.queue_name()))
        except SqsError:
            return 0

    def queue_name(self) -> str:
        """Return the name at the end of the field QueueUrl. Raises SqsError."""
        url = self.fields.required("QueueUrl", str).rstrip("/")
        match = _search_name_after_account(url)
        if match:
            name = match[1]  # http://HOST/000000000000/a/b is the queue "a/b", never the queue "b"
        else:
            _, _, name = url.rpartition("/")
        # Refuse a name that is too long before decoding it, which is slow for megabytes. One byte
        # takes at most 3 characters, as in %2F.
        if len(name) > 3 * _NAME_BYTES_MAX:
            raise not_found(name)
        return self.allowed(unquote(name, errors="surrogateescape"))

    async def queue(self) -> tuple[str, Record]:
        """Return the name and the cached record of the queue in QueueUrl. Raises SqsError."""
        name = self.queue_name()
        return name, await self.catalog.recent(self.lookup_client, name)

    def allowed(self, name: str) -> str:
        """Return a queue name, or raise SqsError if it is invalid or outside the token's prefix.

        The nodes check the prefix too. But some requests are answered from the catalog's cache,
        which all tokens share, and never reach a node.
        """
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
        scheme = "http"
        if self.is_https or headers.get("x-forwarded-proto") == "https":
            scheme = "https"
        host = headers.get("host", "localhost")
        escaped_name = quote(to_bytes(name), safe="")
        return f"{scheme}://{host}/{ACCOUNT}/{escaped_name}"

    def arn_of(self, name: str) -> str:
        """Return a queue's ARN, in the region that the client has named."""
        region, _ = scope_of(self.request)
        return f"arn:aws:sqs:{region}:{ACCOUNT}:{printable(to_bytes(name))}"


def is_name(text: str) -> bool:
    """Return whether the cluster can have a queue of that name."""
    try:
        return 1 <= len(text.encode("utf-8", "surrogateescape")) <= _NAME_BYTES_MAX
    except UnicodeEncodeError:
        return False
