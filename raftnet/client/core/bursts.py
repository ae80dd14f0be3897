"""The rules that both clients follow when a burst of calls has to take turns.

Each call in flight uses something that all clients of a cluster share: a session, a connection, or
a place among the pending reads or the waiting consumers. So a client limits its calls in flight,
and further calls wait in the order in which they were made.
"""

from raftnet.errors import NoAnswerError
from raftnet.wire.operations import Memory, Per, select

# The commands that settle (ack, nack, ...) or extend leases. They never wait behind other kinds of
# calls, because their leases could end meanwhile.
SETTLING = select(lambda row: row.cost.per is Per.RECEIPT or row.memory is Memory.STORES)
# The share of its time limit for which a call waits for its turn. If it were sent just before its
# limit, its outcome would be unknown, and its session would be left open.
WAIT_SHARE = 0.9


def no_turn_error(last_problem: str = "") -> NoAnswerError:
    """Return the error for a call that timed out while it waited behind earlier calls.

    `last_problem` describes the connection's latest failure, or is "" if there was none. The error
    has `known=True`, which means that the request was certainly not executed.
    """
    text = "the request timed out behind earlier calls of this client, and was not executed"
    if last_problem:
        return NoAnswerError(
            f"{text}; last error: {last_problem}", known=True, problem=last_problem
        )
    return NoAnswerError(
        f"{text}: if the cluster is healthy, make fewer calls at once or increase timeout_s",
        known=True,
        problem="too many calls at once",
    )
