"""The project and the task of the load `django`."""

from importlib import import_module

import_module("django.conf").settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    TASKS={"default": {"BACKEND": "raftnet.tasks.django.Backend", "OPTIONS": {"ON_COMMIT": True}}},
)
import_module("django").setup()


@import_module("django.tasks").task
def add(x: int, y: int) -> int:
    """Do almost nothing."""
    return x + y
