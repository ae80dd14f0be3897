"""Django's tasks that 05513d5 left in flight (storing_version5.py) continue. Needs Django."""

import json
import unittest

from tests.cluster.upgrade.storing_version5 import DJANGO, DJANGO_APP, run_python, work
from tests.cluster.upgrade.test_stored_version5 import Version5Case

RESULTS = """import sys; from raftnet.tasks.django import task_backends
found = {name: task_backends["retrying" if name == "retried" else "default"].get_result(id)
         for name, id in json.loads(sys.argv[1]).items()}
print(json.dumps({name: [each.return_value if each.status == "SUCCESSFUL" else each.status,
                         each.attempts, [error.exception_class.__name__ for error in each.errors]]
                  for name, each in found.items()}))"""


class StoredDjangoTest(Version5Case):
    def test_results_are_read_and_tasks_continue(self):
        client, folder = self.open("snapshot"), self.cluster.directory

        def results():
            return json.loads(
                run_python(
                    client, folder, "-c", DJANGO + RESULTS, json.dumps(self.said["log"]["django"])
                )
            )

        ended = {"finished": [42, 1, []], "failed": ["FAILED", 1, ["KeyError"]]}
        self.assertEqual(
            results(),
            ended
            | {
                "asleep": ["READY", 1, []],
                "ready": ["READY", 0, []],
                "retried": ["READY", 1, ["KeyError"]],
            },
        )
        self.end_delays(client.queue("shop"))
        work(client, folder, DJANGO_APP, "--setup", "django:setup")
        # The task `flaky` returns the status that it had while it ran.
        self.assertEqual(
            results(),
            ended
            | {
                "asleep": ["step", 1, []],
                "ready": [8, 1, []],
                "retried": ["RUNNING", 2, ["KeyError"]],
            },
        )
        notes = [each.text for each in client.queue("shop/notes").dequeue_many(100)]
        self.assertEqual(notes.count("step"), 1)


if __name__ == "__main__":
    unittest.main()
