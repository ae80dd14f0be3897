"""Damage in the log, the snapshot, meta and identity: what it costs, and what nodes advise.

The tests also cover slow disks. Long test: `.ci/measure damage`.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
