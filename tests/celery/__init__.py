"""Celery on raftnet. These tests need Celery itself; .ci/run and .ci/measure install it.

They cover real workers, Celery's own integration tests and its speed beside Redis, and Airflow
while nodes fail. Long tests: `python3 -m tests.celery.long_crash` and `.ci/measure celery`.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
