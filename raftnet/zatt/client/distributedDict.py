"""DistributedDict, a dictionary that is stored in a cluster.

Each key of the dictionary is stored in a key of the cluster, called its *name* (stored.py).
`cluster.call(address, function)` calls the function with the shared client for that cluster.

This file has the same name as in zatt, because programs import it by that name.
"""
# ruff: noqa: N999

from collections import UserDict
from collections.abc import ItemsView, Iterator, KeysView, Mapping, ValuesView
from typing import Any, Self

from raftnet.errors import MalformedError, StateRefusedError
from raftnet.zatt import cluster, stored
from raftnet.zatt.client.refresh_policies import RefreshPolicyAlways
from raftnet.zatt.cluster import Place
from raftnet.zatt.diagnostic import Diagnostic, are_members

_NOTHING: Any = object()  # stands for an absent key, or for an omitted default
_GONE: Any = object()  # a default for `pop`, which would take _NOTHING as "no default"
_ABSENT = {"absent": True}  # the condition that a key does not exist
_CLUSTER_IS_READ_ONLY = (
    "the key 'cluster' lists the cluster's members and is read-only: use "
    "config_cluster('add' or 'delete', address, port) to change them"
)


def _plain(other: Any) -> Any:
    """Return a mapping as a plain dict, and any other value unchanged."""
    if isinstance(other, DistributedDict):
        return other.copy()  # reads all keys at once, whereas `dict` would read them one by one
    if isinstance(other, Mapping):
        return dict(other)
    return other


def _stored_name_or_none(key: Any) -> bytes | None:
    """Return the name under which a key is stored, or None if the dictionary cannot hold it."""
    try:
        return stored.key_name(key)
    except TypeError, OverflowError, UnicodeEncodeError, MalformedError:
        hash(key)  # raises TypeError for an unhashable key such as a list, as any dict does
        return None


class DistributedDict(UserDict[Any, Any]):
    """A dict that is shared by all programs that connect to the same cluster.

        d = DistributedDict("127.0.0.1", 5254)
        d["colour"] = "blue"
        d["cluster"]                        # [["127.0.0.1", 5254], ...]: the members, read only

    Values are strings, numbers, booleans, None, bytes, and lists and dicts of these, up to 1 MiB.
    Keys are strings of up to 250 bytes, or numbers. A tuple is read back as a list, so a tuple as a
    key raises TypeError, also inside a value.

    Every read is current, unless a `refresh_policy` allows reads from a local copy (see
    refresh_policies). A write that returns is durable, and **a write that fails raises** a
    RaftnetError (help("raftnet.errors")). Writes are retried for 30 s; `append_retry_attempts` has
    no effect, and is accepted for programs that pass it.

    If no node answers, reads and writes raise ConnectionRefusedError at once. A write that was in
    flight at that moment may have been executed. The constructor raises the same error if the node
    at `addr` and `port` does not answer.

    For a cluster with a secret, set RAFTNET_URL, or give the URL as `addr` and no `port`.

    `copy()` and `|` return a plain dict. `clear` and `popitem` leave the key `cluster` alone.
    """

    def __init__(
        self,
        addr: str,
        port: int | None = None,
        append_retry_attempts: int = 3,
        refresh_policy: Any = RefreshPolicyAlways(),  # noqa: B008
    ) -> None:
        # A Place is a (host, port) tuple. One that is made from a URL also has its credentials.
        self.server_address: Place = cluster.place_of(addr, port)
        self.append_retry_attempts = append_retry_attempts
        self.refresh_policy = refresh_policy
        # The local copy: the dictionary as it was last read. Reads use it until a refresh is due.
        self._copy: dict[Any, Any] | None = None
        cluster.connect(self.server_address)
        if not self._always_reads_cluster:  # reads may use the local copy, so fill it
            self.refresh(force=True)

    # --- the whole dictionary

    def refresh(self, force: bool = False) -> None:
        """Read the whole dictionary from the cluster, if `force` is set or the policy allows it."""

        def read(client: cluster.Client) -> dict[Any, Any]:
            members = cluster.members(client)
            entries = stored.read_all(client.kv_list(stored.PREFIX))
            return {stored.CLUSTER: members, **entries}

        if force or self.refresh_policy.can_update():
            self._copy = cluster.call(self.server_address, read)

    @property
    def data(self) -> dict[Any, Any]:  # type: ignore[override]  # an attribute of UserDict
        """The whole dictionary as a plain dict, refreshed if the policy allows it."""
        self.refresh(force=self._copy is None)
        return self._copy or {}

    @property
    def _always_reads_cluster(self) -> bool:
        """Whether every read goes to the cluster, so that one key can be read without the rest."""
        return type(self.refresh_policy) is RefreshPolicyAlways

    def copy(self) -> dict[Any, Any]:  # type: ignore[override]
        """Return the whole dictionary as a plain dict, which the caller may change."""
        return dict(self.data)

    __copy__ = copy  # type: ignore[assignment]

    def __len__(self) -> int:
        return len(self.data)

    def __iter__(self) -> Iterator[Any]:
        return iter(self.copy())

    def keys(self) -> KeysView[Any]:
        """Return the current keys. The view does not follow later changes."""
        return self.copy().keys()

    def values(self) -> ValuesView[Any]:
        """Return the current values. The view does not follow later changes."""
        return self.copy().values()

    def items(self) -> ItemsView[Any, Any]:
        """Return the current pairs of key and value. The view does not follow later changes."""
        return self.copy().items()

    def __repr__(self) -> str:
        return repr(self.data)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Mapping):
            return NotImplemented
        return self.data == _plain(other)

    __hash__ = None  # type: ignore[assignment]

    def __or__(self, other: Any) -> Any:
        if not isinstance(other, Mapping):
            return NotImplemented
        return self.copy() | _plain(other)

    def __ror__(self, other: Any) -> Any:
        if not isinstance(other, Mapping):
            return NotImplemented
        return _plain(other) | self.data

    def __ior__(self, other: Any) -> Self:  # type: ignore[misc, override]
        self.update(other)
        return self

    # --- one key

    def _find(self, key: Any) -> Any:
        """Return the value of a key, or _NOTHING if the key is absent."""
        if not self._always_reads_cluster:
            return self.data.get(key, _NOTHING)
        if key == stored.CLUSTER:
            return cluster.call(self.server_address, cluster.members)
        name = _stored_name_or_none(key)
        if name is None:
            return _NOTHING
        item = cluster.call(self.server_address, lambda client: client.kv_get(name))
        if item is None:
            return _NOTHING
        return stored.read_value(item.value)

    def _update_copy(self, changes: dict[Any, Any]) -> None:
        """Apply this object's own writes to its local copy, if the policy lets reads use it."""
        if self._copy is not None and not self._always_reads_cluster:
            self._copy |= changes

    def __getitem__(self, key: Any) -> Any:
        value = self._find(key)
        if value is _NOTHING:
            raise KeyError(key)
        return value

    def get(self, key: Any, default: Any = None) -> Any:
        """Return the value of a key, or `default` if the key is absent."""
        value = self._find(key)
        if value is _NOTHING:
            return default
        return value

    def __contains__(self, key: object) -> bool:
        return self._find(key) is not _NOTHING

    def __setitem__(self, key: Any, value: Any) -> None:
        self.update({key: value})

    def update(self, *others: Any, **more: Any) -> None:  # type: ignore[override]
        """Set keys like `dict.update`. Up to 1,000 keys are set atomically, with one request."""
        changes = dict(*map(_plain, others), **more)
        if stored.CLUSTER in changes:
            # The key is read-only, but a program may write back the value that it has read.
            given_members = changes.pop(stored.CLUSTER)
            if not are_members(given_members, self[stored.CLUSTER]):
                raise MalformedError(_CLUSTER_IS_READ_ONLY)
        entries = stored.encode_all(changes)
        cluster.call(self.server_address, lambda client: cluster.put_all(client, entries))
        self._update_copy(changes)

    def setdefault(self, key: Any, default: Any = None) -> Any:
        """Return the value of a key. If the key is absent, first set it to `default`."""
        if key == stored.CLUSTER:
            return self[key]
        name = stored.key_name(key)
        data = stored.value_data(default)
        try:
            cluster.call(
                self.server_address, lambda client: client.kv_put(name, data, condition=_ABSENT)
            )
        except StateRefusedError as error:
            if not error.version:  # the key does not exist, so the refusal has another cause
                raise
            data = error.value or b""  # the key exists, and the refusal carries its value
        value = stored.read_value(data)
        self._update_copy({key: value})
        return value

    def __delitem__(self, key: Any) -> None:
        self.pop(key)

    def pop(self, key: Any, default: Any = _NOTHING) -> Any:
        """Remove a key and return its value.

        If the key is absent, return `default`, or raise KeyError if no default is given.
        """
        if key == stored.CLUSTER:
            raise MalformedError(_CLUSTER_IS_READ_ONLY)
        name = _stored_name_or_none(key)
        data = None
        if name is not None:
            # `take` deletes the key, and returns its stored value, or None if it was absent.
            data = cluster.call(self.server_address, lambda client: cluster.take(client, name))
        if self._copy is not None:
            self._copy.pop(key, None)
        if data is not None:
            return stored.read_value(data)
        if default is _NOTHING:
            raise KeyError(key)
        return default

    def popitem(self) -> tuple[Any, Any]:
        """Remove one key other than `cluster`, and return the key and its value.

        Raises KeyError if there is no such key.
        """
        while True:
            key = next((key for key in self.copy() if key != stored.CLUSTER), _NOTHING)
            if key is _NOTHING:
                raise KeyError("the dictionary is empty")
            value = self.pop(key, _GONE)
            if value is not _GONE:  # otherwise another client has removed the key first
                return key, value

    def clear(self) -> None:
        """Remove all keys but `cluster`."""

        def remove(client: cluster.Client) -> None:
            cluster.delete_all(client, [name for name, _, _ in client.kv_list(stored.PREFIX)])

        cluster.call(self.server_address, remove)
        if self._copy is not None:
            self._copy = {key: value for key, value in self._copy.items() if key == stored.CLUSTER}

    # --- the cluster

    @property
    def diagnostic(self) -> Diagnostic:
        """The status of the node at `server_address`: its role, term, vote, log and members."""
        return cluster.call(
            self.server_address, lambda client: cluster.diagnose(client, self.server_address)
        )

    def config_cluster(self, action: str, address: str, port: int) -> dict[str, Any]:
        """Add a node to the cluster, or remove one. `action` is "add" or "delete".

        A new node must be running and have no data. The call returns when that node has all data,
        or when the removed node is no longer a member. `success` in the result is False if there
        was nothing to do. Raises RefusedError if the change is not possible.
        """
        return cluster.call(
            self.server_address, lambda client: cluster.configure(client, action, (address, port))
        )
