"""Combined: several commands that travel in one request.

The cluster executes them in order and independently. Unlike in a transaction, a stale receipt
therefore undoes nothing, and consumers that already wait are served between an acknowledgement and
the lease that follows it.
"""

import time
from typing import NamedTuple

from raftnet.client.aio.runner import AsyncRunner
from raftnet.client.core.clocks import session_clock
from raftnet.client.core.session import FRAME_COMMAND_BYTES_MAX, FRAME_COMMANDS_MAX
from raftnet.errors import MalformedError

Result = tuple[int, bytes]      # a command's status and payload


class Combined(NamedTuple):
    """Encoded commands, none of which waits. They are executed exactly once."""

    commands: list[bytes]

    @property
    def fits(self) -> bool:
        """Whether a session sends all commands in one request."""
        return (len(self.commands) <= FRAME_COMMANDS_MAX
                and sum(map(len, self.commands)) <= FRAME_COMMAND_BYTES_MAX)

    async def send(self, runner: AsyncRunner) -> list[Result]:
        """Return the result of each command. Errors and resumption are as for a single command,
        but if this call is cancelled, the leases that it has taken are left to expire."""
        link, marked, sent = runner._for_this_loop.link, self.commands[0], time.time()
        slot = link.take()
        if runner._client_state.resumed and (resumed := runner._resume(link, slot, marked)):
            sent = resumed.sent
        session = slot.session
        runner._caller.newest = session.session, session.submit_many(self.commands), marked, sent
        try:
            await link.begin(slot, session, runner._timeout_s)
            results = slot.reply().results
            if results is None:
                raise MalformedError("unexpected reply: a message id, but nothing was enqueued")
        except BaseException:
            if session.unanswered:
                link.discard(slot)
            else:
                link.give_back(slot)
            raise
        slot.used = session_clock()
        link.give_back(slot)
        return results
