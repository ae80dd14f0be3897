"""The rules for queue attributes, and the queue settings that some of them stand for."""

import json
import re
from collections.abc import Callable
from functools import partial
from typing import Any

from raftnet.client.values.settings import Settings
from raftnet.web.http.limits import KIB, MIB
from raftnet.web.sqs.errors import SqsError, shown
from raftnet.wire.queuecommands import SETTING_DEFAULTS

DELAY_S_MAX, WAIT_S_MAX, VISIBILITY_S_MAX = 900, 20, 12 * 3600
RETENTION, REDRIVE, FIFO = "MessageRetentionPeriod", "RedrivePolicy", "FifoQueue"
DEFAULTS = {
    "DelaySeconds": "0",
    "MaximumMessageSize": str(MIB),
    RETENTION: "345600",
    "ReceiveMessageWaitTimeSeconds": "0",
    "VisibilityTimeout": "30",
    "SqsManagedSseEnabled": "false",
}
FIFO_DEFAULTS = {
    FIFO: "true",
    "ContentBasedDeduplication": "false",
    "DeduplicationScope": "queue",
    "FifoThroughputLimit": "perQueue",
}
_NATIVE = Settings(SETTING_DEFAULTS)
_FIFO_SETTINGS = {"group_limit": 1, "dedup_window": 300}
_FAIR_GROUP_LIMIT = 1_000
_RECEIVES_DEFAULT, _RECEIVES_MAX = 10, 1_000
_POLICY_LENGTH_MAX, _POLICY_BRACKETS_MAX = 8 * KIB, 500
_ARN = re.compile(r"arn:[^:]+:sqs:[^:]*:[^:]*:(.+)", re.DOTALL).fullmatch


def is_fifo(queue: str) -> bool:
    """Return whether a queue is a FIFO queue."""
    return queue.endswith(".fifo")


def checked(queue: str, given: dict[str, str]) -> dict[str, str]:
    """Return the attributes in their normal form; "" removes a policy. Raises SqsError."""
    found = {}
    for name, value in given.items():
        if name not in _READERS:
            raise SqsError(
                "InvalidAttributeName",
                f"{shown(name)} is not an attribute that can be "
                f"set: use one of {', '.join(_READERS)}",
            )
        if name in FIFO_DEFAULTS and not is_fifo(queue):
            raise SqsError(
                "InvalidAttributeName",
                f"{name} is only for FIFO queues: omit it, or "
                "create a queue whose name ends in .fifo",
            )
        try:
            found[name] = _READERS[name](value)
        except ValueError as error:
            raise SqsError(
                "InvalidParameterValue" if name == REDRIVE else "InvalidAttributeValue",
                f"{name} cannot be {shown(value)}: {error}",
            ) from None
    return found


def name_in_arn(arn: str) -> str:
    """Return the name of the queue with this ARN, or "" if it is not the ARN of a queue."""
    return match[1] if (match := _ARN(arn)) else ""


def read_redrive(policy: str) -> tuple[str, int]:
    """Return the dead-letter queue and the delivery limit of a RedrivePolicy; ("", 0) for none.
    Raises ValueError."""
    if not policy:
        return "", 0
    found = _json_object(policy)
    name = name_in_arn(str(found.pop("deadLetterTargetArn", "")))
    receives = str(found.pop("maxReceiveCount", _RECEIVES_DEFAULT))
    if not name or found:
        raise ValueError(
            "it must have only deadLetterTargetArn, the QueueArn of a queue, and maxReceiveCount"
        )
    return name, int(_integer(1, _RECEIVES_MAX, receives, "maxReceiveCount"))


# --- settings, by the names that `configure` takes


def is_setting(queue: str, name: str, value: str) -> bool:
    """Return whether a checked attribute is stored as settings. AWS lets a queue be its own
    dead-letter queue, which has the effect of none, so that policy is stored like a text."""
    return name == RETENTION or name == REDRIVE and read_redrive(value)[0] != queue


def settings_of(queue: str, attributes: dict[str, str]) -> dict[str, Any]:
    """Return the settings that checked attributes stand for."""
    settings: dict[str, Any] = {}
    if RETENTION in attributes:
        settings |= {"ttl": int(attributes[RETENTION]), "expired": "drop"}
    if REDRIVE in attributes:
        policy = attributes[REDRIVE] if is_setting(queue, REDRIVE, attributes[REDRIVE]) else ""
        settings["dead_letter"], settings["delivery_limit"] = read_redrive(policy)
    return settings


def initial_settings(queue: str, present: Settings, has_other_clients: bool) -> dict[str, Any]:
    """Return the settings that a FIFO queue requires, and SQS's defaults for the settings that
    nobody has configured. A queue that has other clients does not get the defaults."""
    wanted = dict(_FIFO_SETTINGS) if is_fifo(queue) else {}
    if has_other_clients:
        return wanted
    if not present["ttl"]:
        wanted |= settings_of(queue, {RETENTION: DEFAULTS[RETENTION]})
    if not present["dead_letter"] and present["delivery_limit"] == _NATIVE["delivery_limit"]:
        wanted["delivery_limit"] = 0
    return wanted if is_fifo(queue) else wanted | fair_settings(present)


def fair_settings(present: Settings) -> dict[str, Any]:
    """Return a standard queue's group limit, if the cluster has groups and none is configured."""
    is_default = present.get("group_limit") == _NATIVE["group_limit"]
    return {"group_limit": _FAIR_GROUP_LIMIT} if is_default else {}


def native_settings(present: Settings) -> dict[str, Any]:
    """Return the defaults of all settings that the cluster knows."""
    return {name: value for name, value in _NATIVE.by_name().items() if name in present}


def attributes_of(settings: dict[str, Any], arn_of: Callable[[str], str]) -> dict[str, str]:
    """Return the attributes that are stored as settings."""
    found = {}
    if settings.get("ttl"):
        found[RETENTION] = str(max(1, round(settings["ttl"])))
    if settings.get("dead_letter") and settings["delivery_limit"]:
        found[REDRIVE] = json.dumps(
            {
                "deadLetterTargetArn": arn_of(settings["dead_letter"]),
                "maxReceiveCount": settings["delivery_limit"],
            },
            separators=(",", ":"),
        )
    return found


def is_same(name: str, first: str, second: str) -> bool:
    """Return whether two values of an attribute, as they are reported, mean the same."""
    if name.endswith("Policy") and first and second:
        return json.loads(first) == json.loads(second)
    return first == second


# --- readers: each returns a value's normal form, or raises ValueError with the rule


def _integer(least: int, most: int, text: str, subject: str = "it") -> str:
    if not (re.fullmatch("[0-9]{1,18}", text) and least <= int(text) <= most):
        raise ValueError(f"{subject} must be an integer from {least} to {most}")
    return str(int(text))


def _word(words: tuple[str, ...], text: str) -> str:
    for word in words:
        if word.lower() == text.lower():
            return word
    raise ValueError(f"it must be {' or '.join(words)}")


def _json_object(text: str) -> dict[str, Any]:
    # The depth at which the parser fails depends on its caller, and a stored policy is read again.
    if text.count("[") + text.count("{") > _POLICY_BRACKETS_MAX:
        raise ValueError(f"it must have at most {_POLICY_BRACKETS_MAX} lists and objects")
    try:
        found = json.loads(text) if len(text) <= _POLICY_LENGTH_MAX else None
    except ValueError:
        found = None
    if not isinstance(found, dict):
        raise ValueError(  # noqa: TRY004
            f"it must be a JSON object of at most {_POLICY_LENGTH_MAX} characters"
        )
    return found


def _policy(read: Callable[[str], object], text: str) -> str:
    if text:
        read(text)
    return text


def _unencrypted(off: str, text: str) -> str:
    if text.lower() != off:
        raise ValueError(
            "raftnet does not encrypt data on disk; omit the attribute, and encrypt "
            "the nodes' disks"
        )
    return off


_boolean = partial(_word, ("true", "false"))
_READERS: dict[str, Callable[[str], str]] = {
    "DelaySeconds": partial(_integer, 0, DELAY_S_MAX),
    "MaximumMessageSize": partial(_integer, KIB, MIB),
    RETENTION: partial(_integer, 60, 14 * 86_400),
    "ReceiveMessageWaitTimeSeconds": partial(_integer, 0, WAIT_S_MAX),
    "VisibilityTimeout": partial(_integer, 0, VISIBILITY_S_MAX),
    REDRIVE: partial(_policy, read_redrive),
    "RedriveAllowPolicy": partial(_policy, _json_object),
    "Policy": partial(_policy, _json_object),
    FIFO: _boolean,
    "ContentBasedDeduplication": _boolean,
    "DeduplicationScope": partial(_word, ("queue", "messageGroup")),
    "FifoThroughputLimit": partial(_word, ("perQueue", "perMessageGroupId")),
    "SqsManagedSseEnabled": partial(_unencrypted, "false"),
    "KmsMasterKeyId": partial(_unencrypted, ""),
    "KmsDataKeyReusePeriodSeconds": partial(_integer, 60, 86_400),
}
SETTABLE = frozenset(_READERS)
