"""The tables of the limits that users can reach, with the values that the source code has."""

from raftnet.cli.commands import execute
from raftnet.cli.lines.lineinput import SKIPPED_LINE_BYTES_MAX
from raftnet.client.values.results import RESULT_BYTES_MAX
from raftnet.config import Config
from raftnet.input.bounded import limit_text
from raftnet.input.jsonbounds import LEVELS_MAX
from raftnet.security import secret
from raftnet.server import configfile
from raftnet.tasks import calls
from raftnet.tasks.serialization.conversion import DEPTH_MAX
from raftnet.tasks.workflows.parts import TOTAL_BYTES_MAX
from raftnet.web import certificates, idempotency
from raftnet.web.api import bodies, enqueueing, lists, queues
from raftnet.web.auth.callers import CALLERS_MAX
from raftnet.web.http.limits import Limits
from raftnet.web.sqs import fields
from raftnet.wire.jobs import JOB_QUEUE_BYTES_MAX
from raftnet.wire.tokens import TOKENS_MAX
from tools.lookup import markdown

_HOUR_MS = 3_600_000
_DAY_MS = 24 * _HOUR_MS
_CONFIG = Config()
_WIRE = _CONFIG.wire
_MACHINE = _CONFIG.machine
_HTTP = Limits()


def part(name: str, _previous: str) -> str:
    """Return the table with that name."""
    rows = []
    for item, maximum in _TABLES[name].items():
        if isinstance(maximum, int):
            rows.append((item, f"{maximum:,}"))
        else:
            rows.append((item, maximum))
    return markdown.table(("item", "maximum"), rows)


def _time(ms: int) -> str:
    if ms % _DAY_MS == 0:
        return f"{ms // _DAY_MS} days"
    if ms == _HOUR_MS:
        return "1 hour"
    return f"{ms / _HOUR_MS:g} hours"


_TABLES: dict[str, dict[str, int | str]] = {
    "values": {
        "a message, or a key's value": limit_text(_WIRE.message_bytes_max),
        "a job's result": limit_text(RESULT_BYTES_MAX),
        "the name of a queue, key or group; a search text": limit_text(_WIRE.queue_name_bytes_max),
        "the name of a queue with results or cancellable jobs": limit_text(JOB_QUEUE_BYTES_MAX),
        "a priority": _MACHINE.priorities - 1,
        "a lease, from the delivery or the latest `extend`": _time(_MACHINE.lease_ms_max),
        "a delay or backoff": _time(_MACHINE.delay_ms_max),
        "a TTL, a deduplication window, or `keep`": _time(_MACHINE.ttl_ms_max),
        "events in a message's history: the first and the newest": _MACHINE.history_max,
        "consumer names and failure reasons in it": limit_text(_MACHINE.history_text_bytes_max),
        "subscribers of a topic": _MACHINE.subscribers_max,
        "a schedule's message": limit_text(_MACHINE.schedule_message_bytes_max),
    },
    "requests": {
        "one request, such as a batch or a transaction": limit_text(_WIRE.request_bytes_max),
        "messages in one dequeue or lease": _MACHINE.dequeue_count_max,
        "their total size": limit_text(_WIRE.result_bytes_max),
        "operations of a transaction": _MACHINE.execute_operations_max,
        "conditions of a transaction": _MACHINE.conditions_max,
        "levels of nesting in a transaction that is given as JSON": LEVELS_MAX,
        "ids in one request to cancel or promote": _MACHINE.ids_per_command_max,
        "copies that one request makes through topics": _MACHINE.copies_per_request_max,
    },
    "tasks": {
        "a call's arguments; a result; an event": limit_text(_WIRE.message_bytes_max),
        "levels of nesting in these": DEPTH_MAX,
        "calls in one `app.enqueue` or `gather`, or in all `then` of a job": calls.CALLS_MAX,
        "the same, if the calls have different options": calls.OPERATIONS_MAX,
        "their total size": limit_text(_WIRE.request_bytes_max),
        "all stored results of one workflow, with their names": limit_text(TOTAL_BYTES_MAX),
    },
    "input": {
        "a line that `enqueue -` skips because it is too long": limit_text(SKIPPED_LINE_BYTES_MAX),
        "the JSON that `execute` reads": limit_text(execute.FILE_LIMIT.bytes_max),
        "a configuration file": limit_text(configfile.FILE_LIMIT.bytes_max),
        "a secret file": limit_text(secret.FILE_LIMIT.bytes_max),
        "a certificate or key of `--https`": limit_text(certificates.FILE_LIMIT.bytes_max),
    },
    "http": {
        "the request line and the headers together": limit_text(_HTTP.head_bytes_max),
        "headers": _HTTP.headers_max,
        "a JSON body": limit_text(bodies.JSON_BYTES_MAX),
        "values and names in it": lists.VALUES_MAX,
        "the same, in a queue's settings": queues.SETTINGS_VALUES_MAX,
        "values and names in an SQS request": fields.VALUES_MAX,
        "characters in its strings": fields.CHARACTERS_MAX,
        "a body with `lines`": limit_text(enqueueing.LINES_BYTES_MAX),
        "the same, with an Idempotency-Key": limit_text(_WIRE.request_bytes_max),
        "lines in such a body": enqueueing.LINES_MAX,
        "characters of an Idempotency-Key": idempotency.KEY_CHARACTERS_MAX,
        "`wait`": _time(_MACHINE.wait_ms_max),
        "connections to one web process, if `ulimit -n` allows them": _HTTP.connections_max,
        "tokens in use at one web process": CALLERS_MAX,
    },
    "cluster": {
        "keys, including locks and job results": _MACHINE.keys_max,
        "deduplication ids, including those of an SQS SDK": _MACHINE.dedup_ids_max,
        "leased messages": _MACHINE.leases_max,
        "waiting consumers": _MACHINE.waiters_max,
        "queues with settings": _MACHINE.settings_max,
        "topic subscriptions": _MACHINE.subscriptions_max,
        "schedules": _MACHINE.schedules_max,
        "tokens": TOKENS_MAX,
        "client sessions, in addition to those of waiting consumers": _MACHINE.sessions_max,
        "replies that are stored for retries": limit_text(_MACHINE.kept_reply_bytes_max),
    },
    "node": {
        "connections, if `ulimit -n` allows them": _CONFIG.net.connections_max,
        "watches": _CONFIG.gateway.watches_max,
        "watches on one connection": _CONFIG.gateway.watches_per_client_max,
        "clients that wait for locks": _CONFIG.gateway.lock_waiters_max,
    },
}
