"""The former home of workflows/checkpoints.py.

Pickles and Django's records name TaskError by this module. integrations/commits.py imports Leaving
from here, so that a running worker of 0.2.0 gets the class that it has already loaded.
"""

from raftnet.tasks.workflows.checkpoints import Checkpoints, Leaving, TaskError

__all__ = ["Checkpoints", "Leaving", "TaskError"]
