"""The history of finished jobs (docs/troubleshooting/activity.md, Finished jobs).

The tests cover its format, pools, `inspect` and the dashboard. Long tests:
`python3 -m unittest tests.workers.history.long_browser` and `.ci/measure history`.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
