"""Topics: names with subscribers, which are queues. An enqueue to a topic goes to all of them, or
to none (protocol.md, Topics).

The subscribers are stored in the topic's Queue. Only enqueues are forwarded, and only once, so
there are no chains or cycles.

The copies of a large message share one body object, also if it is *paged*, that is, kept on disk.
The copies of a small message are separate objects. Loading a snapshot makes them separate too, so
sharing them here would make a node need more memory after a restart than before.

A `_prepare` method checks a command. It returns (OK, (function, name, argument)), with which the
executor then calls `function(name, argument)`, or else (status, text) to refuse the command. During
a transaction, `executor.journal` collects the calls that undo each change; otherwise it is None.
"""

import marshal
from collections.abc import Iterator
from itertools import repeat
from typing import TYPE_CHECKING

from raftnet.machine.containers.sortedset import SortedSet
from raftnet.machine.contents.queue import Queue
from raftnet.machine.operations import transactions
from raftnet.machine.operations.enqueues import Options
from raftnet.machine.operations.handlers import (
    EMPTY,
    FULL,
    IN_USE,
    LIMIT,
    OK,
    Prepared,
    Result,
    handles,
)
from raftnet.machine.operations.pairlisting import prepare_page
from raftnet.machine.paging.page import SHARED_BYTES_MIN, Body, PagedBody
from raftnet.wire import topics
from raftnet.wire.operations import Operation
from raftnet.wire.pages import Cursor, encode_pair

if TYPE_CHECKING:
    from raftnet.machine.executor import Executor


class Topics:
    """The subscriptions of an executor, and the handlers of their commands."""

    __slots__ = ("_executor", "by_queue", "by_topic")

    def __init__(self, executor: Executor) -> None:
        self._executor = executor
        self.by_topic = SortedSet()  # of (topic, queue), for listings
        self.by_queue = SortedSet()  # of (queue, topic)

    def set(self, topic: bytes, name: bytes, subscribed: bool) -> None:
        """Subscribe the queue `name` to a topic, or unsubscribe it. The caller must have checked
        that this is a change."""
        queue = self._executor.queues.make(topic)
        if subscribed:
            queue.subscribers = tuple(sorted((*queue.subscribers, name)))
        else:
            queue.subscribers = tuple(other for other in queue.subscribers if other != name)
        queue.update_ordinary()  # a topic cannot use the fast paths
        self.index(topic, name, subscribed)

    def index(self, topic: bytes, name: bytes, subscribed: bool) -> None:
        """Add a subscription to the listings, or remove it from them."""
        if subscribed:
            self.by_topic.add((topic, name))
            self.by_queue.add((name, topic))
        else:
            self.by_topic.discard((topic, name))
            self.by_queue.discard((name, topic))

    @handles(Operation.SUBSCRIBE)
    def _prepare_subscribe(self, command: bytes) -> Prepared:
        name, topic, subscribed = topics.decode_subscribe(command)
        return OK, (self._subscribe, topic, (name, subscribed))

    def _subscribe(self, topic: bytes, change: tuple[bytes, bool]) -> Result:
        """Perform a SUBSCRIBE. `change` is (queue name, True to subscribe or False to unsubscribe).
        Returns EMPTY if nothing changes."""
        executor = self._executor
        subscriber, subscribed = change
        topic_queue = executor.queues.make(topic)
        executor.touched(topic)  # so that the Queue is dropped again if it stays unused
        if (subscriber in topic_queue.subscribers) == subscribed:
            return EMPTY, b""
        if subscribed:
            # With its first subscriber, a queue becomes a topic. It then gets no more messages,
            # unless it subscribes to itself.
            stops_being_a_queue = not topic_queue.subscribers and subscriber != topic
            if stops_being_a_queue and (topic_queue.held() or topic_queue.waiters):
                return executor.text(
                    IN_USE,
                    b"the topic's name is a queue with messages or "
                    b"waiting consumers, which would get no more messages",
                )
            if len(topic_queue.subscribers) >= executor.config.subscribers_max:
                return executor.text(LIMIT, b"subscribers_max")
            subscription_count = len(self.by_topic)
            if subscription_count >= executor.config.subscriptions_max:
                return executor.text(LIMIT, b"subscriptions_max")
        self.set(topic, subscriber, subscribed)
        if executor.journal is not None:
            executor.journal.append((self.set, topic, subscriber, not subscribed))
        return OK, b""

    @handles(Operation.SUBSCRIPTIONS)
    def _prepare_list(self, command: bytes) -> Prepared:
        prefix, sort_by_queue, after, limit = topics.decode_subscriptions(command)

        def encode_row(pair: Cursor) -> bytes:
            # The pair is (topic, queue) or (queue, topic). A subscription is listed only if both
            # names have the prefix, and `prepare_page` checks only the first.
            _, second_name = pair
            if not second_name.startswith(prefix):
                return b""  # skip it
            return encode_pair(pair)

        pairs = self.by_queue if sort_by_queue else self.by_topic
        return prepare_page(self._executor, pairs, prefix, after, limit, encode_row)

    def publish(
        self, name: bytes, topic: Queue, messages: list[bytes], options: Options
    ) -> Result | int:
        """Enqueue the messages to every subscriber. Returns the first id, or a refusal."""
        executor = self._executor
        copies = len(messages) * len(topic.subscribers)
        if copies > executor.copies:  # the number that this request may still make
            return executor.text(LIMIT, b"copies_per_request_max")  # a refusal with this text
        executor.copies -= copies
        # For each subscriber, the objects to store for the messages: shared, copied or paged.
        bodies = self._bodies(name, messages, options)
        queues = [
            (subscriber, executor.queues.make(subscriber)) for subscriber in topic.subscribers
        ]
        for subscriber in topic.subscribers:
            executor.touched(subscriber)  # marks it as changed, so that its waiters are served
        # If one copy is refused, the others must be undone, which needs a journal. A running
        # transaction has one already. And only a queue with a maximum size can refuse a copy, so
        # most topics need none.
        needs_own_journal = executor.journal is None and any(
            queue.settings.has_maximum for _, queue in queues if queue.settings is not None
        )
        if not needs_own_journal:
            return self._copy(queues, messages, bodies, options)
        saved_counters = transactions.begin(executor)  # the next id and delivery, for an undo
        outcome = self._copy(queues, messages, bodies, options, has_own_journal=True)
        transactions.end(executor, saved_counters, undo=not isinstance(outcome, int))
        return outcome

    def _copy(
        self,
        queues: list[tuple[bytes, Queue]],
        messages: list[bytes],
        bodies: Iterator[list[Body]],
        options: Options,
        has_own_journal: bool = False,
    ) -> Result | int:
        """Add the messages to each of the (name, queue) pairs. Returns the first id, or the first
        refusal, after which the caller must undo the earlier copies.

        `messages` is used only to check the sizes. `bodies` yields, for each queue in turn, the
        objects to store for those messages. `has_own_journal` says that the journal was started
        only for these copies. A full queue may then evict more messages than in a client's
        transaction.
        """
        executor = self._executor
        enqueues = executor.enqueues
        first_id = 0
        for name, queue in queues:
            if queue.settings is not None:  # only its settings can give a queue a maximum size
                refusal = enqueues.make_room(name, queue, messages, options, has_own_journal)
                if refusal is not None:
                    status, refusal_text = refusal  # for FULL, the name of a setting
                    if status == FULL:
                        return executor.text(FULL, b"%b of subscriber %b" % (refusal_text, name))
                    return refusal
            first_id = first_id or executor.next_message_id
            enqueues.add(name, queue, next(bodies), options)
        return first_id

    def _bodies(
        self, topic_name: bytes, messages: list[bytes], options: Options
    ) -> Iterator[list[Body]]:
        """Return an endless iterator with one list of bodies for each subscriber. Large bodies are
        the same objects in every list, and small ones are separate copies."""
        largest = max(map(len, messages))
        # `pages_size` returns whether a body of this size would be paged.
        if largest < SHARED_BYTES_MIN and not self._executor.pager.pages_size(largest):
            # All are small and stay in memory. marshal copies them faster than a loop does, and its
            # format version 2 does not share objects.
            return map(marshal.loads, repeat(marshal.dumps(messages, 2)))
        bodies = self._executor.enqueues.bodies_of(topic_name, messages, options)
        if min(map(len, messages)) >= SHARED_BYTES_MIN:
            return repeat(bodies)
        return map(_separate_small, repeat(messages), repeat(bodies))


def _separate_small(messages: list[bytes], bodies: list[Body]) -> list[Body]:
    """Return the bodies of these messages, with a separate copy of each small one."""
    return [
        body if len(message) >= SHARED_BYTES_MIN else _separate(body)
        for message, body in zip(messages, bodies, strict=True)
    ]


def _separate(body: Body) -> Body:
    """Return an equal body that is another object."""
    if isinstance(body, bytes):
        return body[:1] + body[1:]  # bytes(body) and body[:] would return the same object
    return PagedBody(body.page, body.number)
