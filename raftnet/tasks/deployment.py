"""Deployment: the queue settings and schedules that an app declares, and applying them."""

import logging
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
        self.most_retries: dict[str, tuple[int, str]] = {}      # by queue, with a description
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
        earlier = item.json() if item else []
        scheduled = sorted({queue for queue, _ in self._schedules})
        for (queue, name), options in self._schedules.items():
            try:
                client.queue(queue).schedule(name, **options)
            except MalformedError as error:
                raise MalformedError(f"the schedule {name}: {error}") from error
        for queue in dict.fromkeys([*queues, *earlier]):
            for old in client.schedules(queue):
                if old.name.startswith(_PREFIX) and (queue, old.name) not in self._schedules:
                    client.queue(queue).unschedule(old.name)
        if scheduled != earlier:
            client.execute([{"put": self._key, "json": scheduled} if scheduled
                            else {"delete": self._key}])
        for queue, (retries, description) in self.most_retries.items():
            if 0 < client.queue(queue).describe().settings["delivery_limit"] <= retries:
                logging.getLogger("raftnet").warning(
                    "%s, but the delivery limit of its queue allows fewer: add "
                    "app.configure(%r, delivery_limit=%d)", description, queue, retries + 1)
