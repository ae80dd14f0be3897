"""Django: the names of django.tasks, or of the package django-tasks before Django 6."""

import re

import django
from django.core.exceptions import ImproperlyConfigured

if django.VERSION >= (6,):
    from django.tasks import base, exceptions, signals, task_backends
    from django.tasks.backends.base import BaseTaskBackend
    from django.utils.json import normalize_json
else:
    from django_tasks import __version__ as _found
    if [int(number) for number in re.findall(r"\d+", _found)] < [0, 12]:
        raise ImproperlyConfigured(f"raftnet needs django-tasks 0.12 or later, but {_found} is "
                                   'installed: run pip install "django-tasks>=0.12"')
    from django_tasks import base, exceptions, signals, task_backends
    from django_tasks.backends.base import BaseTaskBackend
    from django_tasks.utils import normalize_json

__all__ = ["BaseTaskBackend", "base", "exceptions", "normalize_json", "signals", "task_backends"]
