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
    """Return the body of a STATISTICS request. Raises MalformedError for invalid arguments.

    The node lists up to `queues` queues, sorted by name or by the column `order`. Their names must
    begin with `prefix` and contain `part`. With `has_ready`, they must have ready messages. `after`
    is the last queue of the previous page. With `fold_dead`, a dead-letter queue NAME.dead is
    listed as NAME.
    """
    if checked_integer(queues, "queues") > COUNT_MAX:
        raise MalformedError(f"queues must be from 0 to {COUNT_MAX}, not {queues!r}")
    if order not in ORDERS:
        raise MalformedError(f"order must be one of {', '.join(ORDERS)}, not {order!r}")
    column = order
    if order == BY_NAME:
        column = ""

    # The page continues after this name, and this number in the column that is sorted by.
    after_name = b""
    after_number = 0
    if after is not None:
        if not isinstance(after, QueueStatistics):
            raise wrong_type("after", "one of the `queues` of an earlier result", after)
        after_name = after.name.encode("utf-8", "surrogateescape")
        if column:
            after_number = getattr(after, column) or 0

    page = Page(
        limit=queues,
        has_ready=flag(has_ready, "has_ready"),
        order=column,
        prefix=short_text(prefix, "prefix"),
        part=short_text(part, "part"),
        after=after_name,
        after_number=after_number,
        fold_dead=flag(fold_dead, "fold_dead"),
    )
    return encode_statistics(page)
