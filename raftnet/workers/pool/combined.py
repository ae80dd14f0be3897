"""Combined: several commands that travel in one request.

The cluster executes them in order and independently. Unlike in a transaction, a stale receipt
therefore undoes nothing, and consumers that already wait are served between an acknowledgement and
the lease that follows it.

The request goes to the shard that owns the first command, according to the client's map. A command
whose queues and keys are not all on that shard is not sent, and gets the status MOVED.
"""

from typing import NamedTuple

from raftnet.client.aio.runner import AsyncRunner
from raftnet.client.calls.operation import OPERATION_AT, Resumes
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.session import FRAME_COMMAND_BYTES_MAX, FRAME_COMMANDS_MAX
from raftnet.errors import MalformedError, NoAnswerError
from raftnet.wire.commands import Status
from raftnet.wire.slots import slot_of, subjects_of

Result = tuple[int, bytes]  # a command's status and payload
_MOVED: Result = (Status.MOVED, b"")


class Combined(NamedTuple):
    """Encoded commands that are executed exactly once. None of them may be a waiting command."""

    commands: list[bytes]

    @property
    def fits(self) -> bool:
        """Whether a session sends all commands in one request."""
        return (
            len(self.commands) <= FRAME_COMMANDS_MAX
            and sum(map(len, self.commands)) <= FRAME_COMMAND_BYTES_MAX
        )

    async def send(self, runner: AsyncRunner, resumes: Resumes) -> list[Result]:
        """Return the result of each command. Errors and resumption are as for a single command,
        but if this call is cancelled, the leases that it has taken are left to expire."""
        routes = runner._routes
        if not routes.is_needed:  # no shards are known
            return await self._send(runner, routes.home, self.commands, resumes)

        owners = []  # for each command, the shards that own its queues and keys
        for command in self.commands:
            subjects = subjects_of(command[OPERATION_AT:])
            owners.append({routes.owner_of(slot_of(subject)) for subject in subjects})
        results = [_MOVED] * len(owners)
        if len(owners[0]) != 1:  # the first command spans several shards, so nothing is sent
            return results

        (shard,) = owners[0]
        indexes = [index for index, shards in enumerate(owners) if shards == owners[0]]
        commands = [self.commands[index] for index in indexes]
        answers = await self._send(runner, shard, commands, resumes)
        for index, answer in zip(indexes, answers, strict=True):
            results[index] = answer
        return results

    async def _send(
        self, runner: AsyncRunner, nodes: Nodes, commands: list[bytes], resumes: Resumes
    ) -> list[Result]:
        """Send commands to one shard. `resumes` decides whether to keep waiting after a timeout."""
        link = runner._for_this_loop.at(nodes)
        slot = link.take(writes=True)  # holds a session, which is ours until we give it back
        session = slot.session
        session.submit_many(commands)
        try:
            future = link.begin(slot, session, runner._timeout_s)
            while True:
                try:
                    await future
                    break
                except NoAnswerError as error:
                    future = link.resume(slot, error, runner._timeout_s, resumes)
            results = slot.reply().results
            if results is None:
                raise MalformedError("unexpected reply: a message id, but nothing was enqueued")
        except BaseException:
            link.free_after_error(slot)
            raise
        link.give_back(slot)
        return results
