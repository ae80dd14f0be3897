"""The commands that only the leader's own session may send (peers.md, Internal commands).

No session protects them against being executed twice, so a repetition must do no harm. Each handler
executes its command and returns the status. It raises nothing but MalformedError.
"""

from typing import TYPE_CHECKING

from raftnet.machine.operations.handlers import CANCELLED, EMPTY, OK, handles
from raftnet.wire import commands, schedules, throttle
from raftnet.wire.operations import Operation

if TYPE_CHECKING:
    from raftnet.machine.executor import Executor


class InternalCommands:
    """The handlers of CANCEL, TIME, TICK and THROTTLE."""

    __slots__ = ("_executor",)

    def __init__(self, executor: Executor) -> None:
        self._executor = executor

    @handles(Operation.CANCEL)
    def _cancel(self, command: bytes) -> int:
        """End a waiting request with CANCELLED. Returns EMPTY if it is no longer waiting."""
        wait = self._executor.waits.pending.get(commands.decode_cancel(command))
        if wait is None:
            return EMPTY
        self._executor.end_wait(wait, CANCELLED)
        return OK

    @handles(Operation.TIME)
    def _time(self, command: bytes) -> int:
        """Do nothing: a TIME exists only so that its entry advances the replicated time."""
        commands.decode_nothing(command)
        return OK

    @handles(Operation.TICK)
    def _tick(self, command: bytes) -> int:
        """Enqueue the message of a schedule that is due, and plan its next tick."""
        return self._executor.schedules.tick(schedules.decode_tick(command))

    @handles(Operation.THROTTLE)
    def _throttle(self, command: bytes) -> int:
        """Set the limits that slow deliveries down while memory is short, or turn them off."""
        self._executor.throttle.set(throttle.decode_throttle(command))
        return OK
