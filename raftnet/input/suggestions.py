"""Did you mean: the command or option that a wrong one is nearly."""

from collections.abc import Iterable

_LIKE = 0.6             # difflib's measure of how alike two words are
# What other systems call it.
_ELSEWHERE = {
    "push": "enqueue", "send": "enqueue", "publish": "enqueue", "produce": "enqueue",
    "pop": "dequeue", "receive": "dequeue", "consume": "dequeue", "listen": "dequeue",
    "submit": "enqueue --keep", "job": "result", "cron": "schedule", "crontab": "schedule",
    "beat": "schedule", "periodic": "schedule", "repeat": "schedule", "bind": "subscribe",
    "sub": "subscribe", "unbind": "unsubscribe", "topics": "subscriptions", "pub": "enqueue",
    "bindings": "subscriptions", "limit": "configure", "rate": "configure --rate",
    "get": "kv get", "put": "kv put", "set": "kv put", "del": "kv delete", "cas": "kv cas",
    "find": "inspect --find", "search": "inspect --find",
    "count": "size", "ls": "queues", "list": "queues", "info": "stats", "health": "why"}
# The same after `kv`.
_ELSEWHERE_IN_KV = {"set": "put", "del": "delete", "rm": "delete", "remove": "delete",
                    "unset": "delete", "ls": "list", "keys": "list", "scan": "list"}


def did_you_mean(word: str, names: Iterable[str]) -> str:
    """"; did you mean X?", or nothing where none of the names is like that word."""
    plain = {name.lstrip("-").lower(): name for name in names}
    typed = word.lstrip("-").lower()
    elsewhere = (_ELSEWHERE_IN_KV if "cas" in plain else _ELSEWHERE).get(typed, "")
    if typed not in plain and elsewhere.partition(" ")[0] in plain:
        return f"; did you mean {elsewhere}?"
    import difflib  # slow to load, seldom needed
    found = difflib.get_close_matches(typed, plain, 1, _LIKE)
    return f"; did you mean {plain[found[0]]}?" if found else ""
