"""Lists all keys with a prefix, for operations that need the whole listing at once."""

from raftnet.client.calls import keys
from raftnet.client.calls.keys import KeyRow
from raftnet.client.calls.operation import Steps


def list_keys(prefix: str | bytes, local: str | None = None) -> Steps[list[KeyRow]]:
    """Return (key, version, value) for all keys with the prefix. They are read page by page, so the
    result is not a snapshot. `local` is the address of the node to ask, or None for the leader."""
    rows: list[KeyRow] = []
    after = b""
    while True:
        has_more, page = yield keys.page(prefix, after, keys.KEYS_PAGE, local)
        rows += page
        if not has_more:
            return rows
        after, _, _ = rows[-1]
