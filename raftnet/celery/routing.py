"""Decides which raftnet queues a message goes to, and which one a consumer reads.

A queue of Celery is the raftnet queue of the same name, after the prefix. The exception is a
temporary queue on a fanout exchange: it is *private* to its connection, and its name gets a random
ending. So each worker gets every broadcast even if two have the same name, and a restarted worker
does not get the commands of its predecessor.
"""

import contextlib
import uuid
from typing import Any

from kombu.transport.virtual.exchange import STANDARD_EXCHANGE_TYPES

from raftnet.celery import notices
from raftnet.celery.bindings import Binding, Bindings
from raftnet.celery.cluster import TTL_S_MAX, Cluster
from raftnet.celery.publishing import Destination
from raftnet.client import RaftnetError
from raftnet.wire.celeryqueues import is_celery_replies

_DEFAULT_MESSAGE_TTL_S = 24 * 3600.0  # in a temporary queue


class Router:
    """The declarations of one connection."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._bindings = Bindings(cluster)
        # All three by Celery's name for the queue.
        self._declared: dict[str, set[Binding]] = {}
        self._message_ttls_s: dict[str, float] = {}  # of the temporary queues
        self._private_names: dict[str, str] = {}

    def queue_name(self, queue: str) -> str:
        """Return raftnet's name for a queue of Celery."""
        return self._private_names.get(queue) or self._cluster.queue_name(queue)

    def declare_temporary(self, queue: str, arguments: dict[str, Any]) -> None:
        """Note that a queue is temporary. `arguments` are those of an AMQP queue."""
        ttl_s = _DEFAULT_MESSAGE_TTL_S
        if arguments.get("x-message-ttl"):
            ttl_s = min(arguments["x-message-ttl"] / 1000, TTL_S_MAX)
        if arguments.get("x-expires") and is_celery_replies(queue.encode()):
            # The caller takes a reply at once, so only a caller that has gone leaves one unread.
            ttl_s = min(arguments["x-expires"] / 1000, ttl_s)
        self._message_ttls_s[queue] = ttl_s

    def bind(self, queue: str, exchange: str, exchange_type: str, routing_key: str) -> None:
        is_private = exchange_type == "fanout" and queue in self._message_ttls_s
        if is_private and queue not in self._private_names:
            self._private_names[queue] = self._cluster.queue_name(f"{queue}.{uuid.uuid4().hex[:8]}")
        binding = self._binding(queue, exchange, exchange_type, routing_key)
        declared = self._declared.setdefault(queue, set())
        if binding not in declared:
            self._bindings.add(binding)
            declared.add(binding)

    def unbind(self, queue: str, exchange: str, exchange_type: str, routing_key: str) -> None:
        binding = self._binding(queue, exchange, exchange_type, routing_key)
        self._declared.get(queue, set()).discard(binding)
        self._bindings.remove(binding)

    def delete(self, queue: str) -> None:
        """Remove the bindings of a queue that this connection has declared, and its messages."""
        for binding in self._declared.pop(queue, ()):
            self._bindings.remove(binding)
        self._cluster.client.queue(self.queue_name(queue)).purge(leased=True)
        self._message_ttls_s.pop(queue, None)
        self._private_names.pop(queue, None)

    def destinations(self, exchange: str, routing_key: str) -> list[Destination]:
        """Return the queues of a message. Without an exchange, the routing key names the queue."""
        if not exchange:
            return [Destination(self.queue_name(routing_key))]
        by_queue = {}
        for binding in self._bindings.of_exchange(exchange):
            if _matches(binding, routing_key):
                by_queue[binding.queue] = Destination(binding.queue, binding.message_ttl_s)
        return list(by_queue.values())

    def close(self) -> None:
        """Delete the temporary bindings and private queues. In an outage, leave them to expire."""
        self._bindings.stop_renewing()
        if notices.is_unavailable(self._cluster):
            return
        with contextlib.suppress(RaftnetError):
            self._bindings.remove_temporary()
            for name in self._private_names.values():
                self._cluster.client.queue(name).purge()

    def _binding(self, queue: str, exchange: str, exchange_type: str, routing_key: str) -> Binding:
        return Binding(
            exchange,
            exchange_type,
            routing_key,
            self.queue_name(queue),
            self._message_ttls_s.get(queue, 0.0),
        )


def _matches(binding: Binding, routing_key: str) -> bool:
    """Apply kombu's own rules, so that patterns mean the same as on Redis."""
    rules = STANDARD_EXCHANGE_TYPES[binding.exchange_type](channel=None)
    row = rules.prepare_bind(binding.queue, binding.exchange, binding.routing_key, None)
    return bool(rules.lookup([row], binding.exchange, routing_key, None))
