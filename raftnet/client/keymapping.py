"""KeyMapping: the keys of a cluster as a dict of strings, returned by Client.kv.

Each access asks the cluster and is linearizable. Iteration reads page by page, and different pages
may show different moments.
"""

from collections.abc import ItemsView, Iterable, Iterator, MutableMapping, ValuesView
from itertools import chain
from typing import Any

from raftnet.client import keybatches
from raftnet.client.values.arguments import several, wrong_type
from raftnet.client.values.checks import message_data
from raftnet.errors import StateRefusedError

_ABSENT = {"absent": True}
_NO_DEFAULT: Any = object()


def _text(data: bytes) -> str:
    return data.decode("utf-8", "surrogateescape")


def _pairs_of(source: Any) -> Iterable[tuple[Any, Any]]:
    """Return the (key, value) pairs that `dict.update` would take from its argument."""
    if isinstance(source, KeyMapping):
        return source.pairs()  # reads many keys per request
    if hasattr(source, "keys"):
        keys = source.keys()
        return ((key, source[key]) for key in keys)
    return map(_checked_pair, several(source, "pairs"))


def _checked_pair(item: Any) -> tuple[Any, Any]:
    try:
        key, value = item
    except TypeError, ValueError:
        raise wrong_type("each item of pairs", "a key and its value", item) from None
    return key, value


class KeyMapping(MutableMapping[str, str]):
    """The cluster's keys as a dict of strings, returned by `client.kv`:

        client.kv["colour"] = "blue"

    Each access sends a request, and may raise NoAnswerError or RefusedError. A missing key raises
    KeyError. `len()` and iteration read all keys. A value may be written as bytes, but is always
    read as str, with "surrogateescape" for invalid UTF-8. To get the bytes, use `client.kv_get`.
    """

    def __init__(self, client: Any) -> None:
        self._client = client

    def __getitem__(self, key: str) -> str:
        found = self._client.kv_get(key)
        if found is None:
            raise KeyError(key)
        return found.text

    def __setitem__(self, key: str, value: str | bytes) -> None:
        self._client.kv_put(key, value)

    def __delitem__(self, key: str) -> None:
        if self._client.kv_delete(key) is None:
            raise KeyError(key)

    def __iter__(self) -> Iterator[str]:
        return (_text(key) for key, _, _ in self._client.kv_list())

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def __bool__(self) -> bool:
        return any(True for _ in self)

    def items(self) -> ItemsView[str, str]:
        """Return a view of the (key, value) pairs. Iterating over it reads many keys per
        request."""
        return _Items(self)

    def values(self) -> ValuesView[str]:
        """Return a view of the values. Iterating over it reads many keys per request."""
        return _Values(self)

    def pairs(self) -> Iterator[tuple[str, str]]:
        """Return an iterator over the (key, value) pairs, like `iter(self.items())`."""
        return ((_text(key), _text(value)) for key, _, value in self._client.kv_list())

    def pop(self, key: str, default: Any = _NO_DEFAULT) -> Any:
        """Delete the key, and return the value that it had when it was deleted. If the key does not
        exist, return `default`, or raise KeyError if no default is given."""
        while (found := self._client.kv_get(key)) is not None:
            try:
                if self._client.kv_delete(key, {"version": found.version}) is not None:
                    return found.text
            except StateRefusedError:  # the value has changed since it was read
                continue
        if default is _NO_DEFAULT:
            raise KeyError(key)
        return default

    def setdefault(self, key: str, default: Any = "") -> str:
        """Return the key's value. If the key does not exist, store `default` and return that. This
        is atomic, so concurrent callers all get the same value."""
        try:
            self._client.kv_put(key, message_data(default, "default value"), condition=_ABSENT)
        except StateRefusedError as error:
            return _text(error.value or b"")
        if isinstance(default, str):
            return default
        return _text(default)

    def update(self, pairs: Any = (), /, **kwargs: Any) -> None:
        """Set keys like `dict.update`, with up to 1,000 in each request. This is not atomic. It
        stops at the first key that is invalid or refused. Without shards, exactly the keys before
        that one are then set."""
        keybatches.put_all(self._client, chain(_pairs_of(pairs), kwargs.items()))

    def clear(self) -> None:
        """Delete all keys of the cluster, with up to 1,000 in each request. This is not atomic."""
        keybatches.delete_all(self._client, (key for key, _, _ in self._client.kv_list()))

    def __repr__(self) -> str:
        return f"<keys of {', '.join(self._client.servers)}>"


class _Items(ItemsView[str, str]):
    _mapping: KeyMapping

    def __iter__(self) -> Iterator[tuple[str, str]]:
        return self._mapping.pairs()


class _Values(ValuesView[str]):
    _mapping: KeyMapping

    def __iter__(self) -> Iterator[str]:
        return (value for _, value in self._mapping.pairs())
