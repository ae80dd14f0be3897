"""The views of tasks, workflows and groups (docs/troubleshooting/activity.md).

The tests cover commands and the dashboard. Long test:
`python3 -m unittest tests.workers.activity.long_browser`.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
