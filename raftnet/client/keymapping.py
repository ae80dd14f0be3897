"""KeyMapping: the keys of a cluster as a dict of strings, returned by Client.kv.

Each access asks the cluster and is linearizable. Iteration reads page by page, and different pages
may show different moments.
"""

from collections.abc import ItemsView, Iterator, MutableMapping, ValuesView
from typing import Any

from raftnet.client.values.checks import message_data
from raftnet.errors import StateRefusedError

_ABSENT = {"absent": True}
_NONE: Any = object()


def _text(data: bytes) -> str:
    return data.decode("utf-8", "surrogateescape")


class KeyMapping(MutableMapping[str, str]):
    """`client.kv["colour"] = "blue"`. Bytes may be put as well; `kv_get` gives such a value back as
    it is, and its version."""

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
        """Read in pages, not key by key."""
        return _Items(self)

    def values(self) -> ValuesView[str]:
        """The same."""
        return _Values(self)

    def pairs(self) -> Iterator[tuple[str, str]]:
        """Those of `items`."""
        return ((_text(key), _text(value)) for key, _, value in self._client.kv_list())

    def pop(self, key: str, default: Any = _NONE) -> Any:
        """Remove the key, and give the value that it had then."""
        while (found := self._client.kv_get(key)) is not None:
            try:
                if self._client.kv_delete(key, {"version": found.version}) is not None:
                    return found.text
            except StateRefusedError:  # the value has changed meanwhile
                continue
        if default is _NONE:
            raise KeyError(key)
        return default

    def setdefault(self, key: str, default: Any = "") -> str:
        """The key's value; `default`, which it gets, where it had none."""
        try:
            self._client.kv_put(key, message_data(default, "default value"), condition=_ABSENT)
        except StateRefusedError as error:
            return _text(error.value or b"")
        return default if isinstance(default, str) else _text(default)

    def clear(self) -> None:
        """Remove all keys, one after the other."""
        for key, _, _ in self._client.kv_list():
            self._client.kv_delete(key)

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
