"""The functions of endingtasks.py as Django tasks. This module configures Django itself, with a
backend for each policy and limit."""

import logging

import django
from django.conf import settings

from tests.tasks import endingtasks

if django.VERSION >= (6,):
    from django.tasks import task
else:
    from django_tasks import task

settings.configure(
    TASKS={
        name: {
            "BACKEND": "raftnet.tasks.django.Backend",
            "QUEUES": ["jobs"],
            "OPTIONS": {"MODULES": [__name__]} | {key.upper(): options[key] for key in options},
        }
        for name, options in (endingtasks.OPTIONS | {"default": {}}).items()
    }
)
plain, awaiting = map(task(queue_name="jobs"), (endingtasks.plain, endingtasks.awaiting))
setup = django.setup
logging.disable()
