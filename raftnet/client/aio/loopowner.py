"""LoopOwner: ties an object to one event loop and one process."""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine
from typing import Any

from raftnet.client.core.process import FORKED, this_process
from raftnet.errors import NoAnswerError


class LoopOwner:
    """The event loop and process that created this object."""

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self.process = this_process()

    @property
    def belongs_to_other_loop(self) -> bool:
        """Whether the owner is another event loop of this process that is not closed."""
        return (
            self.loop is not asyncio.get_running_loop()
            and not self.loop.is_closed()
            and self.process == this_process()
        )

    def check_owner(self) -> None:
        """Raise NoAnswerError if called from another event loop or process. The error reports an
        unknown outcome (`known=False`), because the owner may have sent the request already."""
        if self.process != this_process():
            raise NoAnswerError(FORKED, known=False)
        if self.loop is not asyncio.get_running_loop():
            raise NoAnswerError(
                "this operation belongs to another event loop: start it again in this loop",
                known=False,
            )

    def start_task[Result](self, work: Coroutine[Any, Any, Result]) -> asyncio.Task[Result]:
        """Start a task that begins in a later iteration of the owning loop.

        The loop's task factory is bypassed, because an eager one would run `work` before the caller
        has finished setting it up.
        """
        return asyncio.Task(work, loop=self.loop)

    def call_from_any_thread(self, callback: Callable[..., object], *args: object) -> None:
        """Schedule the callback in the owning loop, unless that is closed or this is a fork."""
        if self.process == this_process():
            with contextlib.suppress(RuntimeError):
                self.loop.call_soon_threadsafe(callback, *args)
