"""The error, and its text, for each status with which a command fails."""

from raftnet.config import MachineConfig, WireConfig
from raftnet.errors import ErrorCode, RefusedError, StateRefusedError
from raftnet.wire import kvcommands, queueresults, transactions
from raftnet.wire.commands import Status
from raftnet.wire.describeresults import describe_status
from raftnet.wire.operations import LISTS
from raftnet.wire.queueresults import Outcome

_LIMITS = WireConfig()
_MACHINE = MachineConfig()
TOO_OLD_MEANING = ("some node of the cluster is too old for that: update raftnet on all nodes "
                   "(status shows their versions); nothing was done")
_STATUS_MEANING = {
    Status.MALFORMED: (ErrorCode.BAD_REQUEST, "the node could not read the command"),
    Status.UNKNOWN: (ErrorCode.UNKNOWN_KIND, TOO_OLD_MEANING),
    Status.LIMIT: (ErrorCode.TOO_LARGE, "over a limit"),
    Status.REPLY_FULL: (ErrorCode.TOO_LARGE, "the result is too large: ask for less at once"),
    Status.FORBIDDEN: (ErrorCode.FORBIDDEN, "the token does not allow this, because a name is "
                       "outside its prefix or its role is too low: use a token with more rights"),
}

STALE_MEANING = "that lease has ended, and the message was given back or acknowledged meanwhile"
# What the limits of protocol.md are to people: how much may be, and what to do.
LIMIT_MEANING = {
    "delay_ms_max": f"a delay or back-off is at most {_MACHINE.delay_ms_max // 1000} s: give less",
    "lease_ms_max": f"a lease lasts 0.001 to {_MACHINE.lease_ms_max // 1000} s: give less, and "
                    "extend it before it ends",
    "ttl_ms_max": "a time to live or a window for ids is at most "
                  f"{_MACHINE.ttl_ms_max // 1000} s: give less",
    "wait_ms_max": f"one wait is at most {_MACHINE.wait_ms_max // 1000} s: give less, and ask "
                   "again",
    "priorities": f"a priority is a number from 0 to {_MACHINE.priorities - 1}",
    "message_bytes_max": f"a message or value has at most {_LIMITS.message_bytes_max} bytes",
    "dequeue_count_max": f"1 to {_MACHINE.dequeue_count_max} messages at once: ask for the rest "
                         "after these",
    "shown_count_max": f"1 to {_MACHINE.shown_count_max} are shown at once: ask for less",
    "list_count_max": f"1 to {_MACHINE.list_count_max} keys at once: ask for the rest after these",
    "receipts_per_command_max": f"at most {_MACHINE.receipts_per_command_max} receipts at once: "
                                "give the rest after these",
    "purge_count_max": f"1 to {_MACHINE.purge_count_max} messages are purged at once: purge again "
                       "while some are left",
    "redrive_count_max": f"1 to {_MACHINE.redrive_count_max} messages are sent back at once: "
                         "redrive again while some are left",
    "execute_operations_max": f"a list has at most {_MACHINE.execute_operations_max} operations: "
                              "make several of it",
    "conditions_max": f"a list has at most {_MACHINE.conditions_max} conditions",
    "waiters_max": f"{_MACHINE.waiters_max} dequeues and leases wait already, the most allowed: "
                   "ask without --wait, or later",
    "leases_max": f"{_MACHINE.leases_max} leases are under way, the most allowed: acknowledge "
                  "some, or wait until some end",
    "dedup_ids_max": f"{_MACHINE.dedup_ids_max} deduplication ids are remembered, the most "
                     "allowed: wait until some windows are over, or have shorter ones (configure)",
    "settings_max": f"{_MACHINE.settings_max} queues are configured, the most allowed: delete some",
    "keys_max": f"{_MACHINE.keys_max} keys exist, the most allowed: delete some",
}


def check_status(status: int, payload: bytes, operation: int | None = None) -> None:
    """Raises RefusedError where a command ended in neither OK, EMPTY nor CANCELLED; that is a
    StateRefusedError where what the queues or keys hold forbids it."""
    if status in (Status.OK, Status.EMPTY, Status.CANCELLED):
        return
    if status in _STATE_REFUSALS:
        raise _state_refusal(status, payload, operation)
    code, meaning = _STATUS_MEANING.get(status, (ErrorCode.BAD_REQUEST, "refused"))
    if status == Status.REPLY_FULL and operation in LISTS:
        meaning = _LIST_TOO_LARGE
    detail = payload.decode("utf-8", "backslashreplace") if payload else meaning
    limit = None
    if status == Status.LIMIT:
        # with the name of the limit, as it stands in protocol.md; a newer node may say more
        name = detail.rpartition(" ")[2]
        if name in LIMIT_MEANING:
            limit, detail = name, f"{LIMIT_MEANING[name]} ({name})"
    raise RefusedError(code, f"{describe_status(status)}: {detail}", status=status, limit=limit)


_STATE_REFUSALS = (Status.STALE, Status.FULL, Status.CONFLICT, Status.IN_USE, Status.ABORTED)
_MAXIMA = {"messages_max": "max_messages", "bytes_max": "max_bytes"}     # and how users call them
_LIST_TOO_LARGE = (
    f"nothing of the list was done: it would remove, lease or send to the dead letters more than "
    f"{_MACHINE.purge_count_max} messages in all (what one purge removes counts up to its "
    f'"limit"), or its results are larger than {_LIMITS.result_bytes_max} bytes: give smaller '
    'limits and counts, or make several lists of it')


def _state_refusal(status: int, payload: bytes, operation: int | None) -> StateRefusedError:
    name = describe_status(status)
    if status == Status.CONFLICT and operation in LISTS:
        position = transactions.decode_conflict_result(payload)
        return StateRefusedError(status, f"{name}: condition {position + 1} does not hold: nothing "
                                 "was done", position=position)
    if status == Status.CONFLICT:
        version, value = kvcommands.decode_kv_conflict(payload)
        found = f"has version {version}" if version else "is absent"
        return StateRefusedError(status, f"{name}: the key {found}: nothing was done; get it and "
                                 "decide again", version=version, value=value)
    if status == Status.ABORTED:
        position, inner_status, inner = transactions.decode_aborted_result(payload)
        cause = _state_refusal(inner_status, inner, None)
        return StateRefusedError(status, f"{name}: operation {position + 1}: {cause}; nothing of "
                                 "the list was done", position=position, version=cause.version,
                                 value=cause.value, limit=cause.limit,
                                 reason=inner_status)
    if status == Status.STALE:
        return StateRefusedError(status, f"{name}: {_stale_text(payload)}")
    detail = f" ({payload.decode('utf-8', 'backslashreplace')})" if payload else ""
    if status == Status.FULL:
        return StateRefusedError(status, f"{name}: {_full_text(payload)}",
                                 limit=_MAXIMA.get(payload.decode("utf-8", "backslashreplace")))
    if status == Status.IN_USE:
        return StateRefusedError(status, f"{name}: the queue holds messages, or somebody waits at "
                                 f"it{detail}: purge it, or wait for the leases to end")
    return StateRefusedError(status, f"{name}{detail}")     # of a newer node, inside an ABORTED


def _full_text(payload: bytes) -> str:
    """The node names the first maximum that is passed, which may not be the only one."""
    maximum = payload.decode("utf-8", "backslashreplace")
    option = _MAXIMA.get(maximum, "").replace("_", "-")
    which = (f" ({maximum}, configure --{option})" if option else
             f" ({maximum})" if maximum else "")
    return (f"the queue is full{which}: nothing was added; take messages out, or "
            "raise its limits (configure); an enqueue that alone is more than --max-messages or "
            "--max-bytes never fits (describe shows both)")


def _stale_text(payload: bytes) -> str:
    """Which receipts; a payload that tells it is the outcomes of the command."""
    outcomes = queueresults.decode_outcomes_result(payload) if payload else []
    stale = [str(place) for place, outcome in enumerate(outcomes, 1) if outcome == Outcome.STALE]
    which = f"receipt {', '.join(stale[:10])} of {len(outcomes)}: " if len(outcomes) > 1 else ""
    return f"{which}{STALE_MEANING}"
