"""Lists all keys with a prefix, for operations that need the whole listing at once."""

from raftnet.client.calls import keys
from raftnet.client.calls.steps import Steps

KeyRow = tuple[bytes, int, bytes]  # key, version and value, as Client.kv_list yields them


def list_keys(prefix: str | bytes, local: str | None = None) -> Steps[list[KeyRow]]:
    """Return all keys with the prefix. Each page of the listing is from its own moment."""
    rows: list[KeyRow] = []
    after = b""
    while True:
        has_more, page = yield keys.page(prefix, after, keys.KEYS_PAGE, local)
        rows += page
        if not has_more:
            return rows
        after, _, _ = rows[-1]
