"""RESTORE: adds messages in the state that they had in another cluster (protocol.md, RESTORE).

Like a redrive, it moves messages that were accepted once. So the queue's maxima and time to live do
not apply, and a topic does not forward them.

A message's *place* is the number that orders it in its queue. A `_prepare` method checks a command.
It returns (OK, (function, name, argument)), with which the executor then calls
`function(name, argument)`, or else (status, text) to refuse the command.
"""

from typing import TYPE_CHECKING

from raftnet.machine.contents import history
from raftnet.machine.contents.message import Message, Waiting, later
from raftnet.machine.contents.queue import Queue
from raftnet.machine.operations.handlers import LIMIT, OK, Prepared, Result, handles
from raftnet.machine.paging.page import Body
from raftnet.wire import commands, restores
from raftnet.wire.operations import Operation
from raftnet.wire.queueresults import Event, Reason, encode_tags
from raftnet.wire.restores import RestoreOptions

if TYPE_CHECKING:
    from raftnet.machine.executor import Executor


class Restores:
    """The handler of RESTORE."""

    __slots__ = ("_executor",)

    def __init__(self, executor: Executor) -> None:
        self._executor = executor

    @handles(Operation.RESTORE)
    def _prepare(self, command: bytes) -> Prepared:
        options, messages = restores.decode_restore(command)
        config = self._executor.config
        if options.priority >= config.priorities:
            return LIMIT, b"priorities"
        if options.delay_ms > config.delay_ms_max:
            return LIMIT, b"delay_ms_max"
        if max(options.ttl_ms, options.keep_ms) > config.ttl_ms_max:
            return LIMIT, b"ttl_ms_max"
        if max(map(len, messages)) > self._executor.message_bytes_max:
            return LIMIT, b"message_bytes_max"
        return OK, (self._restore, options.queue, (options, messages))

    def _restore(self, name: bytes, arguments: tuple[RestoreOptions, list[bytes]]) -> Result:
        options, messages = arguments
        executor = self._executor
        queue = executor.queues.make(name)
        executor.touched(name)  # so that the Queue is dropped again after a refusal
        if options.keep_ms and not options.origin:
            limit = executor.groups_and_jobs.why_no_jobs(name, queue, len(messages))
            if limit:
                return executor.text(LIMIT, limit)

        tags = encode_tags(options.group, options.keep_ms)
        as_enqueued = options.priority, options.delay_ms, options.ttl_ms, tags
        bodies = executor.enqueues.bodies_of(name, messages, as_enqueued)
        first_id = executor.next_message_id
        # An earlier delivery matters only during a delay, and when the time to live ends.
        if options.origin or (options.delivered and (options.delay_ms or options.ttl_ms)):
            self._add_with_past(queue, bodies, options, tags)
        else:
            executor.enqueues.add(name, queue, bodies, as_enqueued, uses_queue_ttl=False)
        return OK, commands.encode_enqueue_result(first_id)

    def _add_with_past(
        self, queue: Queue, bodies: list[Body], options: RestoreOptions, tags: bytes
    ) -> None:
        """Add dead letters, or messages on which work has begun. They take the next ids."""
        executor = self._executor
        events = history.WAITED if options.ttl_ms else ()
        if options.origin:
            event = Event(
                0, executor.now_ms, executor.index, 0, Reason.REJECTED, b"", options.reason
            )
            events = history.pack([event])
        due_ms = later(executor.now_ms, options.delay_ms)
        expires_ms = later(due_ms, options.ttl_ms) if options.ttl_ms else 0
        origin = history.shared(options.origin)
        # A dead letter keeps its tags, but joins no group and is no job.
        group = b"" if origin else options.group
        uses_tags = tags and not origin

        def new(kind: type[Message], place: int, id: int, body: Body) -> Message:
            sent_ms = executor.sent_ms
            return kind(
                place, id, body, options.priority, 0, expires_ms, origin, events, sent_ms, tags=tags
            )

        first_id = executor.next_message_id
        executor.next_message_id += len(bodies)
        name = options.queue
        deliveries, groups_and_jobs = executor.deliveries, executor.groups_and_jobs
        for id, body in enumerate(bodies, first_id):
            # Such a message holds up its group during its delay, as it does after a RELEASE. If the
            # group is full, the message waits for its turn instead.
            if options.delay_ms and (not group or groups_and_jobs.admit(queue, group)):
                waiting = new(Waiting, deliveries.place(), id, body)
                if uses_tags:
                    groups_and_jobs.enter(name, queue, waiting, due_ms)
                else:
                    deliveries.delay(name, queue, due_ms, waiting)
            elif uses_tags:
                groups_and_jobs.enter(name, queue, new(Message, id, id, body))
            else:
                deliveries.put(name, queue, new(Message, id, id, body))
