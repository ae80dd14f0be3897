"""Deployment: the queue settings and schedules of an app, and applying them."""

import logging
from collections.abc import Callable
from datetime import tzinfo
from typing import Any, NamedTuple

from raftnet.client import Client, MalformedError, RefusedError
from raftnet.client.core.logs import warn
from raftnet.client.values.checks import queue_name
from raftnet.client.values.settings import setting_values
from raftnet.client.values.times import Time
from raftnet.tasks.calls import Call, dumps, read_body
from raftnet.tasks.delivery import skipmissed
from raftnet.tasks.delivery.conditional import digest
from raftnet.wire import reservedkeys

_PREFIX = "task:"           # of the names of schedules that belong to the code
_OWNER = "raftnet_app"      # a field of their messages


class Rule(NamedTuple):
    """The options of App.schedule."""

    every: Time | None
    cron: str | None
    zone: str | tzinfo | None
    skip_missed: bool


class Deployment:
    """The declarations of one app, whose name `owner` returns. The key `OWNER/schedules` lists the
    queues that have its declared schedules, so that a later version can remove them from a queue
    that it no longer names. `OWNER/set/DIGEST` has the queue of a schedule from run time."""

    def __init__(self, owner: Callable[[], str]) -> None:
        self._owner = owner
        self.is_complete = True     # false if a module with declarations may be missing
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

    def schedule(self, call: Call[Any], name: str | None, rule: Rule) -> None:
        name = _PREFIX + (name or call.task)
        if (place := (call.options["queue"], name)) in self._schedules:
            raise MalformedError(f"two schedules are named {name}: give one of them name=")
        self._schedules[place] = self._options(call, name, rule)

    def _options(self, call: Call[Any], name: str, rule: Rule) -> dict[str, Any]:
        """Return the arguments of Queue.schedule."""
        options = call.options
        if call.delay(0) or options.get("dedup") is not None:
            raise MalformedError(f"the schedule {name} cannot have a delay or a dedup id: remove "
                                 "that option")
        body = call.body(**{_OWNER: self._owner(), skipmissed.FIELD: rule.skip_missed and name})
        # The cluster replaces every {tick}, so those in the arguments get an escape.
        return {"message": body.replace(b"{tick}", b"\\u007btick}")[:-1] + b', "tick": "{tick}"}',
                "every_s": rule.every, "cron": rule.cron, "zone": rule.zone,
                "group": options.get("group") or name, "priority": options.get("priority", 0),
                "ttl_s": options.get("ttl", 0)}

    def set_schedule(self, client: Client, name: str, call: Call[Any], rule: Rule) -> None:
        """Create or replace a schedule that no pool removes."""
        (key, earlier), queue = self._find(client, name), call.options["queue"]
        client.queue(queue).schedule(name, **self._options(call, name, rule))
        if earlier != queue:
            client.queue(earlier).unschedule(name)
            client.execute([{"put": key, "json": queue}])

    def remove_schedule(self, client: Client, name: str) -> bool:
        key, queue = self._find(client, name)
        has_existed = client.queue(queue).unschedule(name)
        client.execute([{"delete": key}])
        return has_existed

    def _find(self, client: Client, name: str) -> tuple[str, str]:
        """Return the key and the queue of a schedule from run time."""
        if not isinstance(name, str) or name.startswith(_PREFIX):
            raise MalformedError(f"a schedule's name must be a string, and {_PREFIX!r} starts only "
                                 f"those of app.schedule: replace {name!r:.100}")
        key = reservedkeys.RUNTIME_SCHEDULE.key(self._owner(), digest(dumps(name)))
        item = client.kv_get(key)
        return key, item.json() if item else self._owner()

    def apply(self, client: Client, queues: list[str]) -> None:
        """Change the settings, and make the schedules of these queues those of the code."""
        for queue, settings in self._settings.items():
            if settings:
                client.queue(queue).configure(**settings)
        self._apply_schedules(client, queues)
        for queue, (retries, description) in self.most_retries.items():
            if 0 < client.queue(queue).describe().settings["delivery_limit"] <= retries:
                logging.getLogger("raftnet").warning(
                    "%s, but the delivery limit of its queue allows fewer: add "
                    "app.configure(%r, delivery_limit=%d)", description, queue, retries + 1)

    def _apply_schedules(self, client: Client, queues: list[str]) -> None:
        own = self._owner()
        key = reservedkeys.DECLARED_SCHEDULES.key(own)
        item = client.kv_get(key)
        earlier = item.json() if item else []
        owners = {(queue, old.name): _owner_of(client, queue, old.name)
                  for queue in dict.fromkeys([*queues, *earlier])
                  for old in client.schedules(queue) if old.name.startswith(_PREFIX)}
        refused = []
        for queue, name in self._schedules:
            if (other := owners.get((queue, name))) not in (None, own):
                warn(f"the schedule {name!r} of {queue} replaces that of the app {other!r:.100}: "
                     "if you need both, give one of them name=")
            if not self._create(client, queue, name):
                refused.append((queue, name))
        if self.is_complete:
            self._remove_undeclared(client, owners, earlier)
            if (scheduled := sorted({queue for queue, _ in self._schedules})) != earlier:
                client.execute([{"put": key, "json": scheduled} if scheduled else {"delete": key}])
        for queue, name in refused:     # a removal may have made room
            if not self._create(client, queue, name):
                warn(f"the schedule {name!r} of {queue} does not run, because the cluster has its "
                     "maximum number of schedules: remove some, and restart a pool")

    def _create(self, client: Client, queue: str, name: str) -> bool:
        """Create or replace a declared schedule. Returns False if there is no room for it."""
        try:
            client.queue(queue).schedule(name, **self._schedules[queue, name])
        except MalformedError as error:
            raise MalformedError(f"the schedule {name}: {error}") from error
        except RefusedError as error:
            if error.limit != "schedules_max":
                raise
            return False
        return True

    def _remove_undeclared(self, client: Client, owners: dict[tuple[str, str], object],
                           earlier: list[str]) -> None:
        own = self._owner()
        # Schedules of 0.1.0 name no app. They are ours in a queue where we had only such ones.
        unmarked = {*earlier} - {queue for (queue, _), owner in owners.items() if owner == own}
        for (queue, name), owner in owners.items():
            if (queue, name) not in self._schedules and (
                    owner == own or owner is None and queue in unmarked):
                client.queue(queue).unschedule(name)
                warn(f"removed the schedule {name!r} of {queue}, which the app no longer declares")


def _owner_of(client: Client, queue: str, name: str) -> object:
    found = skipmissed.stored_schedule(client, queue, name)
    return (found and read_body(found.message) or {}).get(_OWNER)
