"""Random contents of a cluster, and a description of them that does not use the export's code."""

import random

HOUR_S = 3600
# The queues and topics of one root are on one shard.
ROOTS = ("shop", "mail", "bücher", "odd\udcff", "a b")


def fill(client, seed):
    """Fill a cluster. Return the leased messages."""
    chance = random.Random(seed)
    leased = []
    for root in ROOTS:
        topic = f"{root}/topic"
        client.queue(topic).subscribe(topic)
        client.queue(root).subscribe(topic)
        client.queue(topic).enqueue(_body(chance))
        for name in root, f"{root}/second":
            leased += _fill_queue(client, chance, name, root)
        for number in range(chance.randint(1, 20)):
            key = f"{root}/key{number}".encode(errors="surrogateescape") + chance.randbytes(1)
            client.kv_put(key, _body(chance), ttl_s=chance.choice((0, _hours(chance))))
    return leased


def _body(chance):
    return chance.choice(
        (chance.randbytes(chance.randint(0, 40)), f'{{\n "é": {chance.random()}\r\n}}\n'.encode())
    )


def _hours(chance):
    return HOUR_S * chance.randint(1, 40)


def _fill_queue(client, chance, name, root):
    queue = client.queue(name)
    if chance.random() < 0.7:
        dead_letter = chance.choice(("", f"{root}/failed"))
        queue.configure(
            group_limit=chance.choice((1, 1, 2)), dead_letter=dead_letter, backoff=0.123
        )
    for _ in range(chance.randint(5, 25)):
        queue.enqueue_batch(
            [_body(chance) for _ in range(chance.randint(1, 4))],
            priority=chance.choice((0, 0, 0, 3, 7)),
            delay_s=chance.choice((0, 0, 0, _hours(chance))),
            ttl_s=chance.choice((0, 0, 50 * HOUR_S + _hours(chance))),
            group=chance.choice((None, None, "g", b"\xfe")),
            keep_s=chance.choice((0, 0, HOUR_S)),
        )
    for message in queue.lease(HOUR_S, chance.randint(2, 9)):
        chance.choice(
            (
                lambda each: each.reject(f"reason {chance.random()}"),
                lambda each: each.nack(_hours(chance)),
                lambda each: client.release(each, _hours(chance)),
                lambda each: each.nack(0),
            )
        )(message)
    leased = queue.lease(HOUR_S, chance.randint(1, 3))
    if chance.random() < 0.5:  # limits that the messages in the queue do not meet
        queue.configure(max_messages=2, overflow="dead-letter", ttl="1h", rate="7/h", paused=True)
    if chance.random() < 0.5:
        queue.schedule("rare", _body(chance), every_s=300 * 86_400, group="g", priority=2, ttl_s=9)
        queue.schedule("leap day", "{tick}", cron="0 0 29 2 *")
    return leased


def describe(client):
    """Return the contents without ids, with times rounded to hours."""
    contents = {"subscriptions": client.subscriptions()}
    contents["schedules"] = [(*each[:4], vars(each)) for each in client.schedules()]
    for name, _ in client.queues():
        queue = client.queue(name)
        description = queue.describe()
        contents["settings", name] = description.configured, description.settings
        now_ms, messages = queue.inspect(10**6, state="all")
        rows = [_row(message, now_ms) for message in messages]
        # Delayed messages with equal delays have no order.
        contents["delayed", name] = sorted(row for row in rows if row[0] == "delayed")
        contents["others", name] = [row for row in rows if row[0] != "delayed"]
    for key, _, value in client.kv_list():
        if b"/jobs/" not in key and b"/imported/" not in key:
            left_ms = client.kv_time_left_ms(key, client.kv_get(key))
            contents["key", key] = value, left_ms and _in_hours(left_ms)
    return contents


def _row(message, now_ms):
    return (
        message.state,
        message.message,
        message.priority,
        message.group,
        message.keep_ms,
        message.origin,
        message.history[-1].text if message.origin else b"",
        message.retrying or message.waiting,
        message.due_ms and _in_hours(message.due_ms - now_ms),
        message.expires_ms and _in_hours(message.expires_ms - now_ms),
    )


def _in_hours(time_ms):
    return round(time_ms / 1000 / HOUR_S)
