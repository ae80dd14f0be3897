"""`count.py --groups`: the cost of grouped messages, for backlogs of very different sizes.

Only the state machine's work can depend on the backlog, so it runs alone, in this process. Sockets
and the log would add the same amount to each count and hide a difference.
"""

import gc
import sys
import threading
from collections.abc import Iterator

from raftnet.config import MachineConfig, WireConfig
from raftnet.errors import RaftnetError
from raftnet.machine.machine import Machine
from raftnet.raft.entry import EntryKind, encode_entry
from raftnet.wire import commands, jobs, queuecommands, queueresults, requests
from raftnet.wire.operations import STATE_VERSION
from tools.benchmarks.loads.countprobe import Bytecodes, Calls

BACKLOGS = ((1_000, 10), (1_000_000, 10), (1_000_000, 100_000))  # messages, groups
SPREAD_MAX = 1.1  # of the highest count to the lowest
_QUEUE, _MESSAGE = b"counted", b"m" * 100
_SEND_MAX = 1_000  # messages in one command that fills the queue
_WARM_ROUNDS, _ROUNDS = 20, 200
_LEASE = queuecommands.newest_form(queuecommands.encode_lease(_QUEUE, 60_000))
_TITLE_WIDTH, _COLUMN_WIDTH = 38, 18

Counts = dict[str, float]


class _Backlog:
    """A state machine with one queue whose messages are spread evenly over groups."""

    def __init__(self, messages: int, groups: int) -> None:
        self._machine = Machine(MachineConfig(), WireConfig())
        self._machine.state_version = STATE_VERSION
        each = messages // groups
        for group in range(groups):
            for sent in range(0, each, _SEND_MAX):
                self._execute(_send(b"%d" % group, min(_SEND_MAX, each - sent)))

    def _execute(self, command: bytes, counter: Calls | None = None) -> tuple[bytes, int]:
        """Apply an entry with the command. Returns its result and what the counter counted."""
        request = requests.encode_request(requests.NO_SESSION, 1, 0, [command])
        entry = encode_entry(
            self._machine.applied_index + 1, 1, EntryKind.BATCH, commands.encode_batch(1, [request])
        )
        if counter is not None:
            counter.forget()
            counter.start()
        (reply,) = self._machine.apply(entry).replies
        if counter is not None:
            for set_hook in (
                sys.settrace,
                sys.setprofile,
                threading.settrace,
                threading.setprofile,
            ):
                set_hook(None)  # type: ignore[arg-type]
        ((status, payload),) = requests.decode_reply(reply or b"").results or []
        if status != commands.Status.OK:
            raise RaftnetError(f"a counted command failed: {commands.Status(status).name}")
        return payload, 0 if counter is None else counter.take("")[0]

    def cycle(self, counter: Calls | None) -> dict[str, int]:
        """Lease a message, acknowledge it, and enqueue another to its group. Returns the counts."""
        payload, leasing = self._execute(_LEASE, counter)
        (leased,) = queueresults.decode_lease_with_result(payload)[1]
        _, acking = self._execute(queuecommands.encode_ack([(leased.id, leased.delivery)]), counter)
        _, enqueuing = self._execute(_send(leased.group, 1), counter)
        return {"enqueue": enqueuing, "lease": leasing, "ack": acking}


def _send(group: bytes, count: int) -> bytes:
    return jobs.encode_send(jobs.Send(_QUEUE, [_MESSAGE] * count, group=group))


def count_backlog(messages: int, groups: int) -> Counts:
    """Return the calls and bytecodes of each operation with this backlog."""
    backlog, counts = _Backlog(messages, groups), Counts()
    for _ in range(_WARM_ROUNDS):
        backlog.cycle(None)
    for unit, counter in (("calls", Calls()), ("bytecodes", Bytecodes())):
        cycles = [backlog.cycle(counter) for _ in range(_ROUNDS)]
        for operation in cycles[0]:
            counts[f"{operation} {unit}"] = sum(cycle[operation] for cycle in cycles) / _ROUNDS
    return counts


def spreads(rows: list[Counts]) -> Counts:
    """Return, for each count, the ratio of its highest value to its lowest."""
    return {
        name: max(row[name] for row in rows) / min(row[name] for row in rows) for name in rows[0]
    }


def _lines(rows: dict[str, Counts]) -> Iterator[str]:
    names = next(iter(rows.values()))
    yield " " * _TITLE_WIDTH + "".join(name.rjust(_COLUMN_WIDTH) for name in names)
    for title, counts in rows.items():
        yield title.ljust(_TITLE_WIDTH) + "".join(
            f"{count:{_COLUMN_WIDTH}.2f}" for count in counts.values()
        )


def check_groups() -> int:
    """Print the counts for all backlogs. Returns the exit status: 1 if they differ too much."""
    gc.disable()  # as in a node; collections would walk the backlog while it is filled
    rows = {
        f"{messages:,} messages in {groups:,} groups": count_backlog(messages, groups)
        for messages, groups in BACKLOGS
    }
    ratios = spreads(list(rows.values()))
    print("\n".join(_lines(rows | {f"highest / lowest (at most {SPREAD_MAX})": ratios})))
    return int(max(ratios.values()) > SPREAD_MAX)
