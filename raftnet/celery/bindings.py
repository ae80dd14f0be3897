"""The bindings of queues to exchanges. Each is a key, so that every process routes alike.

A durable binding lasts until it is unbound. The binding of a temporary (auto-delete or exclusive)
queue, such as a worker's queue for remote control, lasts as long as the connection that declared
it: the connection renews the key, and deletes it when it closes. Messages that follow such a
binding expire. So the key and the queue of a dead process disappear by themselves.
"""

import hashlib
import json
import threading
import uuid
from collections.abc import Iterator
from typing import NamedTuple
from urllib.parse import quote

from raftnet.celery import failures
from raftnet.celery.cluster import Cluster
from raftnet.client import RaftnetError, RefusedError
from raftnet.client.calls.retrying import may_heal
from raftnet.client.core.process import halt_if_forked, this_process
from raftnet.input.jsonbounds import parse_json
from raftnet.wire.reservedkeys import CELERY_BINDING

_LIFETIME_IN_LEASES = 4  # a temporary binding is renewed once per lease time
_RENEWING = "renew the binding of a temporary queue"


class Binding(NamedTuple):
    """The value of a binding's key."""

    exchange: str
    exchange_type: str
    routing_key: str
    queue: str  # raftnet's name for the queue
    message_ttl_s: float  # 0 for a durable binding

    @property
    def is_temporary(self) -> bool:
        return self.message_ttl_s > 0

    def encode(self) -> str:
        return json.dumps(self._asdict())


class Bindings:
    """Reads and writes bindings for one connection."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._client = cluster.client
        self._temporary: dict[Binding, str] = {}  # this connection's bindings, and their keys
        self._lock = threading.Lock()  # so that no renewal restores a deleted key
        self._closed = threading.Event()
        self._renewer: threading.Thread | None = None

    def of_exchange(self, exchange: str) -> Iterator[Binding]:
        """Yield all bindings of an exchange, whichever process has declared them."""
        for key, _version, value in self._client.kv_list(self._key_prefix(exchange)):
            try:
                yield Binding(**parse_json(value))
            except TypeError, ValueError:
                failures.warn("read a binding", f"delete the invalid key {key!r}")

    def add(self, binding: Binding) -> None:
        """Store a binding, unless it exists."""
        if binding.is_temporary:
            self._add_temporary(binding)
            return
        key = self._durable_key(binding)
        if self._client.kv_get(key) is None:
            self._client.kv_put(key, binding.encode())

    def remove(self, binding: Binding) -> None:
        """Delete a durable binding, or a temporary binding of this connection."""
        if not binding.is_temporary:
            self._client.kv_delete(self._durable_key(binding))
            return
        with self._lock:
            key = self._temporary.pop(binding, None)
        if key is not None:
            self._client.kv_delete(key)

    def stop_renewing(self) -> None:
        self._closed.set()

    def remove_temporary(self) -> None:
        """Delete all of this connection's temporary bindings."""
        for binding in list(self._temporary):
            self.remove(binding)

    def _add_temporary(self, binding: Binding) -> None:
        if binding in self._temporary:
            return
        # Several connections may declare the same queue, so each needs a key of its own.
        key = self._key_prefix(binding.exchange) + uuid.uuid4().hex
        self._put_temporary(binding, key)
        self._temporary[binding] = key
        if self._renewer is None:
            self._renewer = threading.Thread(
                target=self._renew_until_closed, daemon=True, name="raftnet bindings"
            )
            self._renewer.start()

    def _renew_until_closed(self) -> None:
        pause_s = self._cluster.lease_s
        process = this_process()
        while not self._closed.wait(pause_s):
            halt_if_forked(process)
            pause_s = self._cluster.lease_s
            try:
                with self._lock:
                    for binding, key in list(self._temporary.items()):
                        self._put_temporary(binding, key)
            except RaftnetError as error:
                failures.warn(_RENEWING, error)
                if may_heal(error):
                    pause_s = failures.RETRY_PAUSE_S

    def _put_temporary(self, binding: Binding, key: str) -> None:
        ttl_s = _LIFETIME_IN_LEASES * self._cluster.lease_s
        try:
            self._client.kv_put(key, binding.encode(), ttl_s)
        except RefusedError as error:
            if not may_heal(error):
                raise
            # A worker must be able to start while memory is full. A renewal will store the key.
            failures.warn(_RENEWING, error)

    def _durable_key(self, binding: Binding) -> str:
        identity = json.dumps([binding.routing_key, binding.queue])
        digest = hashlib.sha256(identity.encode()).hexdigest()[:32]
        return self._key_prefix(binding.exchange) + digest

    def _key_prefix(self, exchange: str) -> str:
        return CELERY_BINDING.key(self._cluster.key_owner, quote(exchange, safe="") + "/")
