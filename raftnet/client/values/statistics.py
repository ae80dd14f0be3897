"""The arguments of Client.statistics."""

from raftnet.client.values.arguments import checked_integer, flag, wrong_type
from raftnet.client.values.checks import COUNT_MAX, short_text
from raftnet.errors import MalformedError
from raftnet.wire.statistics import (
    QUEUE_COLUMNS,
    Page,
    QueueStatistics,
    encode_statistics,
)

BY_NAME = "name"
ORDERS = (*QUEUE_COLUMNS, BY_NAME)


def encode_question(
    queues: int,
    order: str,
    prefix: str | bytes,
    part: str | bytes,
    has_ready: bool,
    after: QueueStatistics | None,
    fold_dead: bool = False,
) -> bytes:
    """Return the body of a STATISTICS. Raises MalformedError for invalid arguments."""
    if checked_integer(queues, "queues") > COUNT_MAX:
        raise MalformedError(f"queues must be from 0 to {COUNT_MAX}, not {queues!r}")
    if order not in ORDERS:
        raise MalformedError(f"order must be one of {', '.join(ORDERS)}, not {order!r}")
    behind, number = b"", 0
    if after is not None:
        if not isinstance(after, QueueStatistics):
            raise wrong_type("after", "one of the `queues` of an earlier result", after)
        behind = after.name.encode("utf-8", "surrogateescape")
        number = 0 if order == BY_NAME else getattr(after, order) or 0
    return encode_statistics(
        Page(
            queues,
            flag(has_ready, "has_ready"),
            "" if order == BY_NAME else order,
            short_text(prefix, "prefix"),
            short_text(part, "part"),
            behind,
            number,
            flag(fold_dead, "fold_dead"),
        )
    )
