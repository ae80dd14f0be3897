"""Deployment: the queue settings and schedules that an app declares, and applying them."""

from datetime import tzinfo
from typing import Any

from raftnet.client import Client, MalformedError
from raftnet.client.values.checks import queue_name
from raftnet.client.values.settings import setting_values
from raftnet.client.values.times import Time
from raftnet.tasks.calls import Call, listed

_PREFIX = "task:"           # of the names of schedules that belong to the code


class Deployment:
    """The declarations of one app. The key `QUEUE/schedules` lists the queues that have its
    schedules, so that a later version can remove them from a queue that it no longer names."""

    def __init__(self, queue: str) -> None:
        self._key = f"{queue}/schedules"
        self._settings: dict[str, dict[str, Any]] = {}
        self._schedules: dict[tuple[str, str], dict[str, Any]] = {}     # by queue and name

    @property
    def queues(self) -> set[str]:
        """The queues that are named here, except those for dead letters."""
        dead = {settings.get("dead_letter") for settings in self._settings.values()}
        return {queue for queue, _ in self._schedules} | {
            queue for queue in self._settings if queue not in dead and not queue.endswith(".dead")}

    def configure(self, queue: str, settings: dict[str, Any]) -> None:
        queue_name(queue)
        if settings:
            setting_values(settings)
        self._settings[queue] = self._settings.get(queue, {}) | settings

    def schedule(self, call: Call[Any], name: str | None, every: Time | None, cron: str | None,
                 zone: str | tzinfo | None) -> None:
        options = listed([call])[0].options
        name = _PREFIX + (name or call.task)
        if (options["queue"], name) in self._schedules:
            raise MalformedError(f"two schedules are named {name}: give one of them name=")
        if call.delay(0) or options.get("dedup") is not None:
            raise MalformedError(f"the schedule {name} cannot have a delay or a dedup id: remove "
                                 "that option")
        # The cluster replaces every {tick}, so those in the arguments get an escape.
        body = call.body().replace(b"{tick}", b"\\u007btick}")[:-1] + b', "tick": "{tick}"}'
        self._schedules[options["queue"], name] = {
            "message": body, "every_s": every, "cron": cron, "zone": zone,
            "group": options.get("group") or name, "priority": options.get("priority", 0),
            "ttl_s": options.get("ttl", 0)}

    def apply(self, client: Client, queues: list[str]) -> None:
        """Change the settings, and make the schedules of these queues those of the code."""
        for queue, settings in self._settings.items():
            if settings:
                client.queue(queue).configure(**settings)
        item = client.kv_get(self._key)
        earlier, scheduled = item.json() if item else [], sorted({q for q, _ in self._schedules})
        for queue in dict.fromkeys([*queues, *earlier]):
            for old in client.schedules(queue):
                if old.name.startswith(_PREFIX) and (queue, old.name) not in self._schedules:
                    client.queue(queue).unschedule(old.name)
        if not scheduled and earlier:
            client.kv_delete(self._key)
        elif scheduled != earlier:
            client.kv_put(self._key, json=scheduled)
        for (queue, name), options in self._schedules.items():
            try:
                client.queue(queue).schedule(name, **options)
            except MalformedError as error:
                raise MalformedError(f"the schedule {name}: {error}") from error
