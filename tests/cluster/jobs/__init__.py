"""Groups, limits, results, topics and schedules on real nodes, under crashes and under load.

Long test: `python3 -m tests.cluster.jobs.long_crash`.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
