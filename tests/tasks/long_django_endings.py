"""The table of test_endings.py for Django's tasks. The workers need Django."""

import json

from tests.tasks import endingtasks, test_endings

MODULE = "tests.tasks.djangoshop.endings"


class Endings(test_endings.EndingsCase):
    target, setup = "raftnet.tasks.django:app", f"{MODULE}:setup"

    def body(self, function, name, arguments):
        return json.dumps(
            {
                "task": f"{MODULE}.{function.__name__}",
                "args": arguments,
                "django": {"backend": name},
            }
        )

    def test_plain_tasks(self):
        self.check(endingtasks.plain, processes=5)

    def test_async_tasks_in_threads(self):
        self.check(endingtasks.awaiting, concurrency=6)
