"""Lists of operations and conditions for `execute`, as they stand in JSON: to commands and back.

An operation is a dict with one verb; texts are strings, times are seconds, "5m" or timedeltas:

    {"enqueue": QUEUE, "messages": [TEXT, ...]}     more: "priority", "delay", "ttl", "group",
                                                    "keep" (a time; makes the messages jobs),
                                                    "dedup": [ID or "", ...], one a message;
                                                    "json": [VALUE, ...] instead of "messages"
    {"dequeue": QUEUE}                              more: "count"
    {"lease": QUEUE, "seconds": S}                  more: "count", "consumer"
    {"ack": RECEIPT}                                a receipt ("ID:DELIVERY"), or a list of them;
                                                    more: "result": VALUE (one receipt only)
    {"nack": RECEIPT}                               more: "delay" (default "backoff"), "reason"
    {"release": RECEIPT}                            like nack, but uses no attempt; more: "delay"
    {"reject": RECEIPT}                             more: "reason"
    {"extend": RECEIPT, "seconds": S}
    {"put": KEY, "value": TEXT}                     more: "ttl"; "json": VALUE instead of "value"
    {"get": KEY}  {"delete": KEY}
    {"peek": QUEUE}  {"size": QUEUE}                more: "count" (peek)
    {"purge": QUEUE}                                more: "limit", "leased": true
    {"configure": QUEUE, "settings": {...}}         the arguments of Queue.configure, also with -
                                                    for _, or the fields of `describe --json`
    {"cancel": QUEUE, "ids": [ID, ...]}             the transaction fails unless all are cancelled
    {"promote": QUEUE, "ids": [ID, ...]}            the transaction fails unless all were delayed;
                                                    more: "delay"

A condition is one of:

    {"kv": KEY, "equals": TEXT}  {"kv": KEY, "absent": true}  {"kv": KEY, "present": true}
    {"kv": KEY, "version": N}    (0: it is absent)
    {"queue": QUEUE, "at_least": N, "at_most": N}    {"leased": RECEIPT}

A "group" or an ID may also be an int or a UUID, and a "delay" a datetime with a time zone.
Errors name the place, counted from 1. A list that is read from JSON is to be read with json_object,
so that a key that stands in an object twice is an error too.
"""

from raftnet.client.calls.transactions import JsonObject, check_twice
from raftnet.client.values.messages import Enqueued, Purged
from raftnet.errors import MalformedError
from raftnet.input.quoting import field_names, repeated_name

__all__ = ["Enqueued", "JsonObject", "Purged", "json_object", "split_document"]


def json_object(pairs: list[tuple[str, object]]) -> JsonObject:
    """What a list is read with: the object_pairs_hook of json.loads."""
    found = JsonObject(pairs)
    if len(found) < len(pairs):
        found.twice = repeated_name(pairs)
    return found


def split_document(document: object) -> tuple[list[dict], list[dict] | None]:
    """(operations, conditions or None) of a list, or of an object with "do" and perhaps "when";
    raises MalformedError."""
    if not isinstance(document, dict):
        return document, None       # encode_list says what is wrong with it
    check_twice(document)
    strange = [name for name in document if name not in ("when", "do")]
    if strange or "do" not in document:
        found = f"; unexpected field {field_names(strange)}" if strange else ""
        raise MalformedError('a transaction must be a list of operations, or an object with "do" '
                             f'and optionally "when"{found}')
    return document["do"], document.get("when", [])
