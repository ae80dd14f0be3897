"""Whether the replicated state has a timer, which is a deadline that a user can observe.

Timers are delays, leases, the times to live of messages and keys, deduplication windows, the
timeouts of waiting consumers, and the pause that a delivery rate imposes.

The expiry of a session is not a timer: every client leaves a session behind, and a late expiry only
keeps its replies for longer. Schedules and tokens follow the wall clock, and the clock of a parcel
stands still.
"""

from raftnet.machine.machinestate import MachineState
from raftnet.machine.operations.deliverylimits import is_rate_used_up


def has_timer(machine: MachineState) -> bool:
    """Return whether a timer was running at the last applied entry. This may look at every
    queue."""
    executor = machine.executor
    if executor.waits.pending:
        return True
    if executor.kv.earliest_ms() is not None or executor.deliveries.earliest_ms() is not None:
        return True
    # Two timers are in no index of deadlines: the rate of a queue without a waiting consumer, and
    # the times to live in a queue whose expiry the throttle holds back.
    if not executor.configured and not executor.throttle.is_on:
        return False
    return any(
        queue.expiries or is_rate_used_up(queue, machine.time_ms)
        for queue in executor.queues.by_name.values()
    )
