"""The views of tasks, workflows and groups (docs/oncall.md)."""

from tests import folder_loader

load_tests = folder_loader(__name__)
