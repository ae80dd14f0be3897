"""The history of finished jobs (docs/oncall.md, Finished jobs)."""

from tests import folder_loader

load_tests = folder_loader(__name__)
