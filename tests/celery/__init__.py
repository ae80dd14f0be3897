"""Celery on raftnet. These tests need Celery itself; .ci/run and .ci/measure install it."""

from tests import folder_loader

load_tests = folder_loader(__name__)
