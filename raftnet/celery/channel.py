"""kombu's channel: the AMQP methods that Celery calls to declare, publish, consume and settle."""

import functools
import uuid
from collections.abc import Callable
from typing import Any, NamedTuple
from weakref import WeakValueDictionary

from kombu.exceptions import OperationalError
from kombu.transport import virtual
from kombu.transport.base import to_rabbitmq_queue_arguments

from raftnet.celery import (
    envelope,
    failures,
    notices,
    promotion,
    publishing,
    revocations,
    sendtimes,
    workerprocess,
)
from raftnet.celery.cluster import Cluster
from raftnet.celery.consumer import Consumer
from raftnet.celery.envelope import Envelope
from raftnet.celery.inbox import Inbox
from raftnet.celery.keeper import Ending, LeaseKeeper
from raftnet.celery.prefetch import Prefetch
from raftnet.celery.routing import Router
from raftnet.client import ErrorCode, LeasedMessage, RefusedError
from raftnet.client.core.process import this_process


class _Unsettled(NamedTuple):
    """A message that Celery has got, and has yet to acknowledge or reject."""

    keeper: LeaseKeeper
    message_id: int
    has_slot: bool  # in the prefetch; a message from basic_get has none


class Channel(virtual.Channel):
    """kombu's base class converts messages, and remembers the types of exchanges."""

    supports_fanout = True

    def __init__(self, connection: Any, **options: Any) -> None:
        super().__init__(connection, **options)
        self._cluster: Cluster = connection.cluster
        self._router: Router = connection.router
        self._inbox: Inbox = connection.inbox
        self._process = this_process()
        self._prefetch = Prefetch()
        # By raftnet's name for the queue. A keeper lasts while it has a consumer or messages.
        self._keepers: WeakValueDictionary[str, LeaseKeeper] = WeakValueDictionary()
        self._active: dict[str, Consumer] = {}  # by consumer tag
        self._cancelled: list[Consumer] = []  # whose threads may still be running
        self._unsettled: dict[str, _Unsettled] = {}  # by delivery tag

    # --- declaring

    def exchange_declare(
        self, exchange: str | None = None, type: str = "direct", *arguments: Any, **options: Any
    ) -> None:
        if type and type not in self.exchange_types:
            raise OperationalError(
                f"raftnet has no exchanges of the type {type!r}: make "
                f"{exchange!r} a direct, topic or fanout exchange"
            )
        super().exchange_declare(exchange, type, *arguments, **options)

    def prepare_queue_arguments(self, arguments: dict[str, Any], **options: Any) -> dict[str, Any]:
        return to_rabbitmq_queue_arguments(arguments, **options)

    def _new_queue(
        self,
        queue: str,
        auto_delete: bool = False,
        exclusive: bool = False,
        arguments: dict[str, Any] | None = None,
        **_options: Any,
    ) -> None:
        arguments = arguments or {}
        if auto_delete or exclusive or "x-expires" in arguments:
            self._router.declare_temporary(queue, arguments)

    def queue_bind(
        self, queue: str, exchange: str | None = None, routing_key: str = "", **_options: Any
    ) -> None:
        exchange = exchange or "amq.direct"
        bind = functools.partial(
            self._router.bind, queue, exchange, self.typeof(exchange).type, routing_key or ""
        )
        failures.send(f"bind the queue {queue!r}", bind)

    def queue_unbind(
        self, queue: str, exchange: str | None = None, routing_key: str = "", **_options: Any
    ) -> None:
        exchange = exchange or "amq.direct"
        with failures.explained(f"unbind the queue {queue!r}"):
            self._router.unbind(queue, exchange, self.typeof(exchange).type, routing_key or "")

    def queue_delete(
        self, queue: str, if_unused: bool = False, if_empty: bool = False, **_options: Any
    ) -> None:
        if if_empty and self._size(queue):
            return
        with failures.explained(f"delete the queue {queue!r}"):
            self._router.delete(queue)

    def _size(self, queue: str) -> int:
        def read_size() -> int:
            return self._cluster.client.queue(self._router.queue_name(queue)).size().messages

        return failures.send(f"use the queue {queue!r}", read_size)

    def _purge(self, queue: str) -> int:
        with failures.explained(f"purge the queue {queue!r}"):
            return self._cluster.client.queue(self._router.queue_name(queue)).purge()

    # --- publishing

    def basic_publish(
        self, message: Envelope, exchange: str, routing_key: str, **_options: Any
    ) -> None:
        revoked_ids = revocations.revoked_by(message, exchange)
        self._inplace_augment_message(message, exchange, routing_key)
        sendtimes.note_publish(message)

        def publish(dedup: str | None = None) -> None:
            revocations.remember(self._cluster, revoked_ids)
            try:
                self._route(message, exchange, routing_key, dedup)
            except RefusedError as error:
                is_too_large = error.code == ErrorCode.TOO_LARGE
                if not is_too_large or not notices.is_workers_own(message, exchange):
                    raise
                failures.warn("send an event, command or reply", f"{error}; dropped")

        if notices.is_notice(message):
            notices.send_or_drop(self._cluster, publish)
        else:
            dedup = publishing.assign_publish_id(message)
            failures.send("publish", lambda: publish(dedup))

    def _route(self, message: Envelope, exchange: str, routing_key: str, dedup: str | None) -> None:
        destinations = self._router.destinations(exchange, routing_key)
        if destinations:
            publishing.enqueue(self._cluster, message, destinations, dedup)
        elif "task" in message["headers"] and self.typeof(exchange).type != "fanout":
            raise OperationalError(
                f"raftnet cannot route a task: no queue is bound to the exchange {exchange!r} with "
                f"the routing key {routing_key!r}; correct the route, or declare its queue"
            )

    # --- consuming

    def basic_qos(
        self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False
    ) -> None:
        self._prefetch.set_limit(prefetch_count or 0)

    def basic_consume(
        self,
        queue: str,
        no_ack: bool,
        callback: Callable[[virtual.Message], None],
        consumer_tag: str,
        **_options: Any,
    ) -> None:
        name = self._router.queue_name(queue)
        keeper = self._keeper_of(name)
        revocations.enforce_in_worker()

        def deliver(leased: LeasedMessage) -> None:
            message = self._receive(leased, _Unsettled(keeper, leased.id, has_slot=True), no_ack)
            if message is not None:
                callback(message)

        # Celery acknowledges tasks. What it does not acknowledge are commands, replies and events.
        consumer = Consumer(
            self._cluster, name, self._prefetch, keeper, self._inbox, deliver, is_urgent=no_ack
        )
        self._active[consumer_tag] = consumer
        consumer.thread.start()

    def basic_cancel(self, consumer_tag: str) -> None:
        consumer = self._active.pop(consumer_tag, None)
        if consumer is None or self._process != this_process():
            return
        self._cancelled = [other for other in self._cancelled if other.thread.is_alive()]
        self._cancelled.append(consumer)
        consumer.cancel()

    def basic_get(
        self, queue: str, no_ack: bool = False, **_options: Any
    ) -> virtual.Message | None:
        name = self._router.queue_name(queue)
        keeper = self._keeper_of(name)
        while True:
            with failures.explained(f"receive from the queue {queue!r}"):
                leased = self._cluster.client.queue(name).dequeue(lease_s=self._cluster.lease_s)
            if leased is None:
                return None
            keeper.hold(leased)
            message = self._receive(leased, _Unsettled(keeper, leased.id, has_slot=False), no_ack)
            if message is not None:
                return message

    def _keeper_of(self, name: str) -> LeaseKeeper:
        return self._keepers.setdefault(name, LeaseKeeper(self._cluster, self._inbox.put_error))

    def _receive(
        self, leased: LeasedMessage, unsettled: _Unsettled, no_ack: bool
    ) -> virtual.Message | None:
        """Return kombu's message. If the body is not one, make it a dead letter and return None."""
        tag = uuid.uuid4().hex
        self._unsettled[tag] = unsettled
        try:
            payload = envelope.decode(leased.data)
            payload["properties"]["delivery_tag"] = tag
            payload["properties"]["delivery_info"]["redelivered"] = leased.deliveries > 1
            sendtimes.note_arrival(payload, leased)
            promotion.note_arrival(payload, leased)
            message = self.Message(payload, channel=self)
        except Exception:  # noqa: BLE001  # any program can enqueue any bytes
            failures.warn(
                "read a message",
                f"message {leased.id} of the queue {leased.queue!r} "
                "was not published by Celery; it is now a dead letter",
            )
            self._settle(tag, Ending.REJECT)
            return None
        message.leased = leased  # for the figures
        message.raftnet_cluster = self._cluster  # for revocations
        # kombu has decompressed the payload. A retry or a copy must not claim to be compressed.
        message.headers.pop("compression", None)
        if no_ack:
            self._settle(tag, Ending.AUTO_ACK)
        return message

    # --- settling

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        if multiple and delivery_tag in self._unsettled:
            tags = list(self._unsettled)
            for earlier_tag in tags[: tags.index(delivery_tag)]:
                self._settle(earlier_tag, Ending.ACK)
        self._settle(delivery_tag, Ending.ACK)

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        if requeue:
            self._settle(delivery_tag, _requeue_ending())
        else:
            self._settle(delivery_tag, Ending.REJECT)

    def basic_recover(self, requeue: bool = False) -> None:
        for tag in list(self._unsettled):
            self._settle(tag, Ending.RELEASE)

    def _settle(self, delivery_tag: str, ending: Ending) -> None:
        unsettled = self._unsettled.pop(delivery_tag, None)
        if unsettled is None:
            return
        unsettled.keeper.end(unsettled.message_id, ending)
        if unsettled.has_slot:
            self._prefetch.note_settled()

    def close(self) -> None:
        """Send the last acknowledgements, and return all other messages to their queues."""
        # In a forked child, the leases belong to the parent.
        if not self.closed and self._process == this_process():
            for consumer_tag in list(self._active):
                self.basic_cancel(consumer_tag)
            for consumer in self._cancelled:
                consumer.thread.join()
            keepers = list(self._keepers.values())
            for keeper in keepers:
                keeper.close()
            for keeper in keepers:
                keeper.join()
        super().close()


def _requeue_ending() -> Ending:
    """Return how to requeue a message.

    A running worker would get the task again at once, and use up its attempts within a second. A
    worker that is stopping hands its tasks over to the others. Other programs, such as the reader
    of an `rpc://` result, expect to find the message in its queue."""
    is_running_worker = workerprocess.is_main_process() and workerprocess.must_outlast_outages()
    if is_running_worker:
        return Ending.BACK_OFF
    return Ending.REQUEUE
