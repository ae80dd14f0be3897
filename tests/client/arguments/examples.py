"""A valid value for every parameter, and its kind (mistakes.py).

A key is `Class.method.parameter`, `Class.parameter`, `method.parameter` or a parameter's name, and
the first of these that exists counts. A `Live` value is an attribute of the Scene.
"""

import contextlib
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import NamedTuple

from tests.client.arguments.mistakes import (
    NOTHING,
    anything,
    count,
    flag,
    function,
    ids,
    limit,
    listed,
    or_none,
    special,
    tag,
    text,
    text_or_texts,
    texts,
    time,
    time_left,
    time_limit,
)


class Live(NamedTuple):
    """A value that exists only once the node runs."""

    attribute: str


def double(number: int = 1) -> int:
    return 2 * number


def ignore(*arguments):
    """A callback."""


def hook(job):
    return contextlib.nullcontext()


ADDRESS = Live("address")

# Keys that are separated by blanks share a row.
_ROWS = {
    # clients and apps
    "servers": (Live("addresses"), listed),
    "secret": (Live("secret"), special),
    "resume": (Live("resume_token"), special),
    "local address who": (ADDRESS, special),
    "status.address": (ADDRESS, or_none(special)),
    "addresses": (Live("addresses"), special),
    "remove.who": ("00000000000000a1", special),  # the only node cannot be removed
    "path": ("backup-file", text),
    "nobody redirected progress say setup": (ignore, function),
    "around": ([hook], listed),
    "defaults": ({"priority": 3}, special),
    "App.headers": (lambda: {"tenant": "ada"}, function),
    "role": ("read", special),
    "order": ("name", special),
    "statistics.after": (Live("queue_statistics"), special),
    # names and messages
    "name queue topic to key prefix part after consumer reason find": ("mail", text),
    "lock.name leadership.key": ("report", text),
    "dead_letter": ("failed", or_none(text)),
    "message value new": ("some text", text),
    "old": ("some text", or_none(text)),
    "messages": (["some text"], texts),
    "queues": (["mail"], text_or_texts),
    "group dedup unique": ("order-17", tag),
    "enqueue_batch.dedup enqueue_command.dedup enqueue_many.dedup enqueue_stream.dedup "
    "Transaction.dedup": (["order-17"], listed),
    "json result send.value asend.value report.value pop.default": ({"to": "ada"}, anything),
    "enqueue_batch.json enqueue_command.json enqueue_many.json enqueue_stream.json "
    "Transaction.enqueue.json": ([{"to": "ada"}], listed),
    "update.pairs": ([("colour", "blue")], listed),
    "setdefault.default": ("some text", text),
    "Reject.reason Retry.reason": ("some text", anything),
    "shard_of.subject": ("mail", lambda value: value if type(value) is str else count(value)),
    "unwrap_sqs.message": (Live("message"), special),
    "receipts_ ack nack release reject extend": (Live("receipts"), special),
    "ids": ([999_999], ids),
    "backup.shard": (1, count),
    "id": (Live("message_id"), count),
    "inspect.after": (Live("message_id"), or_none(count)),
    "state": ("delayed", special),
    "item": (Live("item"), lambda value: None if not value else NOTHING),
    "parse_float": (Decimal, function),
    # numbers
    "limit": (2, limit),
    "count priority preview requests_max prefetch processes concurrency max_jobs "
    "statistics.queues from_index retries attempts": (2, count),
    "delivery_limit max_messages max_bytes group_limit max_leased": (500, count),
    "history_size": (2_000_000, count),
    "rate": (500, time),
    "overflow": ("dead-letter", count),
    "expired": ("drop", count),
    # times
    "delay_s delay ttl_s ttl keep_s keep lease_s seconds grace_s time_limit_s start_limit_s "
    "history_s expires every_s every dedup_window backoff backoff_max time_limit soft_limit "
    "run.time": (600, time),
    "nack.delay_s": (600, or_none(time)),
    "wait_s timeout_s timeout sleep.time asleep.time": (600, time_left),
    "__init__.timeout_s": (600, time_limit),
    "at": (datetime.now(UTC) + timedelta(days=1), special),
    "cron": ("0 0 29 2 *", special),
    "zone": ("UTC", special),
    # flags
    "redirect refusals batch_groups running leased burst tracebacks preload learner wait "
    "has_ready fold_dead force paused on_commit qualified_names typed skip_missed eager raises "
    "errors current": (True, flag),
    "auto_ack": (True, or_none(flag)),
    # transactions
    "operations_": ([{"put": "colour", "value": "blue"}], special),
    "when": ([{"kv": "colour", "absent": True}], listed),
    "condition": ({"present": True}, special),
    "settings": ({"max_messages": 500}, special),
    "enqueue dequeue lease put get delete peek size purge configure cancel promote": ("post", text),
    # tasks and workflows
    "function": (double, function),
    "on_failure": (ignore, function),
    "retry_on": ([KeyError], listed),
    "headers": ({"tenant": "ada"}, special),
    "packages": ("json.tool", text),
    "call then.calls": (Live("call"), special),
    "calls": (Live("calls"), listed),
    "jobs": (Live("job_ids"), listed),
    "App.jobs": (Live("jobs"), listed),
    "type": (dict, anything),
}
EXAMPLES = {key: row for keys, row in _ROWS.items() for key in keys.split()}

# Parameters that have a default, but without which these calls make no sense.
NEEDED = {
    "message": "Queue.enqueue Queue.submit Queue.schedule",
    "messages": "Queue.enqueue_batch Queue.enqueue_command Queue.enqueue_many Queue.enqueue_stream "
    "Transaction.enqueue",
    "value": "Client.kv_put Transaction.put",
    "key": "Client.watch",
    "from_index": "Client.watch",  # so that there is an event
    "every_s": "Queue.schedule",
    "every": "App.schedule App.set_schedule",
    "history_s": "Client.work Queue.work",
    "queues": "Client.statistics",
}

# A parameter on the left takes the place of the needed ones on the right.
REPLACES = {
    "json": ("message", "messages", "value"),
    "prefix": ("key",),
    "queue": ("key",),
    "current": ("key",),
    "cron": ("every_s", "every"),
    "zone": ("every_s", "every"),
}
# A parameter on the left is valid only together with the one on the right.
NEEDS = {"zone": "cron", "current": "prefix"}


def example_of(call, parameter):
    """Return a valid value and the kind of a parameter."""
    owner, _, method = call.title.partition(".")
    for scope in (f"{call.title}.", f"{owner}.", f"{method}.", ""):
        if scope + parameter in EXAMPLES:
            return EXAMPLES[scope + parameter]
    raise LookupError(f"add an example of {call.title}({parameter}=...) to {__name__}")


def companions_of(call, parameter):
    """Return the other parameters that a call needs in order to try this one."""
    needed = [name for name, titles in NEEDED.items() if call.title in titles.split()]
    names = call.required + [name for name in needed if name not in REPLACES.get(parameter, ())]
    if parameter in NEEDS:
        names.append(NEEDS[parameter])
    return [name for name in names if name != parameter]
