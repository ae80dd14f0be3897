"""The history of finished jobs (docs/troubleshooting/activity.md, Finished jobs)."""

from tests import folder_loader

load_tests = folder_loader(__name__)
