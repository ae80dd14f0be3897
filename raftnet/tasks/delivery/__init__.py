"""Decides whether and when a call reaches its task: unique calls, calls that wait for a database
commit, and schedules."""

from raftnet.tasks import formerlayout

formerlayout.reuse_loaded_modules()
