"""The loads of wide.py by their names."""

from collections.abc import Callable
from typing import NamedTuple

from tools.benchmarks.uses import commands, frameworks, keys, locks, queues, storage, tasks, web
from tools.benchmarks.uses.bench import Bench


class Load(NamedTuple):
    """A function that times some rows on a new cluster."""

    run: Callable[[Bench], None]
    packages: tuple[str, ...] = ()  # that must be installed
    is_beside_etcd: bool = False  # instead of the other checkout


LOADS = {
    "starts": Load(commands.starts),
    "pipes": Load(commands.pipes),
    "locks": Load(locks.few_contenders),
    "etcd": Load(locks.beside_etcd, is_beside_etcd=True),
    "keys": Load(keys.keys_and_watches),
    "bulk": Load(queues.bulk),
    "consumers": Load(queues.consumers),
    "tasks": Load(tasks.tasks),
    "django": Load(frameworks.django, ("django",)),
    "celery": Load(frameworks.celery, ("celery",)),
    "web": Load(web.requests),
    "large": Load(storage.large_messages),
    "copies": Load(storage.copies),
}
