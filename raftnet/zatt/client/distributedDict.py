"""DistributedDict, a dictionary that a cluster keeps. Programs import this file by zatt's name."""
# ruff: noqa: N999

from collections import UserDict
from collections.abc import ItemsView, Iterator, KeysView, Mapping, ValuesView
from typing import Any, Self

from raftnet.errors import MalformedError, StateRefusedError
from raftnet.zatt import cluster, stored
from raftnet.zatt.client.refresh_policies import RefreshPolicyAlways
from raftnet.zatt.cluster import Place
from raftnet.zatt.diagnostic import Diagnostic, are_members

_NOTHING: Any = object()
_GONE: Any = object()
_ABSENT = {"absent": True}
_CLUSTER_IS_KEPT = (
    "the key 'cluster' lists the cluster's members and is read-only: use "
    "config_cluster('add' or 'delete', address, port) to change them"
)


def _plain(other: Any) -> Any:
    """A mapping as a dict; read at once, where it is a dictionary of a cluster."""
    return (
        other.copy()
        if isinstance(other, DistributedDict)
        else (dict(other) if isinstance(other, Mapping) else other)
    )


def _name_if_any(key: Any) -> bytes | None:
    """Where the key is stored; None for one that no dictionary of zatt can have."""
    try:
        return stored.key_name(key)
    except (TypeError, OverflowError, UnicodeEncodeError, MalformedError):
        hash(key)  # a list is no key of any dict: TypeError
        return None


class DistributedDict(UserDict[Any, Any]):
    """A dict that all who name a node of the same cluster share.

        d = DistributedDict("127.0.0.1", 5254)
        d["colour"] = "blue"
        d["cluster"]                        # [["127.0.0.1", 5254], ...]: the members, read only

    Values are texts, numbers, true, false, None, bytes, and lists and dicts of these, up to 1 MiB.
    Keys are texts up to 250 bytes, or numbers. A tuple comes back as a list, so a tuple as a key
    raises TypeError, also inside a value.

    Every read is current, unless `refresh_policy` says when to read (refresh_policies). A write
    that returns is kept, and **a write that fails raises** a RaftnetError (help("raftnet.errors")).
    It is tried for 30 s by itself: `append_retry_attempts` is there for programs that give it.
    Where no node answers, reads and writes raise ConnectionRefusedError at once; a write that was
    under way just then may have been done. So does this call where the node at `addr` and `port`
    does not answer.

    For a cluster with a secret, set RAFTNET_URL, or give the URL as `addr` and no `port`.

    `copy()` and `|` give a plain dict. `clear` and `popitem` leave the key `cluster` alone.
    """

    def __init__(
        self,
        addr: str,
        port: int | None = None,
        append_retry_attempts: int = 3,
        refresh_policy: Any = RefreshPolicyAlways(),  # noqa: B008
    ) -> None:
        self.server_address: Place = cluster.place_of(addr, port)
        self.append_retry_attempts = append_retry_attempts
        self.refresh_policy = refresh_policy
        self._copy: dict[Any, Any] | None = None  # as read last; answers where the policy says so
        cluster.connect(self.server_address)
        if not self._is_current:
            self.refresh(force=True)

    # --- the whole

    def refresh(self, force: bool = False) -> None:
        """Read everything, if the policy allows it now, or `force`."""
        if force or self.refresh_policy.can_update():
            self._copy = cluster.call(
                self.server_address,
                lambda client: {
                    stored.CLUSTER: cluster.members(client),
                    **stored.read_all(client.kv_list(stored.PREFIX)),
                },
            )

    @property
    def data(self) -> dict[Any, Any]:  # type: ignore[override]  # an attribute of UserDict
        """All of it as a plain dict."""
        self.refresh(force=self._copy is None)
        return self._copy or {}

    @property
    def _is_current(self) -> bool:
        """Whether each read asks the cluster, so that a key can be read alone."""
        return type(self.refresh_policy) is RefreshPolicyAlways

    def copy(self) -> dict[Any, Any]:  # type: ignore[override]
        """All of it as a plain dict, which may be changed."""
        return dict(self.data)

    __copy__ = copy  # type: ignore[assignment]

    def __len__(self) -> int:
        return len(self.data)

    def __iter__(self) -> Iterator[Any]:
        return iter(self.copy())

    def keys(self) -> KeysView[Any]:
        """As they are now."""
        return self.copy().keys()

    def values(self) -> ValuesView[Any]:
        """The same."""
        return self.copy().values()

    def items(self) -> ItemsView[Any, Any]:
        """The same."""
        return self.copy().items()

    def __repr__(self) -> str:
        return repr(self.data)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Mapping):
            return NotImplemented
        return self.data == _plain(other)

    __hash__ = None  # type: ignore[assignment]

    def __or__(self, other: Any) -> Any:
        return self.copy() | _plain(other) if isinstance(other, Mapping) else NotImplemented

    def __ror__(self, other: Any) -> Any:
        return _plain(other) | self.data if isinstance(other, Mapping) else NotImplemented

    def __ior__(self, other: Any) -> Self:  # type: ignore[misc, override]
        self.update(other)
        return self

    # --- one key

    def _find(self, key: Any) -> Any:
        """Its value, or _NOTHING."""
        if not self._is_current:
            return self.data.get(key, _NOTHING)
        if key == stored.CLUSTER:
            return cluster.call(self.server_address, cluster.members)
        name = _name_if_any(key)
        if name is None:
            return _NOTHING
        found = cluster.call(self.server_address, lambda client: client.kv_get(name))
        return _NOTHING if found is None else stored.read_value(found.value)

    def _note(self, changes: dict[Any, Any]) -> None:
        """This object has written them: its copy has them too, where it is used."""
        if self._copy is not None and not self._is_current:
            self._copy |= changes

    def __getitem__(self, key: Any) -> Any:
        found = self._find(key)
        if found is _NOTHING:
            raise KeyError(key)
        return found

    def get(self, key: Any, default: Any = None) -> Any:
        """Its value; `default` where there is none."""
        found = self._find(key)
        return default if found is _NOTHING else found

    def __contains__(self, key: object) -> bool:
        return self._find(key) is not _NOTHING

    def __setitem__(self, key: Any, value: Any) -> None:
        self.update({key: value})

    def update(self, *others: Any, **more: Any) -> None:  # type: ignore[override]
        """As that of a dict. Up to 1,000 keys are set with one request, all of them or none."""
        wanted = dict(*map(_plain, others), **more)
        if stored.CLUSTER in wanted and not are_members(
            wanted.pop(stored.CLUSTER), self[stored.CLUSTER]
        ):
            raise MalformedError(_CLUSTER_IS_KEPT)  # what was read may be written back
        entries = stored.encode_all(wanted)
        cluster.call(self.server_address, lambda client: cluster.put_all(client, entries))
        self._note(wanted)

    def setdefault(self, key: Any, default: Any = None) -> Any:
        """Its value; where there is none, it gets `default`."""
        if key == stored.CLUSTER:
            return self[key]
        name, data = stored.key_name(key), stored.value_data(default)
        try:
            cluster.call(
                self.server_address, lambda client: client.kv_put(name, data, condition=_ABSENT)
            )
        except StateRefusedError as error:
            if not error.version:
                raise
            data = error.value or b""
        value = stored.read_value(data)
        self._note({key: value})
        return value

    def __delitem__(self, key: Any) -> None:
        self.pop(key)

    def pop(self, key: Any, default: Any = _NOTHING) -> Any:
        """Remove it, and give the value that it had; `default` where there was none."""
        if key == stored.CLUSTER:
            raise MalformedError(_CLUSTER_IS_KEPT)
        name = _name_if_any(key)
        found = (
            None
            if name is None
            else cluster.call(self.server_address, lambda client: cluster.take(client, name))
        )
        if self._copy is not None:
            self._copy.pop(key, None)
        if found is not None:
            return stored.read_value(found)
        if default is _NOTHING:
            raise KeyError(key)
        return default

    def popitem(self) -> tuple[Any, Any]:
        """Remove any key but `cluster`, and give key and value; KeyError where there is none."""
        while True:
            key = next((key for key in self.copy() if key != stored.CLUSTER), _NOTHING)
            if key is _NOTHING:
                raise KeyError("the dictionary is empty")
            value = self.pop(key, _GONE)
            if value is not _GONE:  # else somebody else was faster
                return key, value

    def clear(self) -> None:
        """Remove all keys but `cluster`."""

        def remove(client: cluster.Client) -> None:
            cluster.delete_all(client, [name for name, _, _ in client.kv_list(stored.PREFIX)])

        cluster.call(self.server_address, remove)
        if self._copy is not None:
            self._copy = {key: its for key, its in self._copy.items() if key == stored.CLUSTER}

    # --- the cluster

    @property
    def diagnostic(self) -> Diagnostic:
        """What the node at `server_address` says of itself: role, term, vote, log, members."""
        return cluster.call(
            self.server_address, lambda client: cluster.diagnose(client, self.server_address)
        )

    def config_cluster(self, action: str, address: str, port: int) -> dict[str, Any]:
        """`add` a node, which must run and hold nothing, or `delete` one. Returns when it has all
        data, or is no member any more. `success` is False where that was so already; what cannot be
        done raises a RefusedError."""
        return cluster.call(
            self.server_address, lambda client: cluster.configure(client, action, (address, port))
        )
