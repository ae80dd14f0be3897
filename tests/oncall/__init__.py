"""The views of tasks, workflows and groups (docs/troubleshooting/activity.md)."""

from tests import folder_loader

load_tests = folder_loader(__name__)
