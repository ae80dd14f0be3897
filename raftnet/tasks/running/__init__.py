"""Runs one delivery of a task's message in a worker process. Start with `run.py`."""
