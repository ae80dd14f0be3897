"""Enqueues with anything special: maxima and overflow, delay, time to live, priority, deduplication
ids, groups and jobs. Plain ones are in executor.py.

Rules: an enqueue adds all of its messages or none. When a queue is full and its overflow goes to
the dead letters, its oldest ready messages make room, and then those that wait behind others of
their group. One enqueue moves about as many as it brings, so a queue whose maximum was lowered a
lot reaches it over several enqueues. In an atomic list, which may be undone and repeated, that also
counts against what the request may move. The time to live begins when the message is first ready.
"""

from raftnet.machine.contents.dedup import Dedup
from raftnet.machine.contents.eventcounts import count_events
from raftnet.machine.contents.message import Message, group_of, later
from raftnet.machine.contents.queue import Queue
from raftnet.machine.contents.settings import defaults_of
from raftnet.machine.operations import groupsandjobs
from raftnet.machine.operations.deliveries import Deliveries
from raftnet.machine.operations.handlers import (FULL, LIMIT, OK, REPLY_FULL, Prepared, Result,
                                                 handles)
from raftnet.machine.paging.page import Body
from raftnet.wire import commands, jobs, queuecommands
from raftnet.wire.operations import STEADY_SINCE, Operation
from raftnet.wire.queuecommands import Overflow
from raftnet.wire.queueresults import Event, Reason, encode_enqueue_with_result, encode_tags

_SEND = int(Operation.SEND)
_REFUSE = int(Overflow.REFUSE)
_OVERFLOW = int(Reason.OVERFLOW)
_RESULT_BYTES = 4           # of an ENQUEUE_WITH, and
_RESULT_ROW_BYTES = 9       # for each message

Options = tuple[int, int, int, bytes]       # priority, delay_ms, ttl_ms (0: the queue's), tags
_NO_OPTIONS = (0, 0, 0, b"")


class Enqueues:
    """Performs the enqueues into an executor's queues."""

    __slots__ = ("_executor", "_config", "_deliveries")

    def __init__(self, executor, deliveries: Deliveries):
        self._executor = executor
        self._config = executor.config
        self._deliveries = deliveries

    def enqueue(self, name: bytes, queue: Queue, messages: list[bytes]) -> Result:
        """Perform a plain ENQUEUE into a configured queue or a topic."""
        if queue.subscribers:
            first_id = self._executor.topics.publish(name, queue, messages, _NO_OPTIONS)
            if type(first_id) is not int:
                return first_id
        else:
            refusal = self.make_room(name, queue, messages, _NO_OPTIONS)
            if refusal is not None:
                return refusal
            first_id = self._executor.next_message_id
            self.add(name, queue, self.bodies_of(name, messages, _NO_OPTIONS), _NO_OPTIONS)
        return OK, commands.encode_enqueue_result(first_id)

    @handles(Operation.ENQUEUE_WITH, Operation.SEND)
    def _prepare_with(self, command: bytes) -> Prepared:
        config, tags, keep_ms = self._config, b"", 0
        if command[0] == _SEND:
            name, messages, priority, delay_ms, ttl_ms, dedup_ids, group, keep_ms = (
                jobs.decode_send(command))
            tags = encode_tags(group, keep_ms)
        else:
            name, priority, delay_ms, ttl_ms, dedup_ids, messages = (
                queuecommands.decode_enqueue_with(command))
        if priority >= config.priorities:
            return LIMIT, b"priorities"
        if delay_ms > config.delay_ms_max:
            return LIMIT, b"delay_ms_max"
        if ttl_ms > config.ttl_ms_max or keep_ms > config.ttl_ms_max:
            return LIMIT, b"ttl_ms_max"
        if max(map(len, messages)) > self._executor.message_bytes_max:
            return LIMIT, b"message_bytes_max"
        return OK, (self._enqueue_with, name,
                    ((priority, delay_ms, ttl_ms, tags), keep_ms, dedup_ids, messages))

    def _enqueue_with(self, name: bytes, what: tuple) -> Result:
        options, keep_ms, dedup_ids, messages = what
        executor = self._executor
        if executor.withheld:
            return executor.with_all_room(self._enqueue_with, name, what)
        size = _RESULT_BYTES + _RESULT_ROW_BYTES * len(messages)
        if size > executor.room:
            return REPLY_FULL, b""
        executor.room -= size
        queue = executor.queues.make(name)
        executor.touched(name)          # and vanishes again where nothing is added
        settings = queue.settings or defaults_of(name)
        known: dict[bytes, int] = {}    # position of the first message with that id in this command
        ids: list[int | None] = [None] * len(messages)
        if settings.dedup_window_ms and any(dedup_ids):
            ids, known = self._recognise(queue, dedup_ids)
            if executor.dedup_count + len(known) > self._config.dedup_ids_max:
                return LIMIT, b"dedup_ids_max"
        new = [message for message, found in zip(messages, ids) if found is None]
        if keep_ms and new and (
                limit := executor.groups_and_jobs.why_no_jobs(name, queue, len(new))):
            return executor.text(LIMIT, limit)
        if queue.subscribers and new:
            next_id = executor.topics.publish(name, queue, new, options)
            if type(next_id) is not int:
                return next_id
        else:
            if new and queue.settings is not None:
                refusal = self.make_room(name, queue, new, options)
                if refusal is not None:
                    return refusal
            next_id = executor.next_message_id
            self.add(name, queue, self.bodies_of(name, new, options), options)
        duplicates = []
        for at, found in enumerate(ids):
            duplicates.append(found is not None)
            if found is None:
                ids[at] = next_id
                next_id += 1
            elif found < 0:
                ids[at] = ids[-1 - found]
        for dedup_id, at in known.items():
            self._remember(name, queue, dedup_id, ids[at], settings.dedup_window_ms)
        return OK, encode_enqueue_with_result(ids, duplicates)

    def _recognise(self, queue: Queue,
                   dedup_ids: list[bytes]) -> tuple[list[int | None], dict[bytes, int]]:
        """For each id the message that has it: None where it is new, -1 - position where one of
        this command has it first; and the positions of the new ones."""
        now_ms, dedup = self._executor.now_ms, queue.dedup
        ids: list[int | None] = []
        known: dict[bytes, int] = {}
        for at, dedup_id in enumerate(dedup_ids):
            found = None
            if dedup_id:
                found = None if dedup is None else dedup.find(dedup_id, now_ms)
                if found is None:
                    if dedup_id in known:
                        found = -1 - known[dedup_id]
                    else:
                        known[dedup_id] = at
            ids.append(found)
        return ids, known

    def _remember(self, name: bytes, queue: Queue, dedup_id: bytes, message_id: int,
                  window_ms: int) -> None:
        executor = self._executor
        if queue.dedup is None:
            queue.dedup = Dedup()
        before = None
        if dedup_id in queue.dedup.by_id:       # past its window, and not yet forgotten
            before = queue.dedup.remove(dedup_id)
            executor.dedup_count -= 1
        expires_ms = later(executor.now_ms, window_ms)
        queue.dedup.add(dedup_id, message_id, expires_ms)
        self._deliveries.dedups.note(name, expires_ms, message_id)
        executor.dedup_count += 1
        if executor.journal is not None:
            executor.journal.append((self._undo_remember, queue, dedup_id, before))

    def _undo_remember(self, queue: Queue, dedup_id: bytes,
                       before: tuple[int, int] | None) -> None:
        queue.dedup.remove(dedup_id)
        if before is None:
            self._executor.dedup_count -= 1
        else:
            queue.dedup.add(dedup_id, *before)

    # --- room

    def make_room(self, name: bytes, queue: Queue, messages: list[bytes], options: Options,
                  is_alone: bool = False) -> Result | None:
        """Let the messages fit into the queue's maxima, or return the refusal. `is_alone` says that
        the open journal belongs to this enqueue, and not to a transaction."""
        settings = queue.settings
        messages_max, bytes_max = settings.messages_max, settings.bytes_max
        if not messages_max and not bytes_max:
            return None
        count, size = len(messages), sum(map(len, messages))
        full = self._full(queue, count, size)
        if full is None:
            return None
        dead = self._deliveries.dead_letters_of(name, queue)
        away, away_bytes = queue.held() - queue.ready(), queue.away_bytes
        if queue.groups is not None and self._executor.state_version >= STEADY_SINCE:
            away, away_bytes = away - queue.behind(), away_bytes - queue.groups.behind_bytes
        if (settings.overflow == _REFUSE or not dead
                or messages_max and away + count > messages_max
                or bytes_max and away_bytes + size > bytes_max):
            return FULL, full
        return self._bury_oldest(name, queue, dead, count, size, group_of(options[3]), is_alone)

    def _bury_oldest(self, name: bytes, queue: Queue, dead: bytes, count: int,
                     size: int, group: bytes, is_alone: bool) -> Result | None:
        """Make dead letters until `count` new messages of `size` bytes fit, or the work of one
        enqueue is done. The caller has checked that enough messages can be removed."""
        executor, config = self._executor, self._config
        own = count + size // config.overflow_extra_bytes
        allowed = min(own + config.overflow_extra_max, executor.moves)
        if executor.journal is None or is_alone:
            allowed = max(allowed, own)     # done once, and no more than the command has bytes
        for _ in range(allowed):
            item = queue.take_oldest()
            if item is None:
                # The new messages' own group goes first, so that a busy group spares the others.
                message = queue.groups.first_behind(group) or queue.groups.behind.first()[2]
                executor.groups_and_jobs.remove_behind(queue, message)
            else:
                message = queue.message_of(item)
                if executor.journal is not None:
                    executor.journal.append((queue.put_back, [item]))
            executor.touched(name)
            count_events(executor, queue, _OVERFLOW)
            if message.tags:
                executor.groups_and_jobs.fail(name, queue, message, groupsandjobs.DEAD,
                                              is_inside=item is not None)
            self._deliveries.bury(name, dead, message, Event(
                0, executor.now_ms, executor.index, message.deliveries, _OVERFLOW, b"", b""))
            executor.moves = max(0, executor.moves - 1)
            if self._full(queue, count, size) is None:
                return None
        return (REPLY_FULL, b"") if allowed < own else None

    def _full(self, queue: Queue, count: int, size: int) -> bytes | None:
        """The maximum that so many more messages of that size would pass; None: they fit."""
        settings = queue.settings
        if settings.messages_max and queue.held() + count > settings.messages_max:
            return b"messages_max"
        if settings.bytes_max and (queue.size_bytes + queue.away_bytes + size
                                   > settings.bytes_max):
            return b"bytes_max"
        return None

    def bodies_of(self, name: bytes, messages: list[bytes], options: Options) -> list[Body]:
        """Return what queues should hold for new messages. Delayed and grouped ones get small
        pages, because they may not be read back in the order of writing."""
        pager = self._executor.pager
        if not pager.is_paging:
            return messages
        _, delay_ms, _, tags = options
        return pager.page_out_all((name,) if delay_ms or group_of(tags) else name, messages)

    def add(self, name: bytes, queue: Queue, messages: list[Body], options: Options,
            uses_queue_ttl: bool = True) -> None:
        """Add messages for which there is room. They take the next ids."""
        executor, deliveries = self._executor, self._deliveries
        if not messages:
            return
        priority, delay_ms, ttl_ms, tags = options
        if not ttl_ms and queue.settings is not None and uses_queue_ttl:
            ttl_ms = queue.settings.ttl_ms
        if not (priority or delay_ms or ttl_ms or tags):
            executor.append(name, queue, messages)
            return
        sent_ms = executor.sent_ms
        ready_ms = later(executor.now_ms, delay_ms)
        expires_ms = later(ready_ms, ttl_ms) if ttl_ms else 0
        if executor.pager.is_paging and ttl_ms and not (delay_ms or tags):
            self._add_expiring(name, queue, messages, priority, expires_ms)
            return
        for body in messages:
            place = deliveries.place()
            if tags:
                executor.groups_and_jobs.enter(name, queue, Message(
                    place, place, body, priority, 0, expires_ms, b"", (), sent_ms, 0, tags),
                    ready_ms if delay_ms else 0)
            elif delay_ms:
                deliveries.delay(name, queue, ready_ms, Message(
                    place, place, body, priority, 0, expires_ms, b"", (), sent_ms))
            elif expires_ms:
                deliveries.put(name, queue, Message(
                    place, place, body, priority, 0, expires_ms, b"", (), sent_ms))
            else:
                queue.stamp(place, priority, sent_ms, executor.journal)
                queue.put(place, body, priority)
                if executor.journal is not None:
                    executor.journal.append((queue.undo_put, body, priority))
                executor.touched(name)

    def _add_expiring(self, name: bytes, queue: Queue, messages: list[Body], priority: int,
                      expires_ms: int) -> None:
        """Add messages that have only a time to live to a backlog."""
        executor = self._executor
        places = range(executor.next_message_id, executor.next_message_id + len(messages))
        executor.next_message_id = places.stop
        queue.put_expiring((places, messages, [expires_ms] * len(places),
                            [executor.sent_ms] * len(places)), priority)
        self._deliveries.expiries.note(name, expires_ms, places.start)
        if executor.journal is not None:
            executor.journal.append((queue.undo_put_expiring, places))
        executor.touched(name)
