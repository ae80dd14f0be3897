"""The state that lets a job continue in a later run: its stored steps, children and events.

The functions that a task calls are in ../steps.py and ../waits.py. docs/internals/stored-formats.md
defines the stored entries.
"""

from raftnet.tasks import formerlayout

formerlayout.reuse_loaded_modules()
