"""Only tasks.py is allowed to define tasks: the other modules belong to no installed app."""

import os

SECRET_KEY = "test"
INSTALLED_APPS = ["django.contrib.contenttypes"]
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": os.path.join(os.environ["SHOP_FOLDER"], "db.sqlite3"),
    }
}
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "loggers": {"django": {"level": "CRITICAL"}, "django_tasks": {"level": "CRITICAL"}},
}
_OPTIONS = {
    "default": {},
    "retrying": {"RETRIES": 2},
    "patient": {"RETRIES": 100},
    "forgetful": {"KEEP": 0},
}
TASKS = {
    alias: {
        "BACKEND": "raftnet.tasks.django.Backend",
        "QUEUES": ["shop", "shop/mail"],
        "OPTIONS": {"MODULES": ["tests.tasks.djangoshop.tasks"], **options},
    }
    for alias, options in _OPTIONS.items()
}
