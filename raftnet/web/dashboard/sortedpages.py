"""The pages of a list that the web process holds in memory.

A *cursor* is the sort key of a page's last item, as JSON. The next page begins after that key, so
no item is skipped or repeated if others come or go, not even the cursor's own item.
"""

import json
from bisect import bisect_right
from collections.abc import Callable, Iterable

from raftnet.errors import MalformedError
from raftnet.input.jsonbounds import parse_json
from raftnet.report.jsonforms import Object
from raftnet.web.api.routes import Parameter

PAGE_SIZE = 100
AFTER = Parameter("after", str, "the `more` value of the previous page")

type SortKey = tuple[str | float, ...]


def page_of[Item](
    items: Iterable[Item], key: Callable[[Item], SortKey], after: str
) -> tuple[list[Item], Object]:
    """Sort the items by `key`, which must differ for each, and return the page that follows the
    cursor `after`. Raises MalformedError if `after` is neither empty nor a cursor of this order.

    The second result has the response's fields: "count" of all items, "start" of the page among
    them, and "more", which is the next cursor or None."""
    ordered = sorted(items, key=key)
    start = 0
    if after:
        try:
            start = bisect_right(ordered, tuple(parse_json(after)), key=key)
        except ValueError, TypeError:
            raise MalformedError("after: expected the `more` value of the previous page") from None
    page = ordered[start : start + PAGE_SIZE]
    cursor = None
    if start + len(page) < len(ordered):
        cursor = json.dumps(key(page[-1]))
    return page, {"count": len(ordered), "start": start, "more": cursor}
