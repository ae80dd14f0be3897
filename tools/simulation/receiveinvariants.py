"""The invariants of batches and late receipts.

jobinvariants.py calls these checks for each entry. They compare the replies with the machine's
contents, without the reference model.
"""

from collections import Counter, defaultdict

from raftnet.machine.contents.settings import defaults_of
from raftnet.machine.machine import Machine
from raftnet.wire import queuecommands, queueresults, receives
from raftnet.wire.listings import State
from raftnet.wire.operations import Operation
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Outcome
from tools.simulation.observations import BEHIND, READY, Executed, Held
from tools.simulation.promises import InvariantError

BATCHES, LATE_RECEIPTS = "batches of a group", "late receipts"  # counters in `used`
_ORDER = "a group is delivered in order"
_EXCLUSION = "a group is with one consumer at a time"

Group = tuple[bytes, bytes]  # queue, group


class ReceiveInvariants:
    """The checker of one machine. Call `check` after each batch of its log."""

    def __init__(self, machine: Machine, used: Counter[str]) -> None:
        self._machine = machine
        self._used = used
        self._last: dict[int, int] = {}  # the last delivery, by message id
        self._command: dict[int, int] = {}  # by delivery, the first delivery of its command
        self._late: set[int] = set()  # the deliveries of the late receipts
        self._lines: dict[Group, list[int]] = {}  # all members, in the order of joining
        self._parallel: set[Group] = set()  # these had another limit than 1 since they began

    def check(self, executed: list[Executed], held: list[Held]) -> None:
        """Check the entry that was just applied. Raises InvariantError."""
        self._check_receipts(executed)
        self._late = {one.message.receipt for one in held if one.state == READY} - {0}
        members: dict[Group, list[Held]] = defaultdict(list)
        for one in held:
            if (
                one.message.group
                and not one.message.origin
                and (one.listed_state != State.SCHEDULED)
            ):
                members[one.queue, one.message.group].append(one)
        changed = {one.name for one in executed if _may_change_group_limit(one)}
        self._parallel = {
            group
            for group in members
            if group in self._parallel or group[0] in changed or self._group_limit(group[0]) != 1
        }
        if any(one.did(Operation.REDRIVE, Operation.REDRIVE_WITH) for one in executed):
            self._lines = {}  # a member may have left and joined again
        self._lines = {
            group: self._check_group(group, joined, executed)
            for group, joined in members.items()
            if group not in self._parallel
        }

    def _fail(self, invariant: str, text: str) -> None:
        raise InvariantError(f"{invariant}: {text}, at index {self._machine.applied_index}")

    def _group_limit(self, name: bytes) -> int:
        return (
            self._machine.executor.queues.by_name[name].settings or defaults_of(name)
        ).group_limit

    def _check_receipts(self, executed: list[Executed]) -> None:
        """Check the receipts that SETTLE accepted. A message that it extended or returned may
        have been delivered again later in the entry, but not one that it acknowledged."""
        newest: dict[int, int] = {}
        for one in executed:
            receipts = one.receipts()
            for number, delivery in receipts:
                newest[number] = max(delivery, newest.get(number, 0))
                self._command[delivery] = receipts[0][1]
        for one in executed:
            if not one.did(Operation.SETTLE):
                continue
            settle = receives.decode_settle(one.command)
            outcomes = queueresults.decode_outcomes_result(one.payload)
            for (number, delivery), outcome in zip(settle.receipts, outcomes, strict=True):
                last = max(
                    self._last.get(number, 0),
                    newest.get(number, 0) if settle.lease_ms is None else 0,
                )
                if outcome != Outcome.STALE:
                    self._used[LATE_RECEIPTS] += delivery in self._late
                    if delivery < last:
                        self._fail(
                            "a receipt is stale once its message was delivered again",
                            f"delivery {delivery} of {number} was settled after {last}",
                        )
        self._last |= newest

    def _check_group(self, group: Group, joined: list[Held], executed: list[Executed]) -> list[int]:
        """Check a group whose limit has always been 1. Returns its members in order."""
        joined.sort(key=lambda one: (one.state == BEHIND or one.message.turn > 0, one.message.rank))
        ids = [one.message.id for one in joined]
        line = [number for number in self._lines.get(group, ()) if number in ids]
        for one in executed:
            given = [number for number, _ in one.delivered() if number in line]
            self._used[BATCHES] += len(given) > 1
            if given != line[: len(given)]:
                self._fail(_ORDER, f"{given} were delivered from {line} in {group}")
        line += [number for number in ids if number not in line]
        inside = [one for one in joined if one.state != BEHIND]
        for number in (one.message.id for one in inside if one.state == READY):
            if number != line[0]:
                self._fail(_ORDER, f"{number} is ready before {line[0]} in {group}")
            if len(inside) > 1:
                self._fail(_EXCLUSION, f"{number} is ready before its batch in {group} has ended")
        commands = {
            self._command[delivery]
            for delivery, lease in self._machine.executor.leases.by_delivery.items()
            if lease.message.id in ids
        }
        if len(commands) > 1:
            self._fail(_EXCLUSION, f"{group} has the batches of deliveries {sorted(commands)}")
        return line


def _may_change_group_limit(one: Executed) -> bool:
    return (
        one.did(Operation.DELETE_QUEUE)
        or one.did(Operation.CONFIGURE)
        and (Setting.GROUP_LIMIT in queuecommands.decode_configure(one.command)[1])
    )


def batched(executed: list[Executed]) -> set[int]:
    """Return the ids that a RECEIVE with the option BATCH has delivered."""
    return {
        number
        for one in executed
        if one.did(Operation.RECEIVE) and receives.decode_receive(one.command)[-1] & receives.BATCH
        for number, _ in one.delivered()
    }
