"""The options of a task for retries and time limits, and checking them."""

from collections.abc import Mapping
from typing import Any, TypedDict

from raftnet.client import MalformedError
from raftnet.client.values.checks import bounded_milliseconds, milliseconds
from raftnet.client.values.times import Time
from raftnet.client.workers.attempts import DEFAULT_POLICY, Policy

_BACKOFF_S = 1.0        # if only backoff_max is set


class PolicyOptions(TypedDict, total=False):
    """App.task describes them. None leaves an option unset, also if the app has a default."""

    retries: int | None
    attempts: int | None
    retry_on: type[BaseException] | tuple[type[BaseException], ...] | None
    backoff: Time | None
    backoff_max: Time | None
    time_limit: Time | None
    soft_limit: Time | None


def policy_of(options: Mapping[str, Any], owner: str) -> Policy:
    """Return the Policy of a task's options. Raises TypeError or MalformedError."""
    for name, least, kind in (("retries", 0, "non-negative"), ("attempts", 1, "positive")):
        if (count := options.get(name)) is not None and (type(count) is not int or count < least):
            raise TypeError(f"{owner}: {name} must be a {kind} integer, not {count!r:.100}")
    backoff_s, most_s = _delay(options, "backoff"), _delay(options, "backoff_max")
    if most_s is None:
        most_s = max(DEFAULT_POLICY.backoff_max_s, backoff_s or 0)
    elif backoff_s is None:
        backoff_s = _BACKOFF_S
    return Policy(options.get("retries"), options.get("attempts"), backoff_s, most_s,
                  limit_of(options, "soft_limit"), options.get("on_failure") is not None,
                  limit_of(options, "time_limit"),
                  retry_on=_classes(options.get("retry_on"), owner))


def limit_of(options: Mapping[str, Any], name: str) -> float | None:
    """Return a time limit in seconds. Raises MalformedError."""
    if options.get(name) is None:
        return None
    if not (limit_ms := milliseconds(options[name], name)):
        raise MalformedError(f"{name} must be a time above 0, or None to leave it unset")
    return limit_ms / 1000


def _delay(options: Mapping[str, Any], name: str) -> float | None:
    if options.get(name) is None:
        return None
    return bounded_milliseconds(options[name], name, "delay_ms_max") / 1000


def _classes(given: Any, owner: str) -> tuple[type[BaseException], ...] | None:
    if given is None:
        return None
    found = tuple(given) if isinstance(given, tuple | list | set) else (given,)
    if not all(isinstance(each, type) and issubclass(each, BaseException) for each in found):
        raise TypeError(f"{owner}: retry_on must be an exception class or a tuple of them, not "
                        f"{given!r:.100}")
    return found
