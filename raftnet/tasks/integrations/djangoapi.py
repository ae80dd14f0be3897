"""Imports the names of django.tasks, or of the package django-tasks before Django 6."""

import re

import django
from django.core.exceptions import ImproperlyConfigured

if django.VERSION >= (6,):
    from django.tasks import base, exceptions, signals, task_backends
    from django.tasks.backends.base import BaseTaskBackend
    from django.utils.json import normalize_json
else:
    from django_tasks import __version__ as _version

    _version_numbers = [int(digits) for digits in re.findall(r"\d+", _version)]
    if _version_numbers < [0, 12]:
        raise ImproperlyConfigured(
            f"raftnet needs django-tasks 0.12 or later, but {_version} is "
            'installed: run pip install "django-tasks>=0.12"'
        )
    from django_tasks import base, exceptions, signals, task_backends
    from django_tasks.backends.base import BaseTaskBackend
    from django_tasks.utils import normalize_json

__all__ = ["BaseTaskBackend", "base", "exceptions", "normalize_json", "signals", "task_backends"]
