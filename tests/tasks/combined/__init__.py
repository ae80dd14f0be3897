"""Seeded combinations of options, on real nodes and pools.

plans.py draws the options of pools, queues, tasks and calls together. application.py declares a
plan's tasks. running.py runs the plan twice: undisturbed, and with database transactions, deploys,
older application code, cancelled neighbours and outages. verdict.py compares the two runs.
retries.py judges the retries of each job, and keeptimes.py the keys that it has left.

Long test: `python3 -m tests.tasks.combined.long_seeds`, also with `--beside-release`. It needs
Django.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
