"""The figures that pools and Celery's workers publish (docs/internals/stored-formats.md, Figures).

- tally.py, queuefigures.py: count the jobs of a queue.
- keys.py, figureupdates.py: choose the keys to write, and encode the changes.
- surveys.py, poolfigures.py: read and decode them; report/taskviews.py turns them into text.
"""
