"""The results of logged commands, found by applying the log to a private `Machine`, as nodes do.

The log itself holds no results. A replay must start at entry 1, and stops at ENTRIES_MAX or
BYTES_MAX so that it stays quick. Without a replay, commands are returned without results.

An entry holds a batch of *requests*, and each request holds one or more commands. A client numbers
its commands within its *session*, and a request carries the *sequence number* of its first command
(`first`). A node executes each number only once, so a retried request is a *repeat*.

Some commands wait, such as a dequeue from an empty queue. They get their result as a *completion*
of the entry that ends the wait.
"""

from typing import NamedTuple

from raftnet.errors import MalformedError, RaftnetError
from raftnet.limits import MachineConfig, WireConfig
from raftnet.machine.machine import Applied, Machine
from raftnet.raft.entry import Entry, EntryKind
from raftnet.wire import commands, requests
from raftnet.wire.requests import INTERNAL_SESSION, NO_SESSION, REQUEST_HEAD_BYTES

ENTRIES_MAX = 50_000
BYTES_MAX = 16 * 1024 * 1024

_Request = tuple[bytes, int, list[bytes]]  # session, first sequence number, commands


class Done(NamedTuple):
    """A command and its outcome."""

    command: bytes  # as commands.split_commands returns it
    result: tuple[int, bytes] | None = None  # status and payload; None if unknown or waiting
    refusal: str = ""  # why the request was not executed
    repeated: bool = False  # an earlier entry already executed it
    asked_at: int = 0  # the index of the earlier entry in which the command began to wait, or 0


class Replay:
    """A replay of the log. `over` is the reason why it stopped, or "" while it has results."""

    def __init__(self) -> None:
        self.over = ""
        self._machine = Machine(MachineConfig(), WireConfig())
        self._replayed_bytes = 0
        # The commands that wait for their result, such as a dequeue from an empty queue. Maps
        # (session, sequence number) to (index of the command's entry, command).
        self._waiting: dict[tuple[bytes, int], tuple[int, bytes]] = {}

    def apply(self, entry: Entry) -> list[Done]:
        """Apply the next entry. Return its commands, and the waiting commands that it completes.

        Once the replay has stopped (`over`), return the entry's commands without results.
        """
        entry_requests = _requests_of(entry)
        if not self.over:
            self._replayed_bytes += len(entry.data)
            if entry.index != self._machine.applied_index + 1:
                self.over = f"entries before {entry.index} were compacted into a snapshot"
            elif entry.index > ENTRIES_MAX or self._replayed_bytes > BYTES_MAX:
                self.over = f"the log up to entry {entry.index} is too large to replay"
        if self.over:
            without_results: list[Done] = []
            for _, _, request_commands in entry_requests:
                without_results += map(Done, request_commands)
            return without_results

        repeats = self._find_repeats(entry_requests)  # before the entry advances the sessions
        try:
            applied = self._machine.apply(entry)
        except RaftnetError as error:  # the entry needs a newer version of raftnet
            self.over = str(error)
            return []
        return self._outcomes(entry.index, entry_requests, repeats, applied)

    def _find_repeats(self, entry_requests: list[_Request]) -> list[bool]:
        """Return for each request whether it is a repeat of one that was executed before."""
        # The last executed sequence number of each session, including this entry's requests so far.
        last_sequences: dict[bytes, int] = {}
        repeats = []
        for session, first, request_commands in entry_requests:
            last = last_sequences.get(session, self._machine.last_sequence(session) or 0)
            has_session = session not in (NO_SESSION, INTERNAL_SESSION)
            repeats.append(has_session and first <= last)
            if first == last + 1:  # the session's next request, so it is executed
                last += len(request_commands)
            last_sequences[session] = last
        return repeats

    def _outcomes(
        self, index: int, entry_requests: list[_Request], repeats: list[bool], applied: Applied
    ) -> list[Done]:
        """Return the commands of entry `index` with their results, followed by the waiting
        commands of earlier entries that this entry has completed.

        A command that still waits is returned as a `Done` without a result.
        """
        outcomes = []
        # Each request has one item in `repeats` and one reply, in the same order.
        for request, is_repeat, reply in zip(
            entry_requests, repeats, applied.replies, strict=False
        ):
            session, first, request_commands = request
            if reply is None:  # the request waits for its result
                command = request_commands[0]
                self._waiting.setdefault((session, first), (index, command))
                outcomes.append(Done(command, repeated=is_repeat))
                continue
            refusal, results = _decode_results(request_commands, reply)
            for command, result in zip(request_commands, results, strict=False):
                outcomes.append(Done(command, result, refusal, is_repeat))

        for session, first, reply in applied.completions:
            # `asked_at` is the index of the entry in which the command began to wait. A completion
            # whose command was not recorded gets the defaults, and is skipped.
            asked_at, command = self._waiting.pop((session, first), (0, b""))
            if asked_at == index:  # the loop above has added the command without a result
                _, results = _decode_results([command], reply)
                without_result = Done(command)
                outcomes[outcomes.index(without_result)] = Done(command, results[0])
            elif command:
                _, results = _decode_results([command], reply)
                outcomes.append(Done(command, results[0], asked_at=asked_at))
        return outcomes


def _requests_of(entry: Entry) -> list[_Request]:
    """Return (session, first sequence number, commands) for each request in the entry."""
    if entry.kind != EntryKind.BATCH:
        return []
    entry_requests = []
    for body in commands.decode_batch(entry.payload):
        try:
            session, first, _, _ = requests.decode_request_head(body)
            request_commands = commands.split_commands(body, REQUEST_HEAD_BYTES)
            entry_requests.append((session, first, request_commands))
        except MalformedError:
            # Our clients never send this. An empty command keeps the request's place in the list.
            entry_requests.append((NO_SESSION, 1, [b""]))
    return entry_requests


def _decode_results(
    request_commands: list[bytes], reply: bytes
) -> tuple[str, list[tuple[int, bytes] | None]]:
    """Return why a request was refused (or ""), and the status and payload of each command.

    If the request was refused, each command's result is None.
    """
    decoded = requests.decode_reply(reply)
    if decoded.refusal is not None:
        error_code, _ = decoded.refusal
        return requests.describe_error(error_code), [None] * len(request_commands)
    if decoded.results is None:  # the short reply to enqueues that all succeeded; status 0 is OK
        return "", [(0, b"")] * len(request_commands)
    return "", list(decoded.results)
