"""Lets the requests of a running task outlast an outage, as the requests of its pool do.

A job's *own shard* is the shard that holds its queue. The job cannot be settled while that shard is
down, so giving up on a request to it would only fail finished work. Such requests are therefore
retried until the job is told to stop. Requests to other shards, and requests with a time limit of
their own, time out as usual.
"""

import contextlib
import contextvars
import time
from collections.abc import Callable
from typing import Any, NamedTuple

from raftnet.client.base import ClientBase
from raftnet.client.calls.operation import OPERATION_AT, READ_AT, Command, Question
from raftnet.client.calls.retrying import PAUSE_S_MIN, RetryRule, may_heal
from raftnet.client.client import Client
from raftnet.client.core.logs import warn
from raftnet.client.core.nodes import Nodes
from raftnet.client.values.checks import queue_name
from raftnet.client.values.receipts import LeasedMessage
from raftnet.errors import ErrorCode, NoAnswerError, RefusedError
from raftnet.wire.frames import Kind
from raftnet.wire.slots import slot_of, subjects_of
from raftnet.workers.job.control import control_of


class _Sender(NamedTuple):
    """The job on whose behalf requests are sent."""

    message: LeasedMessage
    gives_up: Callable[[LeasedMessage], bool]  # returns whether to stop retrying


# None outside of jobs.
_sender = contextvars.ContextVar[_Sender | None]("raftnet sender", default=None)


def begin_job(message: LeasedMessage) -> None:
    """From now on, retry the requests of this context until the job ends or is told to stop."""
    _sender.set(_Sender(message, _should_stop))


def _should_stop(message: LeasedMessage) -> bool:
    return message.cancelled


def retrying_until(
    message: LeasedMessage, gives_up: Callable[[LeasedMessage], bool]
) -> contextlib.AbstractContextManager[object]:
    """Inside the block, retry requests until `gives_up(message)` is true.

    This lets a job that was told to stop still store the work that it has already done.
    """
    return _sender.set(_Sender(message, gives_up))


class Retries:
    """Decides which failed requests of one client are retried."""

    def __init__(self, client: ClientBase) -> None:
        self._routes = client._routes
        self._rule = RetryRule(self._routes, warn)

    def make_resumable(self, request: Command[Any]) -> Command[Any]:
        """Return a copy of the command that is resumed if it times out during an outage.

        To *resume* is to keep asking for the command's outcome in the same session, so that it is
        not executed twice. A command that has its own rule for resuming keeps that rule.
        """

        def resumes(error: NoAnswerError, shard: Nodes) -> bool:
            if not self._must_outlast_outage(request):
                return False
            return self._rule.resumes(request.command, error, shard)

        return request._replace(resumes=request.resumes or resumes)

    def should_retry(
        self, request: Command[Any] | Question[Any], error: NoAnswerError | RefusedError
    ) -> bool:
        """Return whether to send the request again, and if so, log the error."""
        if isinstance(error, NoAnswerError):
            # `known` means that the request was not executed, so it is safe to send it again.
            is_outage = error.known
        else:
            # Full memory is no outage. If the job fails with that error, its message is released.
            is_outage = may_heal(error) and error.code != ErrorCode.FULL
        if is_outage and self._must_outlast_outage(request):
            self._rule.pause_after(error, last_pause_s=0.0)  # only called to log the error
            return True
        return False

    def _must_outlast_outage(self, request: Command[Any] | Question[Any]) -> bool:
        """Return whether to keep trying a request for as long as an outage lasts.

        That is so if a job sends the request to its own shard only, and has not given up.
        """
        sender = _sender.get()
        if sender is None or sender.gives_up(sender.message):
            return False
        if control_of(sender.message).has_ended:
            return False
        if request.wait_s:  # the request has its own time limit
            return False
        if request.nodes is not None:  # calls/routing.py has already chosen the shard
            return False

        # The subjects are the queues and keys that the request names.
        if isinstance(request, Command):
            subjects = subjects_of(request.command[OPERATION_AT:])
        elif request.kind == Kind.READ and request.address is None:
            subjects = subjects_of(request.body[READ_AT:])
        else:  # a read from one particular node, or another question, such as STATUS
            return False
        own_shard = self._routes.owner_of(slot_of(queue_name(sender.message.queue)))
        target_shards = {self._routes.owner_of(slot_of(subject)) for subject in subjects}
        return target_shards == {own_shard}


class WorkerClient(Client):
    """The Client of an app in a worker process. Outside of jobs, it is an ordinary Client."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._retries = Retries(self)

    def _send(self, request: Command[Any], stop: Any = None) -> Any:
        return self._send_with_retries(super()._send, self._retries.make_resumable(request), stop)

    def _ask(self, question: Question[Any]) -> Any:
        return self._send_with_retries(super()._ask, question)

    def _send_with_retries(self, send: Callable[..., Any], request: Any, *args: Any) -> Any:
        """Return `send(request, *args)`, and repeat it during an outage of the job's own shard."""
        while True:
            try:
                return send(request, *args)
            except (NoAnswerError, RefusedError) as error:
                if not self._retries.should_retry(request, error):
                    raise
            time.sleep(PAUSE_S_MIN)
