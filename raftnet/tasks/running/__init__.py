"""Runs one delivery of a task's message in a worker process. Start with `run.py`."""

from raftnet.tasks import formerlayout

formerlayout.reuse_loaded_modules()
